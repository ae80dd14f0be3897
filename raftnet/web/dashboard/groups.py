"""The data and route for the message groups of a queue.

The leader counts the largest groups, which fill the first page. For the other pages, this process
*scans* the queue. Both go through the queue, so all dashboards share one result for each queue.
`stream` is the object that polls the cluster for those dashboards.
"""

from collections import Counter
from collections.abc import Awaitable, Callable
from typing import NamedTuple
from weakref import WeakKeyDictionary

from raftnet.client.aio.queue import AsyncQueue
from raftnet.client.internal.running import perform
from raftnet.client.values.checks import queue_name
from raftnet.report.jsonforms import Object, printable
from raftnet.web.api import answers
from raftnet.web.api.call import Call
from raftnet.web.dashboard.categories import AFTER, PAGE_SIZE, page_of
from raftnet.web.dashboard.deadletters import SCANNED_MAX
from raftnet.web.dashboard.messagelist import PAGE_MAX
from raftnet.web.dashboard.queues import path_of
from raftnet.web.dashboard.routing import page_route, stream_of
from raftnet.web.dashboard.stream import Stream
from raftnet.web.http.messages import Problem, Response
from raftnet.web.observer.sharedread import SharedRead
from raftnet.workers.activity.figures.surveys import largest_groups

_QUEUES_MAX = 16  # the counts of this many queues are kept
_WAIT_S = 30.0  # how long a request waits for the count

type _Counts = list[tuple[bytes, int]]  # groups with their numbers of messages, the largest first


class _Scan(NamedTuple):
    counts: _Counts
    scanned: int  # messages
    is_complete: bool


class _Reads(NamedTuple):
    largest: SharedRead[_Counts]
    scan: SharedRead[_Scan]


_READS = WeakKeyDictionary[Stream, dict[bytes, _Reads]]()


async def get_groups(call: Call) -> Response:
    """Return a page of a queue's groups with their numbers of messages, the largest first. The JSON
    has the same form as the counts of dead letters by reason."""
    stream = stream_of(call)
    name = queue_name(call.queue.name)
    leader = await stream.leader()
    reads = _READS.setdefault(stream, {})
    shared = reads.pop(name, None) or _Reads(SharedRead(), SharedRead())
    reads[name] = shared  # the most recently used is last
    if len(reads) > _QUEUES_MAX:
        del reads[next(iter(reads))]

    largest = await _result(
        shared.largest, lambda: perform(call.client, lambda _: largest_groups(leader, name))
    )
    after = call.given.get("after", 0)
    if not after:
        more = PAGE_SIZE if len(largest) >= PAGE_SIZE else None
        return answers.document({"complete": True, "groups": _objects(largest), "more": more})
    scan = await _result(shared.scan, lambda: _scan(call.queue, leader))
    on_first_page = dict(largest)
    ranking = largest + [pair for pair in scan.counts if pair[0] not in on_first_page]
    page = page_of(ranking, after)
    page["groups"] = _objects(page["groups"])
    return answers.document(page | {"complete": scan.is_complete, "scanned": scan.scanned})


async def _result[Value](shared: SharedRead[Value], read: Callable[[], Awaitable[Value]]) -> Value:
    result = await shared.get(read, _WAIT_S)
    if isinstance(result, str):  # the text of an error
        raise Problem(503, f"The groups cannot be counted: {result}")
    return result


async def _scan(queue: AsyncQueue, leader: str) -> _Scan:
    """Count the groups of a queue's first messages."""
    counts = Counter[bytes]()
    scanned = 0
    after = None
    while scanned < SCANNED_MAX:
        _, page = await queue.inspect(PAGE_MAX, leader, state="all", after=after, preview=1)
        counts.update(message.group for message in page if message.group)
        scanned += len(page)
        after = page.after
        if after is None:
            break
    ranking = sorted(counts.items(), key=lambda pair: (-pair[1], pair[0]))
    return _Scan(ranking, scanned, is_complete=after is None)


def _objects(counts: _Counts) -> list[Object]:
    return [
        {"key": path_of(group), "label": printable(group), "count": count}
        for group, count in counts
    ]


ROUTES = (page_route("/page/queues/{queue}/groups", get_groups, AFTER),)
