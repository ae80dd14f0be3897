"""One asyncio connection to one node: dial, greet, send, receive.

To *dial* is to open the socket. Several nodes may be dialled at once in a *race*, which the first
to answer wins. The *greeting* is the first exchange on a connection, in which the node names itself
and its cluster. The rules are those of blocking/connection.py.

Incoming frames are kept in a buffer until `frames` takes them, or until `subscribe` sets a
callback, the *subscriber*.
"""

import asyncio
import contextlib
import math
from collections.abc import Callable
from typing import TYPE_CHECKING, cast

from raftnet.client.aio.dialling import run_choice, run_race
from raftnet.client.blocking.sockets import Dial
from raftnet.client.core import authentication, silences
from raftnet.client.core.authentication import Frame
from raftnet.client.core.choice import ClusterChoice
from raftnet.client.core.clocks import clock
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.exchange import Read, refused_by
from raftnet.client.core.networkerrors import describe_os_error
from raftnet.client.core.race import Race
from raftnet.errors import (
    FrameError,
    MalformedError,
    NoAnswerError,
    PinError,
    RaftnetError,
    RefusedError,
)
from raftnet.wire.auth import ROOT_GRANT
from raftnet.wire.frames import FrameReader
from raftnet.wire.greeting import sharding_of
from raftnet.wire.requests import NO_CLUSTER

if TYPE_CHECKING:
    from raftnet.security.tls import Tls

_IDLE_MAX = 2  # idle connections per node
_READ_BYTES = 1 << 16


