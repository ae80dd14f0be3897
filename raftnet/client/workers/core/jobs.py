"""The state of a pool: its settings, its workers, and the table of its jobs."""

import enum
import math
from collections import OrderedDict
from collections.abc import Hashable, Iterable
from dataclasses import dataclass, field
from typing import Protocol

from raftnet.client.values.endings import ACK, Ending
from raftnet.client.values.receipts import LeasedMessage
from raftnet.client.values.results import JobResult
from raftnet.client.workers.attempts import DEFAULT_POLICY, Cause, Policy, ending_of
from raftnet.wire.queueresults import Outcome


class State(enum.IntEnum):
    """Where a job is, from its lease until its message is settled."""

    EARLY = 0           # leased to replace jobs that are still SETTLING
    READY = 1           # waits for a worker
    SUSPECTED = 2       # waits for a worker without other suspects of a crash
    SENT = 3            # a worker has it, but has not called the function yet
    RUNNING = 4
    STOPPING = 5        # its worker is killed unless it ends in time
    FINISHED = 6        # waits for its batch
    SETTLING = 7
    REQUEUING = 8       # a surplus message, on its way back to the queue


EARLY, READY, SUSPECTED, SENT, RUNNING, STOPPING, FINISHED, SETTLING, REQUEUING = State


@dataclass
class Settings:
    """The options that the core needs. `prefetch` may change while the pool runs."""

    queues: list[str]
    processes: int
    concurrency: int
    prefetch: int
    lease_s: float
    time_limit_s: float | None
    burst: bool
    grace_s: float
    adapts: bool = field(default=False, kw_only=True)       # --prefetch auto


class Shards(Protocol):
    """The client's current map of a store."""

    @property
    def is_sharded(self) -> bool: ...

    def shard_of(self, queue: str) -> Hashable: ...


@dataclass(slots=True, eq=False)
class Worker:
    """A worker process. `jobs_left` is the number of further jobs that it takes."""

    jobs_left: float
    jobs_taken: int = 0
    jobs: dict[int, "Job"] = field(default_factory=dict)        # by delivery number
    probed_until: float = math.inf      # the deadline for naming the job that blocks it
    is_killed: bool = False
    suspects: set["Job"] = field(default_factory=set)
    closed_by: set["Job"] = field(default_factory=set)      # jobs that would endanger new ones


@dataclass(slots=True, eq=False)
class Job:
    """One delivery of a message. Only Jobs changes `state`."""

    message: LeasedMessage
    state: State
    is_pinned: bool = False             # it is never requeued as a surplus
    stale_extensions: int = 0
    is_polled: bool = False
    crashes: int = 0                    # of its latest attempts in a row
    policy: Policy = DEFAULT_POLICY

    # For stopping.py:
    is_cancelled: bool = False
    soft_at: float = math.inf
    limit_at: float = math.inf
    is_async: bool = False
    stopped_for: Cause | None = None
    kill_at: float = math.inf

    # For settling its message, and for the log:
    task: str = ""
    started: float | None = None
    duration_s: float = 0.0
    ending: Ending | None = None
    cause: Cause | None = None          # why it has this ending, if the pool knows
    is_requested: bool = False          # the function chose its ending, and did not fail
    result: JobResult | None = None
    is_child: bool = False              # of a gather, whose parent the pool may have to wake
    trace: str = ""
    outcome: Outcome | None = None      # the cluster's answer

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
        return ending_of(cause, error, self.policy, self.message.deliveries, self.message.delivery)


class Jobs:
    """All jobs of a pool. `by_state` lists them in order, and `counts` by queue and state."""

    def __init__(self, queues: list[str]) -> None:
        self.by_state = [OrderedDict[Job, None]() for _ in State]
        self.counts = {queue: [0] * len(State) for queue in queues}
        self.extras: set[Job] = set()       # they take no slot (prefetching.py)
        self.added = self.removed = 0

    def __len__(self) -> int:
        return self.added - self.removed

    def add(self, job: Job) -> None:
        self.by_state[job.state][job] = None
        self.counts[job.message.queue][job.state] += 1
        self.added += 1

    def move(self, job: Job, state: State | None) -> None:
        """Change a job's state. With None, it leaves the table."""
        counts = self.counts[job.message.queue]
        del self.by_state[job.state][job]
        counts[job.state] -= 1
        if state is None:
            self.removed += 1
            self.extras.discard(job)
        else:
            job.state, self.by_state[state][job] = state, None
            counts[state] += 1

    def outgoing(self, queue: str) -> int:
        """Return how many jobs of a queue only wait for the cluster."""
        return sum(self.counts[queue][FINISHED:])


def by_route(jobs: Iterable[Job], shards: Shards) -> dict[str, list[Job]]:
    """Group the jobs that may share a request. In a sharded store each queue has its own route,
    because a move can lead a request to a shard that is down."""
    routes: dict[str, list[Job]] = {}
    for job in jobs:
        routes.setdefault(job.message.queue if shards.is_sharded else "", []).append(job)
    return routes
