"""The data and route for a queue's largest groups. All dashboards share the leader's count."""

from weakref import WeakKeyDictionary

from raftnet.client.calls.surveys import largest_groups
from raftnet.client.running import perform
from raftnet.report.jsonforms import printable
from raftnet.web.api import answers
from raftnet.web.api.call import Call
from raftnet.web.http.messages import Problem, Response
from raftnet.web.observer.sharedread import SharedRead
from raftnet.web.page.queues import path_of
from raftnet.web.page.routing import page_route, stream_of
from raftnet.web.page.stream import Stream

_QUEUES_MAX, _WAIT_S = 16, 30.0
_COUNTS = WeakKeyDictionary[Stream, dict[bytes, SharedRead[list[tuple[bytes, int]]]]]()


async def get_groups(call: Call) -> Response:
    """Return the largest groups, in the form of the reasons of dead letters."""
    stream, name = stream_of(call), call.names["queue"]
    leader, counts = await stream.leader(), _COUNTS.setdefault(stream, {})
    count = counts[name] = counts.pop(name, SharedRead())  # the most recently used is last
    if len(counts) > _QUEUES_MAX:
        del counts[next(iter(counts))]
    found = await count.get(
        lambda: perform(call.client, lambda _: largest_groups(leader, name)), _WAIT_S
    )
    if isinstance(found, str):
        raise Problem(503, f"The groups cannot be counted: {found}")
    return answers.document(
        {
            "complete": True,
            "groups": [
                {"key": path_of(group), "label": printable(group), "count": messages}
                for group, messages in found
            ],
        }
    )


ROUTES = (page_route("/page/queues/{queue}/groups", get_groups),)
