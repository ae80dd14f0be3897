"""What a client knows from one call to the next. Operations look at it and add to it.

Rules: no I/O. Any number of threads use a ClientState, and a signal handler may interrupt each of
them anywhere: every change is one assignment or one list operation. A CallerState belongs to one
thread or task.
"""

import weakref
from collections.abc import Callable, Iterator

from raftnet.client.core.clocks import clock
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.resume import Resumed
from raftnet.client.core.session import ClientSession
from raftnet.client.values.receipts import LeasedMessage
from raftnet.errors import MalformedError

NEWEST_AGAIN_S = 30.0       # after a node that did not know the newest form of a command


class ClientState:
    """What all calls of a client share. `resumed`: an earlier request, until a call takes it."""

    def __init__(self, nodes: Nodes, resumed: Resumed | None = None) -> None:
        self.nodes = nodes
        self.resumed = [] if resumed is None else [resumed]
        # Gives the client, which messages that it takes refer to; a weak reference, so that no
        # cycle keeps its connections.
        self.client: Callable[[], object | None] = lambda: None
        # From loops with auto_ack=False, by id and delivery: a receipt's text settles them too.
        self.handed_over = weakref.WeakValueDictionary[tuple[int, int], LeasedMessage]()
        self._newest_from = 0.0     # by the clock: until then, not the newest forms of commands

    # --- the forms of commands

    @property
    def takes_newest(self) -> bool:
        """Whether to send the newest form of a command. Not as a resumed request: its refusal would
        take that one's sequence."""
        return not self.resumed and clock() >= self._newest_from

    def newest_refused(self) -> None:
        """Some node does not know the newest form of a command."""
        self._newest_from = clock() + NEWEST_AGAIN_S

    # --- the earlier request

    def take_resumed(self, marked: bytes,
                     request_ids: Iterator[int]) -> tuple[Resumed, ClientSession] | None:
        """The earlier request and its session, for the command that is `marked` so; None where
        another call took it. Raises MalformedError where that is another request."""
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
        """Its reply does not fit the command that was sent: it waits for another call. Gives the
        error to be raised."""
        self.resumed.append(resumed)
        return MalformedError("that is not the earlier request: its reply does not fit, and stays "
                              f"where it is ({error})")


class CallerState:
    """What the calls of one thread share besides."""

    def __init__(self, client_state: ClientState) -> None:
        self.client_state = client_state
        self.read_index: int | None = None      # up to this entry the newest read saw everything
        self.known_members: list[str] = []      # addresses, as the leader named them last
        # The newest request that can be resumed: what a Token is made of, when somebody asks.
        self.newest: tuple[bytes, int, bytes, float] | None = None
