"""One connection: bytes in, requests out to whoever answers them, and the answers back in order.

Rules: one request at a time is under way; the next ones wait, and too many of them are left in the
socket. After anything that can't be read nothing more is: the answer says so, and the connection
ends, but reads on for a moment. A socket that is closed with something unread takes the answer
along.
"""

import asyncio
import functools
import logging
from enum import Enum
from math import inf

from raftnet.web.http import bodies
from raftnet.web.http.heads import CHUNKED, Head, read_head
from raftnet.web.http.messages import Begin, Problem, Request, Response, Work, refusing
from raftnet.web.http.outgoing import Outgoing, tell
from raftnet.web.http.room import RETRY, Room

_LOG = logging.getLogger(__name__)
_CONTINUE = b"HTTP/1.1 100 Continue\r\n\r\n"
_LINE_ENDS = b"\r\n"


class Phase(Enum):
    """What a connection waits for."""

    IDLE = "a request"
    HEAD = "the rest of the headers"
    BODY = "the rest of the body"
    ANSWER = "an answer, and the client to read it"
    LEAVING = "the client to close"


_IDLE, _HEAD, _BODY, _ANSWER, _LEAVING = Phase


class Connection(asyncio.BufferedProtocol):
    """`begin` gives the Work of a request, or a future of it. The body is not read before then."""

    __slots__ = (
        "_ahead",
        "_asks_until_end",
        "_begin",
        "_body",
        "_body_began",
        "_deadline",
        "_head",
        "_held",
        "_loop",
        "_out",
        "_phase",
        "_reads",
        "_room",
        "_task",
        "_transport",
        "_work",
        "since",
    )

    def __init__(self, begin: Begin, room: Room, loop: asyncio.AbstractEventLoop) -> None:
        self._begin = begin
        self._room = room
        self._loop = loop
        self._transport: asyncio.Transport
        self._out: Outgoing
        self._phase = _IDLE
        self._deadline = inf  # of the phase
        self._ahead = b""  # what has come and is not read yet
        self._reads = True
        self._head: Head | None = None  # of the request that comes or is answered
        self._work: Work | None = None
        self._body: bodies.Body | None = None
        self._body_began = 0.0
        self._held = 0  # bytes of the body that count in the room
        self._task: asyncio.Task[None] | None = None
        self._asks_until_end = False  # it is cancelled when the client closes its side
        self.since = 0.0  # idle

    # --- what asyncio tells

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """A client has come."""
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        self._out = Outgoing(transport, self._room)
        try:
            self._room.enter(self)
        except Problem as problem:
            if self._room.is_crowded:
                transport.abort()
            else:
                self.refuse(problem)
        else:
            self._rest()

    def connection_lost(self, exc: Exception | None) -> None:
        """It has ended, by either side."""
        self._deadline = inf
        self._room.leave(self)
        self._out.connection_lost()
        if self._task is None:
            self._release()
        elif self._asks_until_end or self._out.streams:
            self._task.cancel()

    def get_buffer(self, sizehint: int) -> memoryview:
        """Where asyncio writes what has come: one place for all, as it is read at once. With a
        buffer for each read, most of the time would go into getting its memory."""
        return self._room.buffer

    def buffer_updated(self, nbytes: int) -> None:
        """More of a request, or of later ones."""
        data = bytes(self._room.buffer[:nbytes])
        phase = self._phase
        if phase is _IDLE:
            self._read(data)
        elif phase is _HEAD:
            self._read(self._ahead + data)
        elif phase is _BODY:
            self._read_body(data)
        elif phase is _ANSWER:
            self._ahead += data
            self._out.has_more = True
            self._out.check_arrival()
            if self._reads and len(self._ahead) > self._room.limits.ahead_bytes_max:
                self._reads = False
                self._transport.pause_reading()

    def eof_received(self) -> bool:
        """The client sends nothing more, but may still read."""
        self._out.ended = True
        if self._phase is _ANSWER:
            self._out.check_arrival()
            if self._task is not None and (self._asks_until_end or self._out.streams_until_end):
                self._task.cancel()
            return True
        if self._phase in (_HEAD, _BODY):
            self.refuse(_incomplete())
        return False

    def pause_writing(self) -> None:
        """The client reads slower than it is answered."""
        self._out.pause()

    def resume_writing(self) -> None:
        """All that was written has left."""
        self._out.resume()

    # --- called by a TLS layer

    def handshake_began(self) -> None:
        """Give the handshake as long as a head. Meanwhile the connection counts as idle."""
        if self._phase is _IDLE:
            self._deadline = self._room.now + self._room.limits.head_s

    def handshake_ended(self) -> None:
        """Wait for the first request."""
        if self._phase is _IDLE:
            self._deadline = self._room.now + self._room.limits.idle_s

    # --- what the server tells

    def look(self) -> None:
        """End what takes too long."""
        self._out.look()
        if self._room.now < self._deadline:
            return
        if self._phase in (_HEAD, _BODY):
            self.refuse(Problem(408, f"timed out waiting for {self._phase.value}"))
        else:
            self.give_way()

    def give_way(self) -> None:
        """End at once."""
        self._transport.abort()

    def stop(self, harshly: bool) -> None:
        """Begin nothing more, and end what can be asked for again; `harshly`: whatever it is."""
        if self._phase in (_HEAD, _BODY):
            self.refuse(_stopping())
        elif self._phase is _IDLE:
            self._transport.close()
        elif self._task is None:
            if harshly:
                self.give_way()
        elif harshly or self._asks_until_end or self._out.streams:
            self._task.cancel()

    # --- reading

    def _read(self, data: bytes) -> None:
        """Begin the next request, if its head is whole."""
        if data[0] in _LINE_ENDS:  # some clients put them behind a body
            data = data.lstrip(_LINE_ENDS)
            if not data:
                return
        self._out.headers, self._out.explain = {}, Problem.response
        try:
            head = read_head(data, self._room.limits)
        except Problem as problem:
            self.refuse(problem)
            return
        if head is None:
            self._await_head(data)
            return
        self._start(head, data[head.end :], self._begin)

    def _start(self, head: Head, rest: bytes, begin: Begin) -> None:
        """Begin a request. `rest` has the bytes that followed its head."""
        try:
            work = begin(head.request)
        except Problem as problem:
            work = refusing(problem, problem.headers)
        except Exception:  # noqa: BLE001  # logged; the process goes on
            _LOG.exception(
                "%s %s: cannot start handling the request", head.request.method, head.request.path
            )
            work = refusing(_fault(), {})
        self._room.idle.pop(self, None)
        if not isinstance(work, Work):
            self._phase, self._deadline, self._ahead = _ANSWER, inf, rest
            work.add_done_callback(functools.partial(self._start_late, head))
            return
        self._head = head
        self._out.headers, self._out.explain = work.headers, work.explain
        if head.length:
            self._begin_body(rest, head, work)
        else:
            self._ahead = rest
            self._answer(head, work, head.request)

    def _start_late(self, head: Head, work: asyncio.Future[Work]) -> None:
        """Begin a request whose Work is now known."""
        if work.cancelled():
            self.give_way()
        elif self._transport.is_closing():
            work.exception()  # or asyncio would log it
        else:
            self._read_on()
            self._start(head, self._ahead, lambda _: work.result())

    def _read_on(self) -> None:
        """Resume reading, if it was paused."""
        if not self._reads:
            self._reads = True
            if not self._out.ended:
                self._transport.resume_reading()

    def _await_head(self, data: bytes) -> None:
        """The rest of it."""
        self._ahead = data
        if self._phase is not _HEAD:
            self._phase = _HEAD
            self._deadline = self._room.now + self._room.limits.head_s
            self._room.idle.pop(self, None)
        if self._out.ended:
            self.refuse(_incomplete())

    def _begin_body(self, data: bytes, head: Head, work: Work) -> None:
        """Read a small body even if the request is refused, so that the connection can continue."""
        length, limits, refusal = head.length, self._room.limits, work.refusal
        if refusal is not None:
            work = work._replace(body_bytes_max=limits.small_body_bytes)
        if (
            length > work.body_bytes_max
            or refusal is not None
            and (head.expects or length == CHUNKED)
        ):
            self.refuse(refusal or bodies.too_large(work.body_bytes_max))
        elif 0 < length <= len(data) and length <= limits.small_body_bytes:
            self._ahead = data[length:]
            self._answer(head, work, _with_body(head.request, data[:length]))
        else:
            self._phase = _BODY
            self._ahead = b""
            self._work = work
            self._body = bodies.body_of(length, work.body_bytes_max)
            self._body_began = self._room.now
            if head.expects and not data:
                self._transport.write(_CONTINUE)
            self._read_body(data)

    def _read_body(self, data: bytes) -> None:
        body, head, work, room = self._body, self._head, self._work, self._room
        assert body is not None and head is not None and work is not None
        try:
            rest = body.feed(data)
            if body.size > room.limits.small_body_bytes:
                self._held += room.hold(body.size - self._held)
        except Problem as problem:
            self.refuse(problem)
            return
        if rest is not None:
            self._ahead = rest
            self._body = None
            self._answer(head, work, _with_body(head.request, body.take()))
        elif self._out.ended:
            self.refuse(_incomplete())
        else:
            self._deadline = (
                self._body_began + room.limits.body_s + body.size / room.limits.body_bytes_per_s_min
            )

    def _release(self) -> None:
        """Nothing is held of the request any more."""
        self._head = self._work = self._body = None
        if self._held:
            self._room.let_go(self._held)
            self._held = 0

    # --- answering

    def _answer(self, head: Head, work: Work, request: Request) -> None:
        self._phase = _ANSWER
        self._deadline = inf
        self._task = self._loop.create_task(self._serve(head, work, request))

    async def _serve(self, head: Head, work: Work, request: Request) -> None:
        """All that is between a request and the next one."""
        out, keeps = self._out, False
        out.begun, out.has_more = False, bool(self._ahead)
        try:
            response = await self._ask(work, request)
            if out.ended and response.told is not None:
                # It would never be known whether it arrives: so nothing is handed out.
                await tell(response, False)
                response = work.explain(_hung_up())
            if type(response.body) is bytes and response.told is None:
                keeps = out.write(response, head)
                if out.unread:
                    await out.drain()
            else:
                keeps = await out.deliver(response, head, work.ends_with_client)
        except asyncio.CancelledError:
            keeps = False  # the client is gone, or the server stops
        except Problem as problem:  # within a body: the client sees that it has no end
            keeps = False
            _LOG.warning(
                "%s %s: the response was cut short: %s", request.method, request.path, problem
            )
        except Exception:  # noqa: BLE001  # logged; the process goes on
            keeps = False
            _LOG.exception("%s %s: cannot write the response", request.method, request.path)
            if not out.begun:
                out.write(work.explain(_fault()), head)
        self._task = None
        self._release()
        self._go_on(keeps)

    async def _ask(self, work: Work, request: Request) -> Response:
        """Whoever answers; the response says it where that fails."""
        if work.ends_with_client:
            if self._out.ended or self._room.is_stopping:  # before it could be cancelled
                return work.explain(self._of_cancelled(work))
            self._asks_until_end = True
        try:
            return await work.answer(request)
        except Problem as problem:
            return work.explain(problem)
        except asyncio.CancelledError:
            return work.explain(self._of_cancelled(work))
        except Exception:  # noqa: BLE001  # logged; the process goes on
            _LOG.exception("%s %s failed", request.method, request.path)
            return work.explain(_fault())
        finally:
            self._asks_until_end = False

    def _of_cancelled(self, work: Work) -> Problem:
        if self._room.is_stopping:
            if work.ends_with_client:
                return _stopping()
            return Problem(
                504,
                "this web process stopped before the cluster replied: the request "
                "may have been executed, or may still be",
                outcome="unknown",
            )
        if self._out.ended:
            return _hung_up()
        _LOG.error("a request was cancelled unexpectedly, by neither the client nor the server")
        return _fault()

    def _go_on(self, keeps: bool) -> None:
        """Read the next request."""
        if self._transport.is_closing():
            return
        if not keeps or self._room.is_stopping:
            self._leave()
            return
        self._read_on()
        self._phase = _IDLE
        if self._ahead:
            data, self._ahead = self._ahead, b""
            self._read(data)
        if self._phase is _IDLE:
            self._rest()

    def _rest(self) -> None:
        """Wait for a request."""
        room = self._room
        if self._out.ended:
            self._transport.close()
            return
        self.since = room.now
        self._deadline = room.now + room.limits.idle_s
        room.idle[self] = None

    # --- ending

    def refuse(self, problem: Problem) -> None:
        """Answer what can't be read, or must not be; then end."""
        self._room.idle.pop(self, None)
        self._release()
        self._out.write_last(problem)
        self._leave(reads_on=True)

    def _leave(self, reads_on: bool = False) -> None:
        """End, once the client has read the last answer."""
        transport = self._transport
        if self._out.ended or transport.is_closing() or not (reads_on or self._ahead):
            transport.close()
            return
        self._phase = _LEAVING
        self._ahead = b""
        self._deadline = self._room.now + self._room.limits.leave_s
        self._read_on()
        if transport.can_write_eof():
            transport.write_eof()


def _with_body(head: Request, body: bytes) -> Request:
    return Request(head.method, head.path, head.query, head.headers, body)


def _incomplete() -> Problem:
    return Problem(
        400,
        "incomplete request: the client closed its side of the connection before "
        "sending the whole request",
    )


def _hung_up() -> Problem:
    return Problem(
        400,
        "the request was cancelled because the client closed its side of the "
        "connection: keep it open until the response arrives (nc without -N)",
    )


def _stopping() -> Problem:
    return Problem(
        503, "this web process is shutting down: retry later, or use another web process", RETRY
    )


def _fault() -> Problem:
    return Problem(500, "internal error: see the log of the web process")
