"""The ports of a node: through these it calls the world, in the order that safety asks for.

server/ gives it sockets, files and a thread, tools/simulation others. A call may end connections,
of which the node hears at once; of anything else it hears once the call has returned.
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
    """The connections with other nodes and with clients. What is given to one leaves in order."""

    def send(self, node_id: int, message: Message) -> None:
        """A message for the process of that node, and for no other; lost where it can't be
        reached."""

    def send_frame(self, address: str, kind: int, body: bytes) -> None:
        """Any other frame, for whoever is there."""

    def answer(self, client: object, request_id: int, kind: int, body: bytes) -> None:
        """A frame that a client's frame asked for."""

    def tell(self, client: object, request_id: int, kind: int, body: bytes) -> None:
        """One that no frame asked for: an event of a watch."""

    def disconnect(self, client: object, code: ErrorCode, text: str) -> None:
        """Send a last ERROR, and close the client's connection at once."""

    def backlog(self, client: object) -> int:
        """How many bytes wait to be sent to it."""

    def flush(self) -> None:
        """Let leave now what was given."""

    def dial(self) -> None:
        """NodeState.dial_targets() may differ from before, and so may who is welcome."""


class Disk(Protocol):
    """The data directory, and who makes snapshots of it."""

    def write(self, jobs: list[Job]) -> int:
        """Do these after all that were given before. The number of the last one where they are
        durable already; 0: Replica.durable will tell. LOST: another thread runs the loop now, and
        does what is left of the turn."""

    def make_snapshot(self, order: SnapshotOrder, capture: Capture | None) -> None:
        """Have another process make it: a copy of this one, forked before the call returns, or
        without `capture` a new one that replays the files. Snapshots.made or Snapshots.failed tells
        the outcome."""

    def hurry(self) -> None:
        """The snapshot that is being made is late."""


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
    """What the server around a node has in use."""

    clients: int  # connections of clients that have a place
    clients_max: int
    peers: int  # connections that other nodes have opened
    buffer_bytes: int  # held for all clients together
    buffer_bytes_max: int
    disk_free_bytes: int | None  # None: not known
    syncs: Durations  # of the disk, from the order until all of it was durable
    security: dict[str, int] | None = None  # these two: only with a secret
    outdated_callers: Callable[[], Table] | None = None
    disk_size_bytes: int | None = None


AskServer = Callable[[], ServerNumbers]


@dataclass(slots=True)
class Task:
    """Work that was given to the background."""

    done: bool = False  # set last
    error: BaseException | None = None  # what ended it


class Background(Protocol):
    """Where work is done beside the loop: one task after the other."""

    def run(self, work: Callable[[], object]) -> Task:
        """Do this after all that was given before. Once it is done, a turn follows."""


class Foreground:
    """Does everything at once, before `run` returns."""

    def run(self, work: Callable[[], object]) -> Task:
        work()
        return Task(done=True)
