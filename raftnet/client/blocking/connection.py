"""One blocking connection to one node: dial, greet, send, receive, each with a deadline.

Rules: deadlines are absolute times of `clock` (core/clocks.py). A lost or silent connection is an
OSError, damaged bytes a FrameError; after either the connection is of no use. Which node to ask,
and what to do then, is link.py's affair.
"""

import contextlib
import math
import select
import socket
import time
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING

from raftnet.client.blocking.dialling import run_choice, run_race
from raftnet.client.blocking.sockets import Dial
from raftnet.client.core import authentication
from raftnet.client.core.choice import ClusterChoice
from raftnet.client.core.clocks import clock
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.networkerrors import NO_ANSWER, is_foreign
from raftnet.client.core.race import Race
from raftnet.errors import PinError, RaftnetError
from raftnet.wire.auth import ROOT_GRANT, Role
from raftnet.wire.frames import FrameReader
from raftnet.wire.greeting import Sharding, sharding_of
from raftnet.wire.requests import NO_CLUSTER

if TYPE_CHECKING:
    from raftnet.security.tls import Tls

READ_BYTES = 256 * 1024
_FIRST_READ_BYTES = 8 * 1024        # until a read needs more: each running call has a connection
_ENCRYPT_BYTES = 64 * 1024          # a large send is encrypted in pieces of this size
_POLL_MS_MAX = 2**31 - 1
_CHECK_S = 0.01                     # no shard is removed and stopped within this time


