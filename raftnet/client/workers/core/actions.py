"""The actions that the core asks for. Each request is answered by one event."""

from collections.abc import Hashable
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from raftnet.client.values.endings import Ending
from raftnet.client.workers.attempts import Cause
from raftnet.client.workers.core.jobs import Job, Worker


@dataclass(slots=True, eq=False)
class Lease:
    """Lease messages. `removed` is the value of Jobs.removed when this was decided."""

    queue: str
    count: int
    waits: bool
    removed: int
    is_extra: bool = False      # see prefetching.py


@dataclass(slots=True, eq=False)
class Settle:
    """Settle messages. `ending` is None if the jobs have done that themselves.

    If `route` is a shard, the request also has the `leases` that replace the jobs, and does not
    follow a move. Otherwise `leases` is None."""

    route: Hashable
    ending: Ending | None
    jobs: list[Job]
    sent_at: float
    leases: list[Lease] | None = None
    replacements: list[Job] = field(default_factory=list)


class Requeue(NamedTuple):
    """Return surplus messages, without using an attempt or their share of the queue's rate."""

    jobs: list[Job]


class Extend(NamedTuple):
    """Extend leases."""

    route: str
    jobs: list[Job]


class Poll(NamedTuple):
    """Read a queue's requests to cancel running jobs, and the crashes of redelivered `jobs`."""

    queue: str
    jobs: list[Job]


class Cancel(NamedTuple):
    """Complete the requests to cancel messages that this pool does not have."""

    queue: str
    ids: list[int]


class Describe(NamedTuple):
    """Find out whether a queue has a limit on its deliveries."""

    queue: str


class Order(NamedTuple):
    """Start or stop a job, ask which job blocks a worker, let an idle worker exit, or kill one."""

    verb: Literal["start", "stop", "probe", "retire", "kill"]
    worker: Worker
    job: Job | None = None
    cause: Cause | None = None


Request = Lease | Settle | Requeue | Extend | Poll | Cancel | Describe
Action = Request | Order
