"""The actions that the core returns to the pool, which carries them out.

A *request* goes to the cluster. The pool answers each request by calling the method of the core
that the request's docstring names. An *order* goes to a worker process.

A *route* says which jobs may share a request. It is a shard, the name of a single queue, or "" for
all queues of a cluster that is not sharded.
"""

from collections.abc import Hashable
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from raftnet.client.values.endings import Ending
from raftnet.workers.attempts import Cause
from raftnet.workers.core.jobs import Job, Worker


@dataclass(slots=True, eq=False)
class Lease:
    """Lease up to `count` messages.

    Answered by `Leasing.leased`, or by `Leasing.replaced` if the lease is part of a Settle.
    """

    queue: str
    count: int
    waits: bool  # whether the request waits for a message if the queue has none
    removed: int  # how many jobs had left the pool when the lease was created
    is_extra: bool = False  # whether the messages become extras (see prefetching.py)
    partner: Settle | None = None  # the acknowledgement that directly follows a waiting lease


@dataclass(slots=True, eq=False)
class Settle:
    """Settle the messages of finished jobs. Answered by `PoolCore.settled`.

    If `route` is a shard, the request is an acknowledgement that also leases the next messages.
    Such a request does not follow a queue that has moved to another shard.
    """

    route: Hashable
    ending: Ending | None  # None if the jobs have settled their messages themselves
    jobs: list[Job]
    sent_at: float
    leases: list[Lease] | None = None  # None unless `route` is a shard
    replacements: list[Job] = field(default_factory=list)  # the jobs that leases have brought
    is_answered: bool = False


class Requeue(NamedTuple):
    """Return surplus messages, without using an attempt or their share of the queue's rate.

    Answered by `PoolCore.requeued`.
    """

    jobs: list[Job]


class EndWaits(NamedTuple):
    """End the waiting leases of these queues early.

    This request has no answer. Each lease is answered as usual, and may still bring messages.
    """

    queues: list[str]


class Extend(NamedTuple):
    """Extend the leases of jobs. Answered by `PoolCore.extended`."""

    route: str
    jobs: list[Job]


class Poll(NamedTuple):
    """Find out which of a queue's `jobs` are cancelled, and count the crashes of redelivered ones.

    Answered by `PoolCore.polled`.
    """

    queue: str
    jobs: list[Job]


class Cancel(NamedTuple):
    """Complete the cancel requests for messages that this pool does not hold.

    This removes each message that is no longer leased, and deletes its request.

    Answered by `Polling.cancelled`.
    """

    queue: str
    ids: list[int]


class Describe(NamedTuple):
    """Find out whether a queue has a rate limit or an in-flight limit.

    Answered by `Prefetching.described`.
    """

    queue: str


class Order(NamedTuple):
    """An instruction for a worker process.

    start     Run `job`.
    stop      Tell `job` that it should stop because of `cause`.
    probe     Report which job blocks the event loop.
    retire    Exit. The worker has no jobs.
    kill      The pool kills the process.
    """

    verb: Literal["start", "stop", "probe", "retire", "kill"]
    worker: Worker
    job: Job | None = None
    cause: Cause | None = None


Request = Lease | Settle | Requeue | EndWaits | Extend | Poll | Cancel | Describe
Action = Request | Order
