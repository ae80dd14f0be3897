"""The real implementations of two *ports*, the interfaces through which a node does I/O.

node/ports.py documents their methods.
"""

from raftnet.server.network.connection import Connection
from raftnet.server.network.peers import Peers
from raftnet.server.network.serverinterface import ServerInterface
from raftnet.server.snapshotprocess import SnapshotProcess
from raftnet.storage.worker import DiskWorker
from raftnet.wire.frames import encode_frame


class ServerLinks:
    """The port Links. Frames are sent by `flush`, or when the event loop's iteration ends."""

    def __init__(self, server: ServerInterface, peers: Peers) -> None:
        self.send = peers.send
        self.send_frame = peers.send_frame
        self.dial = server.dial
        self.flush = server.flush
        self.disconnect = server.disconnect
        # Not bound: the first argument, `client`, is a Connection, and becomes its `self`.
        self.answer = Connection.answer

    def tell(self, client: Connection, request_id: int, kind: int, body: bytes) -> None:
        """Send a client a frame that is not a reply, such as the event of a watch."""
        client.send_bytes(encode_frame(kind, request_id, body))

    def backlog(self, client: Connection) -> int:
        """Return how many bytes are waiting to be sent to the client."""
        return client.out_bytes


class ServerDisk:
    """The port Disk: the thread that writes, and the process that makes snapshots."""

    def __init__(self, worker: DiskWorker, snapshots: SnapshotProcess) -> None:
        self.write = worker.write
        self.hurry = snapshots.hurry
        self.make_snapshot = snapshots.start
