"""The rule for when the node at the other end of a connection counts as silent, without I/O.

A *link* is a client's connection to the leader. A request may take long, but a live node answers a
STATUS at once. So after a *quiet period* without incoming bytes, the link sends a STATUS as a
*probe*. If still no byte arrives in time, the node is *silent*, and the link tries another node.
Each answered probe doubles the quiet period (`backoff`), until a request is sent or answered.

A node in use is also probed every REFRESH_S, because the reply names the members and shows the
round trip. Times are those of `clock`, and are passed in.
"""

from raftnet.client.core.networkerrors import NO_ANSWER
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.timeouts import QUIET_S_MAX
from raftnet.wire import frames, greeting, requests
from raftnet.wire.frames import Kind

REFRESH_S = 10.0
REFRESH_S_FIRST = 1.0  # a client with a shorter life never probes for the members
HALF_CLOSED_S = 10.0  # for the last answers after a half-close; a node takes half of it
PROBE_ID = 0  # exchanges number their requests from 1
PROBE = frames.encode_frame(Kind.STATUS, PROBE_ID, b"")
_PROBE_WITH_HELLO = greeting.FRAME + PROBE  # the greeting's request id is PROBE_ID too
IDLE_S = 30.0  # a shard may have been removed and switched off after this time


class Liveness:
    """The state of one link, over all its connections.

    `half_closes` means that the link shuts down its sending side after its requests. It then cannot
    probe, and the node counts as silent after HALF_CLOSED_S.
    """

    def __init__(self, nodes: Nodes, now: float, half_closes: bool = False) -> None:
        self.refresh_at = now + REFRESH_S_FIRST
        self.is_probing = False  # a probe is in flight
        self.backoff = 1.0  # factor on the quiet period
        # When the last answered probe was sent, so the node has received all earlier requests. This
        # time is by `session_clock`, like the send times of requests.
        self.received_until = 0.0
        self.heard_at = now  # silence is counted from this time
        self._nodes = nodes
        self._half_closes = half_closes
        self._address = ""
        # When the quiet period was found to be over, and the time limit for the probe began.
        self._reply_awaited_since: float | None = None
        # When the probe in flight was sent, for measuring the round trip; None for no measurement.
        self._probed_at: float | None = None
        self._probed_at_session_time = 0.0  # the same by `session_clock`; becomes `received_until`

    def connected(self, address: str, now: float) -> None:
        """Start over with a new connection."""
        self._address = address
        self.is_probing = False
        self.backoff = 1.0
        self.heard_at = now
        self._reply_awaited_since = None

    def heard(self, at: float) -> None:
        """Restart the node's silence at the time `at`. An earlier time than the last is ignored.

        The link calls this when bytes arrive. It also calls it when it stops being idle, because an
        idle link expects no bytes.
        """
        if at > self.heard_at:
            self.heard_at = at
            self._reply_awaited_since = None

    def hurry(self) -> None:
        """Reset the quiet period to its usual length, because a request was sent or answered."""
        self.backoff = 1.0

    def relax(self) -> None:
        """Double the quiet period, because the node is alive but has nothing to say yet."""
        self.backoff *= 2

    def needs_refresh(self, now: float) -> bool:
        """Return whether the regular probe is due."""
        return now >= self.refresh_at and not self.is_probing and not self._half_closes

    def needs_probe(self, now: float) -> bool:
        """Return whether the quiet period is over, and the link must send a probe."""
        return not self.is_probing and not self._half_closes and now >= self._quiet_until()

    def check(self, now: float) -> float:
        """Check that the node is not silent, and return the time at which to check again.

        Raises TimeoutError if the quiet period is over, and the probe was not answered in time
        either.
        """
        if self._half_closes:
            limit = self.heard_at + HALF_CLOSED_S
        else:
            if self._reply_awaited_since is None:
                quiet_until = self._quiet_until()
                # Without a probe in flight, no reply can be late. If the returned time is past, the
                # caller checks again at once, and sends the probe first.
                if now < quiet_until or not self.is_probing:
                    return quiet_until
                # The time limit for the reply starts now. Starting it at `quiet_until` would be
                # unfair to the node if this process has been paused since.
                self._reply_awaited_since = now
            limit = self._reply_awaited_since + self._nodes.timeouts.answer_s(self._address)
        if now >= limit:
            raise TimeoutError(NO_ANSWER)
        return limit

    def _quiet_until(self) -> float:
        """Return when the quiet period ends. The back-off extends it up to QUIET_S_MAX."""
        usual_s = self._nodes.timeouts.quiet_s(self._address)
        if self.backoff == 1.0:  # nearly always
            return self.heard_at + usual_s
        return self.heard_at + max(usual_s, min(QUIET_S_MAX, usual_s * self.backoff))

    def is_stale(self, now: float) -> bool:
        """Return whether a connection to a shard has been unused for so long that it should be
        replaced.

        The shard may have been removed and switched off meanwhile. A command sent on the old
        connection would then have an unknown outcome, and so could not be sent to another shard.
        This is always false for an unsharded cluster, whose shard number is 0.
        """
        # A link in use keeps `refresh_at`, the time of its next regular probe, close to `now`.
        return bool(self._nodes.shard) and now > max(self.refresh_at, self.heard_at) + IDLE_S

    @property
    def probe(self) -> bytes:
        """The frames to send as a probe.

        An unsharded cluster may become a shard at any time, and its reply to a greeting (HELLO)
        shows that. So the probe includes a greeting until the client knows that the store is
        sharded.
        """
        routes = self._nodes.routes
        if routes is None:  # the client ignores shards
            return PROBE
        is_known_to_be_sharded = routes.is_needed
        if is_known_to_be_sharded:
            return PROBE
        return _PROBE_WITH_HELLO

    def probed(self, now: float, covers: float) -> None:
        """Note that a probe was sent. Its reply will prove that the node has received all requests
        that were sent before the time `covers`, which is by `session_clock`."""
        self.is_probing = True
        self._probed_at = now
        self._probed_at_session_time = covers
        self.refresh_at = now + REFRESH_S

    def drop_sample(self) -> None:
        """Do not measure the round trip with the probe in flight. Its reply may have arrived long
        before the client reads it."""
        self._probed_at = None

    def replied(self, kind: int, body: bytes, now: float) -> None:
        """Process a reply to a probe.

        A STATUS_REPLY ends the probe, and updates the round trip and the list of members. A probe
        may also include a HELLO, whose reply shows whether the cluster has become a shard. Frames
        of all other kinds are ignored.
        """
        routes = self._nodes.routes
        if (
            kind == Kind.HELLO_REPLY
            and routes is not None
            and greeting.sharding_of(body) == greeting.Sharding.SHARD
        ):
            routes.is_needed = True  # the cluster has become a shard: the next call reads the map
        if kind != Kind.STATUS_REPLY or not self.is_probing:
            return
        self.is_probing = False
        self.received_until = self._probed_at_session_time  # the node has all earlier requests
        self.relax()
        if self._probed_at is not None:
            self._nodes.timeouts.sampled(self._address, now - self._probed_at, now)
        if self._nodes.endpoint.redirect:  # without redirects, the client uses only one node
            members = requests.decode_status(body).members
            self._nodes.learn([member.address for member in members])
