"""The data and route for the largest message groups of a queue.

The leader has to go through the queue to count them, so all dashboards share one count for each
queue. `stream` is the object that polls the cluster for those dashboards.
"""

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

_QUEUES_MAX = 16  # the counts of this many queues are kept
_WAIT_S = 30.0  # how long a request waits for the count
_COUNTS = WeakKeyDictionary[Stream, dict[bytes, SharedRead[list[tuple[bytes, int]]]]]()


async def get_groups(call: Call) -> Response:
    """Return a queue's largest groups with their numbers of messages. The JSON has the same form as
    the counts of dead letters by reason."""
    stream = stream_of(call)
    name = call.names["queue"]
    leader = await stream.leader()
    reads = _COUNTS.setdefault(stream, {})
    shared_read = reads.pop(name, SharedRead())
    reads[name] = shared_read  # the most recently used is last
    if len(reads) > _QUEUES_MAX:
        del reads[next(iter(reads))]

    result = await shared_read.get(
        lambda: perform(call.client, lambda _: largest_groups(leader, name)), _WAIT_S
    )
    if isinstance(result, str):  # the text of an error
        raise Problem(503, f"The groups cannot be counted: {result}")
    groups = [
        {"key": path_of(group), "label": printable(group), "count": count}
        for group, count in result
    ]
    return answers.document({"complete": True, "groups": groups})


ROUTES = (page_route("/page/queues/{queue}/groups", get_groups),)
