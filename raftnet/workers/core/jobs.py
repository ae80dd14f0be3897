"""The state of a pool: its settings, its workers, and the table of its jobs.

A *job* is one delivery of a message. It is in the table from its lease until its message is settled
or given up. To *settle* a message is to acknowledge, nack, release or reject it. A job usually
passes through these states:

    (EARLY) -> READY -> SENT -> RUNNING -> (STOPPING) -> FINISHED -> SETTLING

In this package, a name that ends in `_at` or `_until` is a time on the pool's clock. A deadline of
`math.inf` is not set.
"""

import enum
import math
from collections import OrderedDict
from collections.abc import Hashable, Iterable
from dataclasses import dataclass, field
from typing import Protocol

from raftnet.client.values.endings import ACK, Ending
from raftnet.client.values.receipts import LeasedMessage
from raftnet.client.values.results import JobResult
from raftnet.wire.queueresults import Outcome
from raftnet.workers.attempts import DEFAULT_POLICY, Cause, Policy, ending_of


class State(enum.IntEnum):
    """The state of a job. The order matters, because states are compared and used in slices."""

    EARLY = 0  # leased with an acknowledgement; READY once that Settle is answered
    READY = 1  # waits for a worker
    SUSPECTED = 2  # may have caused a crash, and waits for a worker (see suspects.py)
    SENT = 3  # a worker has the job, but has not called the function yet
    RUNNING = 4
    STOPPING = 5  # was told to stop; its worker is killed unless the job ends in time
    FINISHED = 6  # has its ending, and waits for its batch (see batching.py)
    SETTLING = 7  # is part of a Settle that is in flight
    REQUEUING = 8  # is a surplus message on its way back to the queue (see leasing.py)


EARLY, READY, SUSPECTED, SENT, RUNNING, STOPPING, FINISHED, SETTLING, REQUEUING = State


@dataclass
class Settings:
    """The options of `raftnet work` that the core needs."""

    queues: list[str]
    processes: int
    concurrency: int  # the number of jobs that each worker runs at once
    prefetch: int  # the number of messages to hold for each worker; may change at any time
    lease_s: float
    time_limit_s: float | None
    burst: bool  # whether the pool exits when there is nothing to do
    grace_s: float  # the time that a cancelled job gets to stop
    auto_prefetch: bool = field(default=False, kw_only=True)  # --prefetch auto


class Shards(Protocol):
    """The client's current map from queues to shards."""

    @property
    def is_sharded(self) -> bool: ...

    def shard_of(self, queue: str) -> Hashable: ...


@dataclass(slots=True, eq=False)
class Worker:
    """The core's view of a worker process."""

    jobs_left: float  # how many more jobs the worker may be given; may be infinite
    jobs_taken: int = 0  # how many jobs it has been given so far
    jobs: dict[int, Job] = field(default_factory=dict)  # its current jobs, by delivery number
    probed_until: float = math.inf  # its deadline for naming the job that blocks its event loop
    is_killed: bool = False
    suspects: set[Job] = field(default_factory=set)  # its jobs that may have caused a crash
    # Its cancelled jobs, and its suspects that run alone. While there are any, the worker gets no
    # new job, because the worker may soon be killed or crash.
    closed_by: set[Job] = field(default_factory=set)


@dataclass(slots=True, eq=False)
class Job:
    """One delivery of a message."""

    message: LeasedMessage
    state: State  # only `Jobs.move` changes it
    is_pinned: bool = False  # a pinned job is never requeued as a surplus
    stale_extensions: int = 0  # how often an Extend was answered with STALE
    is_polled: bool = False  # whether a Poll that included this job has ended
    crashes: int = 0  # how many of the latest attempts in a row have crashed
    policy: Policy = DEFAULT_POLICY  # the worker reports it when the job starts

    # For stopping the job (see stopping.py):
    is_cancelled: bool = False
    soft_at: float = math.inf  # when the soft limit expires
    limit_at: float = math.inf  # when the time limit expires
    is_async: bool = False  # it runs in an asyncio task, which the worker can cancel
    stopped_for: Cause | None = None  # why it must stop; becomes `cause` if its worker is killed
    kill_at: float = math.inf  # when the grace time ends

    # For settling the message, and for the log:
    task: str = ""  # the task's name, if the pool runs an app
    started: float | None = None  # when the function was called
    duration_s: float = 0.0
    ending: Ending | None = None  # how the message is settled
    # Why the job has this ending, if the pool knows. The cause is no field of Ending, because
    # batches are grouped by their endings.
    cause: Cause | None = None
    chose_ending: bool = False  # the function chose the ending, for example with Retry
    result: JobResult | None = None
    # Whether the job is a child of a gather, whose parent the pool may have to wake. It is cleared
    # when the pool finds that the parent is not waiting.
    is_child: bool = False
    trace: str = ""  # the traceback of the function's exception
    outcome: Outcome | None = None  # the cluster's answer, once the message is settled

    @property
    def is_acknowledged(self) -> bool:
        return self.ending == ACK and self.outcome == Outcome.DONE

    @property
    def is_waiting(self) -> bool:
        """Whether the message was released to continue later, and nothing went wrong."""
        is_released = self.ending is not None and self.ending.verb == "release"
        return is_released and self.cause in (Cause.RELEASED_ITSELF, Cause.NOT_STARTED)

    def ending_for(self, cause: Cause, error: Exception | None = None) -> Ending:
        """Return how to settle the message if the pool itself ends the attempt."""
        return ending_of(
            cause, error, self.policy, attempt=self.message.deliveries, seed=self.message.delivery
        )


class Jobs:
    """The table of a pool's jobs. Its length is the number of jobs."""

    def __init__(self, queues: list[str]) -> None:
        # For each state, an ordered set of its jobs. A job that enters the state comes last.
        self.by_state = [OrderedDict[Job, None]() for _ in State]
        # `counts[queue][state]` is a number of jobs.
        self.counts = {queue: [0] * len(State) for queue in queues}
        # The jobs that occupy no slot (see prefetching.py).
        self.extras: set[Job] = set()
        # How many jobs have ever entered and left the table.
        self.added = 0
        self.removed = 0

    def __len__(self) -> int:
        return self.added - self.removed

    def add(self, job: Job) -> None:
        self.by_state[job.state][job] = None
        self.counts[job.message.queue][job.state] += 1
        self.added += 1

    def move(self, job: Job, state: State | None) -> None:
        """Change a job's state. If `state` is None, remove the job from the table.

        A removed job keeps its last state in `job.state`.
        """
        counts = self.counts[job.message.queue]
        del self.by_state[job.state][job]
        counts[job.state] -= 1
        if state is None:
            self.removed += 1
            self.extras.discard(job)
        else:
            job.state = state
            self.by_state[state][job] = None
            counts[state] += 1

    def outgoing(self, queue: str) -> int:
        """Return how many jobs of a queue are FINISHED, SETTLING or REQUEUING."""
        return sum(self.counts[queue][FINISHED:])


def by_route(jobs: Iterable[Job], shards: Shards) -> dict[str, list[Job]]:
    """Group the jobs that may share a request.

    Without shards, all jobs share the route "". In a sharded store each queue has its own route,
    because a move can lead a request to a shard that is down.
    """
    routes: dict[str, list[Job]] = {}
    for job in jobs:
        route = job.message.queue if shards.is_sharded else ""
        routes.setdefault(route, []).append(job)
    return routes
