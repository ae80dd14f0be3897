"""Whether the node at the other end of a connection lives.

Rules: a node that has been silent for a while is asked for a sign of life, and left where none
comes; one that has nothing else to say is asked ever more rarely. Such a sign counts for all calls:
what was sent before it is known to the node, and waits there. Times are those of the clock.
"""

from collections.abc import Callable

from raftnet.client.aio.connection import Wire
from raftnet.client.blocking import link
from raftnet.client.blocking.link import PROBE
from raftnet.client.core.clocks import clock, session_clock
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.timeouts import QUIET_S_MAX
from raftnet.wire import requests
from raftnet.wire.frames import Kind

ENDING_S = 10.0         # for answers after the end of what is sent; a node gives half of it


class Pulse:
    """That of one line, whose connections come and go. `flush` sends what waits. Without `asks`
    nothing may be sent any more; with `learns`, the nodes that a sign of life names are noted."""

    def __init__(self, nodes: Nodes, flush: Callable[[], None], asks: bool, learns: bool) -> None:
        self.usual_s = nodes.timeouts.quiet_s("")       # silence that is borne after a request
        self.heard_at = 0.0             # what was sent before was heard, by the sessions' clock
        self._nodes = nodes
        self._flush = flush
        self._asks = asks
        self._learns = learns
        self._learn_at = clock() + link.LOOK_S_FIRST
        self._wire: Wire | None = None
        self._quiet_from = 0.0          # silence before this does not count
        self._factor = 1.0              # signs of life came, and nothing else
        self._sent_bytes = 0            # at the last look,
        self._has_unsent = False        # ... and whether there was more to send
        self._asked_at: float | None = None     # for a sign that has not come
        self._asked_session = 0.0       # the same by the sessions' clock

    def begin(self, wire: Wire, now: float) -> None:
        """A new connection."""
        self._wire, self._quiet_from, self._factor = wire, now, 1.0
        self._sent_bytes, self._has_unsent, self._asked_at = 0, False, None
        self.learn(now)

    def hurry(self) -> None:
        """Something else than a sign of life is waited for, or came."""
        self._factor = 1.0

    def wake(self, now: float) -> None:
        """Nothing was waited for up to now."""
        self._quiet_from = now

    def learn(self, now: float) -> None:
        """Every now and then ask a node in use: it tells the members, and shows the round trip."""
        if now >= self._learn_at and self._asked_at is None and self._asks:
            self._ask(now)

    def look(self, now: float) -> float:
        """When to look again. Raises TimeoutError where the node is silent for too long."""
        wire, timeouts = self._wire, self._nodes.timeouts
        assert wire is not None
        # It takes what had to wait: that is a sign. What leaves at once tells nothing, and new
        # calls send such things all the time.
        if self._has_unsent and wire.sent_bytes > self._sent_bytes:
            self._quiet_from = now
        self._sent_bytes, self._has_unsent = wire.sent_bytes, wire.unsent_bytes > 0
        heard_at = max(wire.heard_at, self._quiet_from)
        if not self._asks:
            limit_at = heard_at + ENDING_S
        else:
            if self._asked_at is None:
                usual_s = self.usual_s = timeouts.quiet_s(wire.address)
                at = heard_at + max(usual_s, min(QUIET_S_MAX, usual_s * self._factor))
                if now < at:
                    return at
                self._ask(now)
            limit_at = max(heard_at, self._asked_at or 0.0) + timeouts.answer_s(wire.address)
        if now >= limit_at:
            raise TimeoutError
        return limit_at

    def _ask(self, now: float) -> None:
        self._flush()                   # it comes behind all that was sent
        assert self._wire is not None
        self._wire.write(PROBE)
        self._asked_at, self._asked_session = now, session_clock()
        self._learn_at = now + link.LOOK_S

    def sign(self, kind: int, body: bytes, in_time: bool) -> None:
        """It came. Not `in_time`: other tasks held up the event loop, and it is no measure."""
        if kind != Kind.STATUS_REPLY or self._asked_at is None or self._wire is None:
            return
        self._factor *= 2
        self.heard_at = self._asked_session
        if in_time:
            self._nodes.timeouts.measured(self._wire.address, clock() - self._asked_at)
        self._asked_at = None
        if self._learns:
            self._nodes.learn([member.address for member in requests.decode_status(body).members])