class Connection:
    """A greeted connection to the endpoint's first node. `cluster_id` is the node's, 16 bytes,
    zeros while it has none.

    Dialling raises OSError or FrameError where there is no node to talk to in time, MalformedError
    for an address that is none, RefusedError where the node speaks another protocol version. With
    `dial_s`, connecting takes no longer than that, and the greeting neither, or as long as some
    times what connecting took: a path of seconds, once it has shown itself, is waited for.
    `round_trip_s`: what the greeting took.

    With a credential, a TLS handshake comes first, and has as much time as the greeting. The errors
    of core/authentication.py are raised too. Without `greets`, no HELLO is sent. With a `race`, the
    connection goes to its winner, and `dial_s` is the race's; with `won` too, that race has been
    run already.
    """

    def __init__(self, endpoint: Endpoint, deadline: float, dial_s: float | None = None,
                 greets: bool = True, race: Race | None = None, won: Dial | None = None):
        self.round_trip_s = 0.0
        self.cluster_id = NO_CLUSTER
        self.name = ""                  # how the node calls itself: its address for other nodes
        self.grant = ROOT_GRANT
        self.sharding = 0               # a greeting.Sharding
        # Whether to read before sending: the node may have ended it because of its token, or its
        # shard may be gone. A request that is then sent would have an unknown outcome.
        self.reads_first = False
        self._is_revocable = False
        self._quiet_until = 0.0         # see `has_news`
        self._tls: Tls | None = None    # set once the handshake is complete
        self._record_bytes = 0          # received of a TLS record that is not complete
        self._reader = FrameReader()
        # Kept: the memory of a recv of that size would be mapped and unmapped by each.
        self._read_buffer = memoryview(bytearray(_FIRST_READ_BYTES))
        self._early: list[tuple[int, int, bytes]] = []  # frames that came with the greeting
        self._wakes: list[socket.socket] = []           # see `woken_by`
        race = race or Race(endpoint.address, math.inf if dial_s is None else dial_s)
        dial = won or run_race(race, endpoint, deadline, greets)
        self._socket = dial.socket
        try:
            self.address = race.address
            # Windows has no poll, and eventlet removes it when it patches the module.
            self._new_poll = getattr(select, "poll", None)
            if self._new_poll:
                self._poll = self._new_poll()   # not select(): descriptors may be above 1023
                self._poll.register(self._socket, select.POLLIN)
            if dial.tls is None:
                self.take_back(dial.answer)
                greeted_at = dial.sent_at
            else:
                self._handshake(dial.tls, dial.answer, min(deadline, clock() + race.greeting_s))
                greeted_at = clock()
            self._greet(endpoint.only(self.address), greets,
                        min(deadline, clock() + race.greeting_s))
            self.round_trip_s = clock() - greeted_at
        except BaseException:
            self._socket.close()
            raise

    def _handshake(self, tls: "Tls", answer: bytes, deadline: float) -> None:
        self.send(tls.handshake(answer), deadline)
        while not tls.is_established:
            if data := self._read(deadline):
                self.send(tls.handshake(data), deadline)
        self._tls = tls

    def _greet(self, endpoint: Endpoint, greets: bool, deadline: float) -> None:
        if self._tls is not None:       # otherwise the dial has sent the greeting
            hello = endpoint.greeting() if greets else b""
            self.send(authentication.auth_frame(self._tls) + hello, deadline)
            self.grant = authentication.read_grant(self.address, self._next_frame(deadline))
            self.reads_first = self._is_revocable = self.grant.role != Role.ROOT
        if greets:
            frame = self._next_frame(deadline)
            node = authentication.read_hello(endpoint, frame)
            self.cluster_id, self.name = node.cluster_id, node.address
            self.sharding = sharding_of(frame[2])
            self.reads_first |= self.sharding in (Sharding.SHARD, Sharding.UNKNOWN)

    def _next_frame(self, deadline: float) -> tuple[int, int, bytes]:
        received: list[tuple[int, int, bytes]] = []
        while not received:
            received = self.receive(deadline)
        self._early = received[1:]
        return received[0]

    def send(self, data: bytes, deadline: float,
             stall_s: Callable[[str], float] | None = None) -> None:
        """Send all of it; raises OSError (TimeoutError after the deadline, or when as many seconds
        as `stall_s` gives for the address have passed without a single byte taken by the other
        side's system or ours)."""
        left: bytes | memoryview = data
        if self._tls is not None:
            if len(data) > _ENCRYPT_BYTES:
                for start in range(0, len(data), _ENCRYPT_BYTES):
                    self.send(data[start:start + _ENCRYPT_BYTES], deadline, stall_s)
                return
            left = self._tls.encrypt(data)
        while left:
            try:
                sent = self._socket.send(left)
                if sent == len(left):
                    return
                left = memoryview(left)[sent:]
            except BlockingIOError:
                limit = _remaining(deadline)
                if stall_s is not None:
                    limit = min(limit, stall_s(self.address))
                if not self._is_ready(limit, True):
                    raise TimeoutError(NO_ANSWER) from None

    def receive(self, deadline: float) -> list[tuple[int, int, bytes]]:
        """Frames (kind, request id, body) as they come, [] where only part of one came.

        Raises OSError where the node is gone or silent until the deadline, FrameError for damage.
        """
        if self._early:
            early, self._early = self._early, []
            return early
        if self._reader.error is not None:
            raise self._reader.error
        data = self._read(deadline)
        received = self._reader.feed(data if self._tls is None else self._decrypt(data))
        if self._reader.error is not None and not received:
            raise self._reader.error
        return received

    def _read(self, deadline: float) -> bytes:
        left = deadline - clock()
        if left <= 0 or not self._is_ready(left):
            raise TimeoutError(NO_ANSWER)
        try:
            size = self._socket.recv_into(self._read_buffer)
        except BlockingIOError:         # what made it ready was no data
            return b""
        if not size:
            raise ConnectionResetError(f"{self.address} closed the connection")
        data = self._read_buffer[:size].tobytes()
        if size == _FIRST_READ_BYTES == len(self._read_buffer):
            self._read_buffer = memoryview(bytearray(READ_BYTES))
        return data

    def _decrypt(self, data: bytes) -> bytes:
        plain = self._tls.decrypt(data)
        self._record_bytes = 0 if plain else self._record_bytes + len(data)
        return plain

    def receive_bytes(self, seconds: float) -> bytes:
        """What comes first within that time, for whoever knows it at sight; b"" where that is
        nothing, or an earlier frame must be read first. What it is not goes to `take_back`."""
        if self._early or self._reader.held or not self._is_ready(seconds):
            return b""
        try:
            data = self._read_buffer[:self._socket.recv_into(self._read_buffer)].tobytes()
        except BlockingIOError:         # what made it ready was no data
            return b""
        return data if self._tls is None else self._decrypt(data)

    def take_back(self, data: bytes) -> None:
        """Have receive() give it."""
        self._early = self._reader.feed(data)

    @property
    def readable(self) -> bool:
        """Whether receive() would return at once."""
        return bool(self._early or self._reader.error or self._is_ready(0.0))

    def has_news(self, now: float) -> bool:
        """`readable`, before a request; without a token, it checks only every _CHECK_S."""
        if now < self._quiet_until:
            return False
        if self._early or self._reader.error or self._is_ready(0.0):
            return True
        if not self._is_revocable:
            self._quiet_until = now + _CHECK_S
        return False

    def _is_ready(self, seconds: float, to_write: bool = False) -> bool:
        """Whether the socket can be read (or written) within that time."""
        if not self._new_poll:
            sockets = [self._socket, *([] if to_write else self._wakes)]
            return any(select.select([] if to_write else sockets, sockets if to_write else [],
                                     [], min(seconds, _POLL_MS_MAX / 1000)))
        poll = self._poll
        if to_write:
            poll = self._new_poll()
            poll.register(self._socket, select.POLLOUT)
        limit_ms = seconds * 1000
        if limit_ms > _POLL_MS_MAX:     # every call gets here, and min() is slower
            limit_ms = _POLL_MS_MAX
        return bool(poll.poll(math.ceil(limit_ms)))

    @contextlib.contextmanager
    def woken_by(self, other: socket.socket) -> Iterator[None]:
        """Within it, receive() also returns when `other` can be read, perhaps without a frame."""
        self._wakes.append(other)
        if self._new_poll:
            self._poll.register(other, select.POLLIN)
        try:
            yield
        finally:
            self._wakes.remove(other)
            if self._new_poll:
                self._poll.unregister(other)

    @property
    def held(self) -> int:
        """Bytes of a frame that has come in part: they grow on a slow path too."""
        return self._reader.held + self._record_bytes

    def fileno(self) -> int:
        """The socket's descriptor, for select."""
        return self._socket.fileno()

    def close(self) -> None:
        """End the connection; what is on its way is lost."""
        self._socket.close()


