"""GET /watch: streams changes as server-sent events, for browsers and curl (see web/streams).

A *topic* here is what a stream watches: a key, a prefix or a queue. Its field `what` says which
of these it is. `call.given` has the request's query parameters. `call.service.grant` has the rights
of the caller's token, or is None if the cluster has no tokens.
"""

from raftnet.client.watching import PREFIX, checked_current, named
from raftnet.errors import ErrorCode, MalformedError
from raftnet.report.jsonforms import printable
from raftnet.web.api.call import Call
from raftnet.web.api.parameters import SHORT, flag
from raftnet.web.api.routes import Answer, Parameter, Route
from raftnet.web.http.messages import Problem, Response
from raftnet.web.streams.source import Topic
from raftnet.web.streams.streams import read_place
from raftnet.wire.slots import EVERY_SLOT, subject_of_prefix

_EVENT_STREAM = "text/event-stream"
_LAST_EVENT_ID = "Last-Event-ID"
_EVENT_ID_SCHEMA = {"type": "string", "pattern": r"^[0-9]{1,18}(\.[0-9]{1,18})?$"}


async def watch(call: Call) -> Response:
    """Stream the changes of a key, a prefix or a queue, from now on or after a given event."""
    given = call.given
    # `named` checks that exactly one of the three is given, and returns its kind and its name.
    what, name = named(given.get("key"), given.get("prefix"), given.get("queue"))
    topic = Topic(what, name, checked_current(what, given.get("current", False)))
    if call.service.grant is not None:
        topic = _within_prefix(topic, call.service.grant.prefix)
    start = given.get("after")
    last_event_id = call.request.headers.get(_LAST_EVENT_ID.lower())
    # A browser reconnects with its original URL, and sends its current position in this header. So
    # the header overrides `after`.
    if last_event_id:
        try:
            start = read_place(last_event_id)
        except MalformedError as error:
            raise Problem(400, f"{_LAST_EVENT_ID}: {error}") from error
    await _refuse_several_shards(call, topic)
    events = await call.service.streams.begin(topic, start)
    return Response(200, events, {"Content-Type": _EVENT_STREAM})


async def _refuse_several_shards(call: Call, topic: Topic) -> None:
    """Raise the nodes' refusal if the topic is a prefix whose keys are on several shards. After the
    status 200, a browser would reconnect forever, and report neither changes nor an error."""
    may_span_shards = topic.what == PREFIX and subject_of_prefix(topic.name) == EVERY_SLOT
    if may_span_shards and call.client.shard_map is not None:
        async with call.client.watch(prefix=topic.name):
            pass


def _within_prefix(topic: Topic, prefix: bytes) -> Topic:
    """Return the part of the topic that a token may watch, if it is limited to names with `prefix`.

    Raises Problem (403) if the topic is outside that prefix. The nodes check this too, but their
    refusal would come after the stream's status 200 has been sent.
    """
    if topic.what == PREFIX and prefix.startswith(topic.name):
        return topic._replace(name=prefix)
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
        {200: Answer("an endless stream of events", {_EVENT_STREAM: {"type": "string"}})},
        (
            Parameter("key", str, "the key to watch; the first event is its current state", SHORT),
            Parameter(
                "prefix",
                str,
                "watch all keys that start with this prefix (default: all keys)",
                SHORT,
            ),
            Parameter(
                "current",
                flag,
                "start with the current keys of the prefix, followed by the event `synced`",
                {"type": "boolean"},
            ),
            Parameter("queue", str, "the queue whose size to watch", SHORT),
            Parameter(
                "after", read_place, "resume after this event id or log index", _EVENT_ID_SCHEMA
            ),
        ),
        (_LAST_EVENT_ID,),
        ends_with_client=True,
    ),
)
