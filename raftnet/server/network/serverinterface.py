"""What the connections of a node ask of the Server that holds them."""

from typing import Protocol

from raftnet.config import Config
from raftnet.errors import ErrorCode, FrameError
from raftnet.node.logs.actionlog import ActionLog
from raftnet.node.replica import Replica
from raftnet.server.network.connection import Connection


class ServerInterface(Protocol):
    """The Server, as far as its connections know it."""

    config: Config
    actions: ActionLog
    replica: Replica

    def now_ms(self) -> int:
        """Milliseconds since it began."""

    def heard_ms(self, node_id: int) -> int:
        """When the last complete frame came from that peer."""

    def flush(self) -> None:
        """Send what waits on any connection."""

    def dial(self) -> None:
        """Hold the connections that the replica wants now, and greet anew where that is needed."""

    def disconnect(self, client: Connection, code: ErrorCode, text: str) -> None:
        """Send a last ERROR, and close the connection at once."""

    def peer_seen(self, address: str) -> None:
        """A node with that address has dialled this one."""

    def peer_silent(self, node_id: int) -> None:
        """Nothing was answered for long."""

    def peer_refused(self, address: str) -> bool:
        """Dialling it again was refused; whether that node is gone."""

    def describe_damage(self, error: FrameError) -> str:
        """In words, what is wrong with a frame that came."""