class AsyncConnection(asyncio.BufferedProtocol):
    """A connection to one node. `won` is the Dial object that has won the race. It holds the open
    socket, and the node's first bytes.

    The public attributes are set by the greeting, and match those of the blocking Connection.
    """

    def __init__(self, address: str, won: Dial) -> None:
        self.address = address
        self.socket_address = won.socket_address
        self.grant = ROOT_GRANT  # the connection's rights: all, unless a token limits them
        self.cluster_id = NO_CLUSTER
        self.name = ""  # the node's own name: its address for other nodes
        self.sharding = 0  # a Sharding value: whether the node's cluster is a shard
        self.round_trip_s = 0.0  # how long the node took to answer the greeting
        self._tls = won.tls  # None if the connection is not encrypted
        self._first_answer = won.answer
        self._heard_at = 0.0  # when the node last showed a sign of life (see `active_at`)
        self._written_bytes = 0  # all bytes passed to the transport, including unsent ones
        # The bytes that had been sent when the method `active_at` last found others stuck in the
        # write buffer. Any further byte shows that the node is alive. math.inf if none were stuck.
        self._sent_when_stalled = math.inf
        self._buffer = memoryview(bytearray(_READ_BYTES))
        self._reader = FrameReader()
        self._transport: asyncio.Transport | None = None
        # The subscriber's callbacks, which `subscribe` sets.
        self._on_frames: Callable[[list[Frame]], None] = self._keep
        self._on_end: Callable[[Exception], None] | None = None
        self._kept: list[Frame] = []  # frames that arrived while there was no subscriber
        self._waiter: asyncio.Future[None] | None = None  # `_wait_for_change` awaits this future
        self._error: Exception | None = None  # why the connection ended

    # --- called by the event loop

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Keep the transport for writing. Then decode the bytes that the dial has already read from
        the socket, as if they had just arrived."""
        # uvloop's transports have the methods of asyncio.Transport, but do not inherit from it.
        self._transport = cast(asyncio.Transport, transport)
        size = len(self._first_answer)
        self._buffer[:size] = self._first_answer
        self.buffer_updated(size)

    def get_buffer(self, _: int) -> memoryview:
        """Return the buffer into which the event loop reads. It is reused, because a plain Protocol
        allocates 256 KiB for each read, which costs three system calls."""
        return self._buffer

    def buffer_updated(self, count: int) -> None:
        """Decode the bytes that were read, and deliver the complete frames."""
        data = bytes(self._buffer[:count])
        self._heard_at = clock()
        if self._tls is not None:
            data = self._decrypt(self._tls, data)
        reader = self._reader
        frames = reader.feed(data)
        if frames:
            self._on_frames(frames)
        if reader.error is not None:
            self._ended(reader.error)

    def connection_lost(self, error: Exception | None) -> None:
        """Record that either side closed the connection."""
        self._ended(error or ConnectionResetError(f"{self.address} closed the connection"))

    # --- receiving

    def _decrypt(self, tls: Tls, data: bytes) -> bytes:
        """Return the plaintext of these bytes. During the TLS handshake, use them to continue it
        instead, and return b"". Also returns b"" if the connection has failed."""
        if self._error is None:
            try:
                if tls.is_established:
                    return tls.decrypt(data)
                self._write_raw(tls.handshake(data))
                self._wake()
            except FrameError as error:
                self._ended(error)
        return b""

    def _keep(self, frames: list[Frame]) -> None:
        self._kept += frames
        self._wake()

    def _ended(self, error: Exception) -> None:
        """Record why the connection ended, and tell the subscriber. Only the first error counts."""
        if self._error is None:
            self._error = error
            self._wake()
            if self._on_end is not None:
                self._on_end(error)

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    @property
    def has_ended(self) -> bool:
        """Whether the connection has ended."""
        return self._error is not None

    async def frames(self) -> list[Frame]:
        """Wait for at least one frame. Raises OSError or FrameError if the connection has ended."""
        while not self._kept:
            await self._wait_for_change()
        kept, self._kept = self._kept, []
        return kept

    async def _next_frame(self) -> Frame:
        """Wait for one frame, and leave any further ones in the buffer."""
        first, *self._kept = await self.frames()
        return first

    async def _wait_for_change(self) -> None:
        """Wait until frames arrive, the handshake advances or the connection ends. If it has ended
        already, raise its error."""
        if self._error is not None:
            raise self._error
        self._waiter = asyncio.get_running_loop().create_future()
        await self._waiter

    # --- dialling

    async def _greet(self, endpoint: Endpoint, sent_at: float, step_s: float) -> None:
        """Finish the greeting, and record the node's identity and the round trip.

        Without TLS, the dial has already sent the greeting, at `sent_at`. With TLS, it has only
        begun the handshake. This then finishes the handshake, and sends AUTH and the greeting. The
        handshake and the greeting may take `step_s` each.
        """
        if self._tls is not None:
            async with _within(step_s):
                while not self._tls.is_established:
                    await self._wait_for_change()
            sent_at = clock()
            self.write(authentication.auth_frame(self._tls) + endpoint.greeting())
        async with _within(step_s):
            if self._tls is not None:
                self.grant = authentication.read_grant(self.address, await self._next_frame())
            frame = await self._next_frame()
        self.round_trip_s = clock() - sent_at
        node = authentication.read_hello(endpoint, frame)
        self.cluster_id = node.cluster_id
        self.name = node.address
        _kind, _request_id, body = frame
        self.sharding = sharding_of(body)

    def subscribe(
        self, take: Callable[[list[Frame]], None], on_end: Callable[[Exception], None]
    ) -> None:
        """Pass all frames to `take` from now on, and the error that ends them to `on_end`."""
        self._on_frames = take
        self._on_end = on_end
        kept, self._kept = self._kept, []
        if kept:
            take(kept)
        if self._error is not None:
            on_end(self._error)

    # --- sending

    def write(self, data: bytes) -> None:
        """Send the data. The transport buffers bytes that cannot be sent yet."""
        if self._tls is None:
            self._write_raw(data)
        elif self._error is None:  # after a damaged record, TLS cannot encrypt any more
            self._write_raw(self._tls.encrypt(data))

    def _write_raw(self, data: bytes) -> None:
        assert self._transport is not None
        self._written_bytes += len(data)
        self._transport.write(data)

    def write_end(self) -> None:
        """Half-close: the node ends the waiting requests, and its answers still arrive."""
        assert self._transport is not None
        if not self._transport.is_closing():
            self._transport.write_eof()

    def active_at(self, now: float) -> float:
        """Return when the node last showed a sign of life: it sent bytes, or it accepted some.

        A write that succeeds at once proves nothing, because the system buffers it. So accepted
        bytes count only if they were still stuck in the write buffer at the previous call.
        """
        unsent = self.unsent_bytes
        sent = self._written_bytes - unsent
        if sent > self._sent_when_stalled:  # never true if nothing was stuck at the previous call
            self._heard_at = now
        if unsent:
            self._sent_when_stalled = sent
        else:
            self._sent_when_stalled = math.inf
        return self._heard_at

    @property
    def unsent_bytes(self) -> int:
        """The number of bytes in the transport's write buffer."""
        assert self._transport is not None
        return self._transport.get_write_buffer_size()

    def close(self) -> None:
        """Close the connection, and drop any unsent bytes. The subscriber is not notified."""
        self._on_end = None
        self._on_frames = lambda _: None
        if self._transport is not None:
            self._transport.close()
            if self._transport.get_write_buffer_size():  # `close` alone would wait to send them
                self._transport.abort()


async def dial(endpoint: Endpoint, limit_s: float, race: Race | None = None) -> AsyncConnection:
    """Connect to the endpoint's first node, or to the winner of `race`, and greet it.

    All of that may take `limit_s`. The errors are those of Connection in blocking/connection.py.
    """
    if race is None:
        race = Race(endpoint.address, dial_s=math.inf)
    async with _within(limit_s):
        won = await run_race(race, endpoint)
        return await _greet_winner(endpoint, race, won)


async def _greet_winner(endpoint: Endpoint, race: Race, won: Dial) -> AsyncConnection:
    """Finish the greeting on the dial that has won the race, and return its connection."""
    connection = AsyncConnection(race.address, won)
    try:
        await asyncio.get_running_loop().create_connection(lambda: connection, sock=won.socket)
        await connection._greet(endpoint.only(race.address), won.sent_at, race.greeting_s)
    except BaseException:
        connection.close()
        if connection._transport is None:  # no transport owns the socket yet
            won.socket.close()
        raise
    return connection


