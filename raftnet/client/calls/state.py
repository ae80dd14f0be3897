"""The state that a client keeps between calls. Operations read and update it.

Rules: no I/O. Any number of threads use a ClientState, and a signal handler may interrupt each of
them anywhere: every change is one assignment or one list operation. A CallerState belongs to one
thread or task.
"""

import weakref
from collections.abc import Callable, Iterator

from raftnet.client.core.clocks import clock
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.resume import Resumed
from raftnet.client.core.routes import Routes
from raftnet.client.core.session import ClientSession
from raftnet.client.values.receipts import LeasedMessage
from raftnet.errors import MalformedError
from raftnet.wire.slots import SESSION_MARK

NEWEST_AGAIN_S = 30.0  # how long older forms are used after the newest was refused


class ClientState:
    """State shared by all calls of one client.

    A client can *resume* an earlier request whose outcome is unknown: it sends the request again in
    the same session. The list `resumed` holds that request until a call takes it.
    """

    def __init__(self, nodes: Nodes, resumed: Resumed | None = None) -> None:
        self.nodes = nodes
        self.routes = Routes(nodes)
        # A session id that begins with SESSION_MARK names a slot or a shard. To resume a request
        # in such a session, the client must first find that shard, unless it follows no redirects.
        self.routes.is_needed = (
            resumed is not None
            and nodes.endpoint.redirect
            and resumed.session_id.startswith(SESSION_MARK)
        )
        self.resumed: list[Resumed] = []
        if resumed is not None:
            self.resumed.append(resumed)
        # The client whose ack, nack and extend its leased messages call. The reference is weak, so
        # that no cycle keeps the connections open.
        self.client: Callable[[], object | None] = lambda: None
        # The messages that loops with auto_ack=False have yielded, by id and delivery, so that a
        # receipt can settle them.
        self.handed_over = weakref.WeakValueDictionary[tuple[int, int], LeasedMessage]()
        self._newest_from = 0.0  # older forms are used until this time of `clock`

    # --- the forms of commands

    @property
    def takes_newest(self) -> bool:
        """Whether to send the newest form of a command, which older nodes refuse.

        This is false for a while after such a refusal. It is also false while a request is to be
        resumed. A refusal would use up that request's sequence number, and other clients may still
        want to resume it.
        """
        return not self.resumed and clock() >= self._newest_from

    def newest_refused(self) -> None:
        """Use older forms of commands for NEWEST_AGAIN_S, because a node has refused the newest."""
        self._newest_from = clock() + NEWEST_AGAIN_S

    # --- the earlier request

    def take_resumed(
        self, marked: bytes, request_ids: Iterator[int]
    ) -> tuple[Resumed, ClientSession] | None:
        """Return the earlier request and its session, or None if another call took it.

        `marked` is the calling command, without the values that vary between calls. If it differs
        from that of the earlier request, raise MalformedError and keep that request for another
        call.
        """
        try:
            resumed = self.resumed.pop()
        except IndexError:
            return None
        try:
            return resumed, resumed.session(marked, request_ids)
        except MalformedError:
            self.resumed.append(resumed)
            raise

    def keep_resumed(self, resumed: Resumed, error: MalformedError) -> MalformedError:
        """Keep the earlier request for another call, because its reply does not fit the command
        that was sent. Returns the error to raise."""
        self.resumed.append(resumed)
        return MalformedError(
            "the resume token belongs to a different request: its stored reply "
            f"does not match this command and is still available ({error})"
        )


class CallerState:
    """State shared by the calls of one thread or task."""

    def __init__(self, client_state: ClientState) -> None:
        self.client_state = client_state
        self.read_index: int | None = None  # the newest read saw the log up to this entry
        self.known_members: list[str] = []  # addresses, as last reported by the leader
        # Whether the program has settled a message by its receipt instead of its message object.
        # The object does not show that, so a consume() loop checks this flag.
        self.used_receipt = False
        # The fields of the last request's resume token: session id, sequence number, marked command
        # and time of sending. None if the last call cannot be resumed.
        self.newest: tuple[bytes, int, bytes, float] | None = None
