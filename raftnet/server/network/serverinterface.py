"""The part of the Server that a node's connections use."""

from typing import Protocol

from raftnet.config import Config
from raftnet.errors import ErrorCode, FrameError
from raftnet.node.logs.actionlog import ActionLog
from raftnet.node.replica import Replica
from raftnet.server.network.connection import Connection


class ServerInterface(Protocol):
    """The attributes and methods of the Server that connections may use."""

    config: Config
    actions: ActionLog
    replica: Replica

    def now_ms(self) -> int:
        """Return the milliseconds since the server started."""

    def heard_ms(self, node_id: int) -> int:
        """Return when the last complete frame from that peer arrived, or 0 if none has."""

    def flush(self) -> None:
        """Send the waiting output of all connections."""

    def dial(self) -> None:
        """Open and close connections to peers as the node needs, and greet again if necessary."""

    def disconnect(self, client: Connection, code: ErrorCode, text: str) -> None:
        """Send a last ERROR, and close the connection at once."""

    def peer_seen(self, address: str) -> None:
        """Note that the node with that address has connected to this one."""

    def peer_silent(self, node_id: int) -> None:
        """Close the incoming connection of a peer that has not answered for a long time."""

    def peer_refused(self, address: str) -> bool:
        """Note that a reconnect to `address` was refused. Return whether that node is gone."""

    def describe_damage(self, error: FrameError) -> str:
        """Return a text that says what is wrong with a received frame."""
