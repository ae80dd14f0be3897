"""A node's *ports*: the interfaces through which it does I/O, in the order that safety requires.

server/ implements them with sockets, files and a thread, and tools/simulation with simulated ones.
A call may close connections, and then calls back into the node before it returns. All other
callbacks come after the call has returned. A *turn* is one iteration of the node's event loop.
"""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, tzinfo
from typing import NamedTuple, Protocol

from raftnet.errors import ErrorCode
from raftnet.node.snapshots.capture import Capture
from raftnet.node.snapshots.rebuild import SnapshotOrder
from raftnet.raft.types import Job, Message
from raftnet.wire.durations import Durations
from raftnet.wire.statistics import Table


class Links(Protocol):
    """The connections with other nodes and with clients. Each sends its frames in order."""

    def send(self, node_id: int, message: Message) -> None:
        """Send a Raft message to that node and no other. Drop it if the node is unreachable."""

    def send_frame(self, address: str, kind: int, body: bytes) -> None:
        """Send any other frame to an address, whichever node listens there."""

    def answer(self, client: object, request_id: int, kind: int, body: bytes) -> None:
        """Send the reply to a client's request."""

    def tell(self, client: object, request_id: int, kind: int, body: bytes) -> None:
        """Send a client a frame that is no reply: an event of a watch."""

    def disconnect(self, client: object, code: ErrorCode, text: str) -> None:
        """Send a last ERROR, and close the client's connection at once."""

    def backlog(self, client: object) -> int:
        """Return how many bytes are waiting to be sent to the client."""

    def flush(self) -> None:
        """Send all waiting frames now."""

    def dial(self) -> None:
        """Open and close connections to other nodes.

        `NodeState.dial_targets()` may have changed, and so may the nodes that may connect here.
        """


class Disk(Protocol):
    """The data directory, and the process that makes snapshots of it."""

    def write(self, jobs: list[Job]) -> int:
        """Do Raft's disk jobs, such as appending log entries, after all earlier ones.

        Raft has numbered the jobs. Return one of:

        - The number of the last job, if the jobs are durable already.
        - 0, if the disk will tell the node later, by calling `Replica.durable`.
        - The constant LOST, if the write took so long that another thread has taken over the event
          loop. The jobs are not lost, but the caller must leave the turn to that thread.
        """

    def make_snapshot(self, order: SnapshotOrder, capture: Capture | None) -> None:
        """Start making a snapshot in another process. `order` names its file and its last entry.

        `capture` reads the state in this process's memory, so that process is forked from this one
        before the call returns. Without `capture`, a new process rebuilds the state from the files.
        `Snapshots.made` or `Snapshots.failed` reports the outcome.
        """

    def hurry(self) -> None:
        """Give the running snapshot a higher priority, because it is late."""


class Calendar(Protocol):
    """The wall clock and the time zones. Only schedules and statistics use them."""

    def now_s(self) -> float:
        """Return the Unix time. It may jump in either direction."""

    def zone(self, name: str) -> tzinfo | None:
        """Return the zone with that name, which may be any text, or None if it is unknown here."""


class StoppedCalendar:
    """A calendar that stays at the start of 1970, so no schedule is ever due."""

    def now_s(self) -> float:
        return 0.0

    def zone(self, name: str) -> tzinfo | None:
        return UTC if name == "UTC" else None


class ServerNumbers(NamedTuple):
    """The resource usage of the server that runs a node."""

    clients: int  # connections of clients that occupy a client slot
    clients_max: int
    peers: int  # connections that other nodes have opened
    buffer_bytes: int  # held for all clients together
    buffer_bytes_max: int
    disk_free_bytes: int | None  # None: not known
    syncs: Durations  # the times from ordering a disk write until it was durable
    # The next two are set only if the node has a secret.
    security: dict[str, int] | None = None
    outdated_callers: Callable[[], Table] | None = None
    disk_size_bytes: int | None = None


AskServer = Callable[[], ServerNumbers]


@dataclass(slots=True)
class Task:
    """The state of some work that was passed to `Background.run`."""

    done: bool = False  # set after `error`
    error: BaseException | None = None  # the exception that the work raised


class Background(Protocol):
    """Runs tasks outside the main loop, one after the other."""

    def run(self, work: Callable[[], object]) -> Task:
        """Run `work` after all earlier tasks. A turn of the loop follows when it is done."""


class Foreground:
    """A Background that runs each task at once, before `run` returns."""

    def run(self, work: Callable[[], object]) -> Task:
        work()
        return Task(done=True)
