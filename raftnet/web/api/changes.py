"""Changes as they happen, for browsers and curl (raftnet/web/streams)."""

from raftnet.client.watching import PREFIX, named
from raftnet.errors import ErrorCode, MalformedError
from raftnet.report.jsonforms import printable
from raftnet.web.api.call import Call
from raftnet.web.api.parameters import SHORT
from raftnet.web.api.routes import Answer, Parameter, Route
from raftnet.web.http.messages import Problem, Response
from raftnet.web.streams.source import Topic
from raftnet.web.streams.streams import read_place

_EVENTS = "text/event-stream"
_LAST = "Last-Event-ID"
_PLACE = {"type": "string", "pattern": r"^[0-9]{1,18}(\.[0-9]{1,18})?$"}


async def watch(call: Call) -> Response:
    """From now on, or behind an event."""
    given = call.given
    topic = Topic(*named(given.get("key"), given.get("prefix"), given.get("queue")))
    if call.service.grant is not None:
        topic = _inside(topic, call.service.grant.prefix)
    start = given.get("after")
    last = call.request.headers.get(_LAST.lower())
    if last:  # a browser sends it to the same address, and it is the newer one
        try:
            start = read_place(last)
        except MalformedError as error:
            raise Problem(400, f"{_LAST}: {error}") from error
    return Response(200, await call.service.streams.begin(topic, start), {"Content-Type": _EVENTS})


def _inside(topic: Topic, prefix: bytes) -> Topic:
    """Narrow the topic to a token's prefix, or raise Problem. The nodes do the same, but their
    refusal would come after the stream's status has been sent."""
    if topic.what == PREFIX and prefix.startswith(topic.name):
        return Topic(PREFIX, prefix)
    if not topic.name.startswith(prefix):
        raise Problem(
            403,
            f"your token is limited to the prefix {printable(prefix)!r}: watch a "
            "name that starts with that prefix",
            code=ErrorCode.FORBIDDEN.name,
        )
    return topic


ROUTES = (
    Route(
        "GET",
        "/watch",
        watch,
        "watch a key, a prefix or a queue for changes",
        {200: Answer("an endless stream of events", {_EVENTS: {"type": "string"}})},
        (
            Parameter("key", str, "the key to watch; the first event is its current state", SHORT),
            Parameter(
                "prefix",
                str,
                "watch all keys that start with this prefix (default: all keys)",
                SHORT,
            ),
            Parameter("queue", str, "the queue whose size to watch", SHORT),
            Parameter("after", read_place, "resume after this event id or log index", _PLACE),
        ),
        (_LAST,),
        ends_with_client=True,
    ),
)