async def greet_others(choice: ClusterChoice, endpoint: Endpoint) -> None:
    """Greet the nodes at the other addresses of a choice, and tell it what they answer."""

    async def greet(won: Dial) -> None:
        with contextlib.suppress(
            OSError, RaftnetError
        ):  # the client could not use that node anyway
            connection = await _greet_winner(endpoint, choice, won)
            connection.close()
            choice.greeted(connection)

    await run_choice(choice, endpoint, greet)


async def _dial_until_token_is_known(endpoint: Endpoint, deadline: float) -> AsyncConnection:
    """Dial the endpoint's first node. A lagging node may not know a new token yet, so retry that
    failure until the deadline.

    Raises RefusedError if the node's secret does not match the client's credential, or if the token
    has expired. This is the counterpart of `dial_patiently` in blocking/connection.py.
    """
    while True:
        began = clock()
        try:
            return await dial(endpoint, deadline - began)
        except PinError as error:  # the node has another secret
            raise authentication.mismatch(endpoint.address, error) from None
        except authentication.ExpiredHereError as error:  # expired by the node's clock
            raise error.refusal(endpoint.address) from None
        except authentication.TokenTooNewError:
            if not authentication.has_time_to_redial(began, clock(), deadline):
                raise
        await asyncio.sleep(authentication.REDIAL_S)


def _within(seconds: float) -> contextlib.AbstractAsyncContextManager:
    """Return an asyncio timeout; math.inf means no limit."""
    if seconds == math.inf:
        return asyncio.timeout(None)
    return asyncio.timeout(max(0.0, seconds))


class IdleConnections:
    """A pool of idle connections per node, so that frequent polling does not dial each time."""

    def __init__(self) -> None:
        self._idle: dict[str, list[AsyncConnection]] = {}
        self._closed = False

    def take(self, address: str) -> AsyncConnection | None:
        """Return an open connection to that node, or None."""
        connections = self._idle.get(address, [])
        while connections:
            connection = connections.pop()
            if not connection.has_ended:
                return connection
        return None

    def keep(self, connection: AsyncConnection) -> None:
        """Store a connection that has no request in flight, or close it if there is no room."""
        connections = self._idle.setdefault(connection.address, [])
        if self._closed or len(connections) >= _IDLE_MAX:
            connection.close()
        else:
            connections.append(connection)

    def drop(self, address: str) -> None:
        """Close the connections to a node after one failed: the others may be dead too."""
        for connection in self._idle.pop(address, []):
            connection.close()

    def close(self) -> None:
        """Close all connections, including any passed to `keep` later."""
        self._closed = True
        for address in list(self._idle):
            self.drop(address)


async def ask_node(
    endpoint: Endpoint,
    kind: int,
    body: bytes,
    reply_kind: int,
    limit_s: float,
    idle: IdleConnections | None = None,
) -> bytes:
    """Send one request to the endpoint's first node, and return the reply's body.

    If the pool `idle` is given, the connection is taken from it and put back. Raises NoAnswerError
    or RefusedError.
    """
    address = endpoint.address
    read = Read(kind, body, reply_kind, request_id=1)
    connection = None
    if idle is not None:
        connection = idle.take(address)
    deadline = clock() + limit_s
    try:
        async with _within(limit_s):
            if connection is not None:
                try:
                    await _exchange(connection, read)
                except ConnectionError:  # the connection ended while it was idle
                    read.connection_lost()
                    connection.close()
                    connection = None
            if connection is None:
                connection = await _dial_until_token_is_known(endpoint, deadline)
                await _exchange(connection, read)
        if connection.cluster_id == NO_CLUSTER:  # next time, prefer another node of a host name
            silences.note(silences.overtaken_at, connection.socket_address, clock())
        elif idle is not None:
            idle.keep(connection)
            connection = None  # so that it is not closed below
    except (OSError, FrameError, MalformedError) as error:
        # `known=True` says that the request had no effect, as is true of any read.
        raise NoAnswerError(f"{address}: {describe_os_error(error)}", known=True) from error
    finally:
        if connection is not None:  # the request has failed, or its connection is not kept
            connection.close()
            if idle is not None:
                idle.drop(address)  # the other idle connections to this node may be dead too
    assert read.answer is not None
    return read.answer


async def ask_on(connection: AsyncConnection, read: Read, limit_s: float) -> None:
    """Send a read on a connection that has no subscriber yet, and wait until `read.answer` is set.
    If the node refuses the read, that stays None. Any other error closes the connection, and is
    raised."""
    try:
        with contextlib.suppress(RefusedError):
            async with _within(limit_s):
                await _exchange(connection, read)
    except BaseException:
        connection.close()
        raise


async def _exchange(connection: AsyncConnection, read: Read) -> None:
    """Send the read-only request `read`, and wait for its answer. Raises RefusedError if the node
    refuses the request, or revokes the client's token before it has answered."""
    connection.write(read.output(clock()))  # `output` returns the request's frame
    while read.answer is None:
        for frame in await connection.frames():
            refusal = read.receive(*frame)
            if refusal is not None:
                raise refused_by(connection.address, refusal)
            revocation_error = authentication.revocation(connection.address, frame)
            if revocation_error is not None and read.unanswered:  # an earlier answer still counts
                raise revocation_error