def dial_patiently(endpoint: Endpoint, deadline: float, dial_s: float | None = None,
                   greets: bool = True, rivals: Sequence[str] = ()) -> Connection:
    """Return a Connection, for a caller that does not search for the leader. A node that does not
    know the token yet is dialled again, for `dial_s` or else until the deadline. A PinError is
    raised as a RefusedError. One of the `rivals` may answer in place of a silent node."""
    last_try = deadline if dial_s is None else min(deadline, clock() + dial_s)
    while True:
        began = clock()
        race = Race(endpoint.address, math.inf if dial_s is None else dial_s, rivals)
        try:
            return Connection(endpoint, deadline, greets=greets, race=race)
        except PinError as error:
            raise authentication.mismatch(race.address, error) from None
        except authentication.ExpiredHereError as error:
            raise error.refusal(race.address) from None
        except authentication.TokenTooNewError:
            if not authentication.has_time_to_redial(began, clock(), last_try):
                raise
        time.sleep(authentication.REDIAL_S)


def greet_others(choice: ClusterChoice, endpoint: Endpoint, deadline: float) -> None:
    """Greet the nodes at the other addresses of a choice, and tell it what they answer."""
    def greet(won: Dial) -> None:
        try:
            connection = Connection(endpoint, deadline, race=choice, won=won)
        except (OSError, RaftnetError) as error:    # the client could not use that node anyway
            if is_foreign(error):
                raise
        else:
            connection.close()
            choice.greeted(connection)
    run_choice(choice, endpoint, deadline, greet)


def open_socket(endpoint: Endpoint, deadline: float) -> "tuple[socket.socket, Tls | None]":
    """Return a non-blocking socket to the endpoint's first node, and its Tls if the endpoint has a
    credential. AUTH has been answered, and no HELLO was sent. Raises as `dial_patiently` does."""
    connection = dial_patiently(endpoint, deadline, greets=False)
    return connection._socket, connection._tls


def _remaining(deadline: float) -> float:
    left = deadline - clock()
    if left <= 0:
        raise TimeoutError(NO_ANSWER)
    return left
