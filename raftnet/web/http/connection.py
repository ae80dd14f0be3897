"""One HTTP connection: reads its requests, passes them to a handler, and writes the responses.

A request's *head* is its request line and headers. From the head, the application makes a *Work*,
which has the request's handler (`answer`) and the function that converts errors to responses
(`explain`). A *Problem* is such an error. The *Room* has the limits, the memory budget and the
clock that all connections share.

Only one request is in flight at a time. Later (pipelined) requests wait in the buffer `_ahead`, and
stay in the socket when that buffer is full.

After a malformed request, no further request is parsed. The response says so, and the connection
ends. But it first reads and discards input for a moment, because closing a socket with unread input
resets the connection, and the client could lose the response.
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
    """The asyncio protocol of one client's connection.

    `begin` takes the head of a request, and returns its Work or a future of the Work. The body is
    not read until the Work is known.

    `_phase` says what the connection waits for, and `_deadline` when that times out. `_task` runs
    the current request's handler and sends its response. `_ends_with_client` is set while a handler
    runs that may be cancelled at any time, such as a long poll.

    `_out` writes the responses. `_out.streams` says that it is streaming a body, and `_out.ended`
    that the client has closed its sending side.
    """

    __slots__ = (
        "_ahead",
        "_begin",
        "_body",
        "_body_began",
        "_deadline",
        "_ends_with_client",
        "_head",
        "_held_bytes",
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
        self._deadline = inf  # when the current phase times out
        self._ahead = b""  # the read-ahead buffer: bytes that were received, but not parsed yet
        self._reads = True  # False while reading from the socket is paused
        self._head: Head | None = None  # the head of the current request
        self._work: Work | None = None
        self._body: bodies.Body | None = None
        self._body_began = 0.0
        self._held_bytes = 0  # the part of the body that counts towards the Room's memory limit
        self._task: asyncio.Task[None] | None = None  # answers the current request
        self._ends_with_client = False  # cancel the running handler if the client closes its side
        self.since = 0.0  # when the connection last became idle

    # --- called by asyncio

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Register the connection and wait for a request, or refuse it if the server is full."""
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        self._out = Outgoing(transport, self._room)
        try:
            self._room.enter(self)
        except Problem as problem:
            if self._room.is_crowded:  # too many connections even to send an error response
                transport.abort()
            else:
                self.refuse(problem)
        else:
            self._await_next_request()

    def connection_lost(self, exc: Exception | None) -> None:
        """Clean up after either side has closed the connection."""
        self._deadline = inf
        self._room.leave(self)
        self._out.connection_lost()
        # A long poll or a stream is cancelled. Any other handler finishes, and then cleans up.
        if self._task is None:
            self._release_request()
        elif self._ends_with_client or self._out.streams:
            self._task.cancel()

    def get_buffer(self, sizehint: int) -> memoryview:
        """Return the receive buffer that all connections share.

        Sharing is safe because `buffer_updated` copies the data at once. With a new buffer for each
        read, most of the time would go into allocating memory.
        """
        return self._room.buffer

    def buffer_updated(self, nbytes: int) -> None:
        """Parse the received bytes, or keep them for later if a request is being answered."""
        data = bytes(self._room.buffer[:nbytes])
        phase = self._phase
        if phase is _IDLE:
            self._read_request(data)
        elif phase is _HEAD:
            self._read_request(self._ahead + data)  # in this phase, `_ahead` has the partial head
        elif phase is _BODY:
            self._read_body(data)
        elif phase is _ANSWER:
            self._ahead += data  # a pipelined request
            # Tell `_out` that more input has come. That may confirm that the client has received
            # the current response.
            self._out.has_more = True
            self._out.check_arrival()
            # Pause reading if too much input is buffered.
            if self._reads and len(self._ahead) > self._room.limits.ahead_bytes_max:
                self._reads = False
                self._transport.pause_reading()

    def eof_received(self) -> bool:
        """Note that the client sends nothing more, although it may still read. Return True to keep
        the connection open for a pending response."""
        self._out.ended = True
        if self._phase is _ANSWER:
            self._out.check_arrival()  # the close may confirm that the response was received
            # Cancel a long poll, or a stream that runs until the client leaves.
            if self._task is not None and (self._ends_with_client or self._out.streams_until_end):
                self._task.cancel()
            return True
        if self._phase in (_HEAD, _BODY):
            self.refuse(_incomplete())
        return False

    def pause_writing(self) -> None:
        """Note that the client reads more slowly than the response is written."""
        self._out.pause()

    def resume_writing(self) -> None:
        """Note that the write buffer is empty again."""
        self._out.resume()

    # --- called by a TLS layer

    def handshake_began(self) -> None:
        """Limit the TLS handshake to `head_s`, the time that is allowed for a request's head. The
        connection still counts as idle, so a full server may close it for a new one."""
        if self._phase is _IDLE:
            self._deadline = self._room.now + self._room.limits.head_s

    def handshake_ended(self) -> None:
        """Wait for the first request."""
        if self._phase is _IDLE:
            self._deadline = self._room.now + self._room.limits.idle_s

    # --- called by the server

    def look(self) -> None:
        """End the connection if a time limit has passed. The server calls this periodically."""
        self._out.look()  # checks the time limit for a client that does not read its response
        if self._room.now < self._deadline:
            return
        if self._phase in (_HEAD, _BODY):
            self.refuse(Problem(408, f"timed out waiting for {self._phase.value}"))
        else:
            self.give_way()  # aborts the connection

    def give_way(self) -> None:
        """Abort the connection at once."""
        self._transport.abort()

    def stop(self, harshly: bool) -> None:
        """Wind the connection down, because the server is stopping.

        No new request is started. Requests that the client can safely repeat, such as long polls
        and streams, are cancelled. With `harshly`, any other request is ended too.
        """
        if self._phase in (_HEAD, _BODY):
            self.refuse(_stopping())
        elif self._phase is _IDLE:
            self._transport.close()
        elif self._task is None:  # waiting for a request's Work, or for the client to close
            if harshly:
                self.give_way()  # aborts the connection
        elif harshly or self._ends_with_client or self._out.streams:
            self._task.cancel()

    # --- reading

    def _read_request(self, data: bytes) -> None:
        """Start the request at the beginning of `data`, or wait for the rest of its head."""
        if data[0] in _LINE_ENDS:  # some clients send an extra line end after a body
            data = data.lstrip(_LINE_ENDS)
            if not data:
                return
        # Forget the additional headers and the error format of the previous request.
        self._out.headers = {}
        self._out.explain = Problem.response
        try:
            head = read_head(data, self._room.limits)
        except Problem as problem:
            self.refuse(problem)
            return
        if head is None:
            self._await_head(data)
            return
        self._start(head, data[head.end :], self._begin)

    def _start(self, head: Head, after_head: bytes, begin: Begin) -> None:
        """Get the request's Work from `begin`. Then read the body, or answer if there is none."""
        try:
            work = begin(head.request)
        except Problem as problem:
            work = refusing(problem, problem.headers)  # a Work that only sends this error
        except Exception:  # noqa: BLE001  # logged; the process goes on
            _LOG.exception(
                "%s %s: cannot start handling the request", head.request.method, head.request.path
            )
            work = refusing(_internal_error(), {})
        self._room.idle.pop(self, None)  # the connection is no longer idle
        if not isinstance(work, Work):  # a future: come back when it is done
            # Until then, behave as during an answer: only buffer input, and never time out.
            self._phase = _ANSWER
            self._deadline = inf
            self._ahead = after_head
            work.add_done_callback(functools.partial(self._start_late, head))
            return
        self._head = head
        self._out.headers = work.headers
        self._out.explain = work.explain
        if head.length:  # the size of the body, or CHUNKED
            self._begin_body(after_head, head, work)
        else:
            self._ahead = after_head  # the next pipelined request, if any
            self._start_answer(head, work, head.request)

    def _start_late(self, head: Head, work: asyncio.Future[Work]) -> None:
        """Start a request whose Work was not known at once, for example because its token had to be
        checked. This is called when the future `work` is done."""
        if work.cancelled():  # for example, because the process is stopping
            self._transport.abort()
        elif self._transport.is_closing():
            work.exception()  # retrieve any exception, or asyncio would log it
        else:
            self._resume_reading()
            after_head = self._ahead  # all input since the head, including any body
            # In place of the application's `begin`, pass a function that returns the known Work.
            self._start(head, after_head, lambda _: work.result())

    def _resume_reading(self) -> None:
        """Resume reading, if it was paused."""
        if not self._reads:
            self._reads = True
            if not self._out.ended:  # once the client has closed its side, there is nothing to read
                self._transport.resume_reading()

    def _await_head(self, data: bytes) -> None:
        """Keep the incomplete head in `data`, and wait for the rest of it."""
        self._ahead = data
        if self._phase is not _HEAD:
            self._phase = _HEAD
            self._deadline = self._room.now + self._room.limits.head_s
            self._room.idle.pop(self, None)
        if self._out.ended:  # the client has closed its side, so the rest will never come
            self.refuse(_incomplete())

    def _begin_body(self, data: bytes, head: Head, work: Work) -> None:
        """Start reading the request's body. `data` has the bytes that followed the head.

        A small body is read even if the request is refused, so that the connection can continue.
        """
        length = head.length  # CHUNKED is -1, so a chunked body always reaches the last branch
        limits = self._room.limits
        refusal = work.refusal  # the error, if the request was refused because of its head
        if refusal is not None:
            # Do not read a body that the client holds back until it gets "100 Continue"
            # (`expects`), or one of unknown size.
            if head.expects or length == CHUNKED:
                self.refuse(refusal)
                return
            work = work._replace(body_bytes_max=limits.small_body_bytes)

        if length > work.body_bytes_max:
            self.refuse(refusal or bodies.too_large(work.body_bytes_max))
        elif 0 < length <= len(data) and length <= limits.small_body_bytes:
            # The fast path: a small body that has already arrived in full.
            self._ahead = data[length:]
            self._start_answer(head, work, _with_body(head.request, data[:length]))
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
        """Add `data` to the body, and start answering the request once the body is complete."""
        body = self._body
        head = self._head
        work = self._work
        room = self._room
        assert body is not None and head is not None and work is not None
        try:
            after_body = body.feed(data)
            # A large body counts towards the server's memory budget, so reserve its new bytes.
            if body.size > room.limits.small_body_bytes:
                self._held_bytes += room.hold(body.size - self._held_bytes)
        except Problem as problem:
            self.refuse(problem)
            return
        if after_body is not None:  # the body is complete
            self._ahead = after_body
            self._body = None
            self._start_answer(head, work, _with_body(head.request, body.take()))
        elif self._out.ended:  # the client has closed its side, so the rest will never come
            self.refuse(_incomplete())
        else:
            # Extend the time limit for each byte received, so that only a slow upload times out.
            extra_s = body.size / room.limits.body_bytes_per_s_min
            self._deadline = self._body_began + room.limits.body_s + extra_s

    def _release_request(self) -> None:
        """Forget the current request, and return its body's memory to the Room."""
        self._head = self._work = self._body = None
        if self._held_bytes:
            self._room.let_go(self._held_bytes)
            self._held_bytes = 0

    # --- answering

    def _start_answer(self, head: Head, work: Work, request: Request) -> None:
        self._phase = _ANSWER
        self._deadline = inf
        self._task = self._loop.create_task(self._serve(head, work, request))

    async def _serve(self, head: Head, work: Work, request: Request) -> None:
        """Call the request's handler, write the response, and continue with the next request."""
        out = self._out
        keep_alive = False
        out.begun = False  # nothing of the response has been written
        out.has_more = bool(self._ahead)  # the client has already sent a further request
        try:
            response = await self._call_handler(work, request)
            # A response with queue messages has a callback, `told`, that must learn whether it
            # arrived. That cannot be confirmed once the client has closed its side. So report the
            # response as lost, and send an error instead.
            if out.ended and response.told is not None:
                await tell(response, arrived=False)
                response = work.explain(_hung_up())
            if type(response.body) is bytes and response.told is None:
                keep_alive = out.write(response, head)
                if out.unread:  # some bytes are still in the write buffer
                    await out.drain()
            else:  # a stream, or a response whose arrival must be confirmed
                keep_alive = await out.deliver(response, head, work.ends_with_client)
        except asyncio.CancelledError:
            keep_alive = False  # the client is gone, or the server stops
        except Problem as problem:  # from a streamed body; the client sees that its end is missing
            keep_alive = False
            _LOG.warning(
                "%s %s: the response was cut short: %s", request.method, request.path, problem
            )
        except Exception:  # noqa: BLE001  # logged; the process goes on
            keep_alive = False
            _LOG.exception("%s %s: cannot write the response", request.method, request.path)
            if not out.begun:
                out.write(work.explain(_internal_error()), head)
        self._task = None
        self._release_request()
        self._next_request(keep_alive)

    async def _call_handler(self, work: Work, request: Request) -> Response:
        """Return the handler's response, or an error response if it fails or is cancelled."""
        if work.ends_with_client:
            # Such a handler is cancelled when the client closes its side or the server stops. If
            # that has already happened, nothing would cancel it, so do not start it.
            if self._out.ended or self._room.is_stopping:
                return work.explain(self._cancellation_problem(work))
            self._ends_with_client = True
        try:
            return await work.answer(request)
        except Problem as problem:
            return work.explain(problem)
        except asyncio.CancelledError:
            return work.explain(self._cancellation_problem(work))
        except Exception:  # noqa: BLE001  # logged; the process goes on
            _LOG.exception("%s %s failed", request.method, request.path)
            return work.explain(_internal_error())
        finally:
            self._ends_with_client = False

    def _cancellation_problem(self, work: Work) -> Problem:
        """Return the error that tells the client why its request was cancelled."""
        if self._room.is_stopping:
            if work.ends_with_client:  # a long poll or a stream, which is safe to retry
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
        return _internal_error()

    def _next_request(self, keep_alive: bool) -> None:
        """After a response, start or await the next request, or close the connection."""
        if self._transport.is_closing():
            return
        if not keep_alive or self._room.is_stopping:
            self._close_gracefully()
            return
        self._resume_reading()
        self._phase = _IDLE
        if self._ahead:
            data = self._ahead
            self._ahead = b""
            self._read_request(data)
        if self._phase is _IDLE:  # no pipelined request has changed the phase
            self._await_next_request()  # starts the idle timeout

    def _await_next_request(self) -> None:
        """Wait for the next request, or close the connection if the client has closed its side."""
        room = self._room
        if self._out.ended:
            self._transport.close()
            return
        self.since = room.now
        self._deadline = room.now + room.limits.idle_s
        room.idle[self] = None  # an ordered set: a full server closes the longest idle connection

    # --- ending

    def refuse(self, problem: Problem) -> None:
        """Send the problem as the last response, and close the connection."""
        self._room.idle.pop(self, None)
        self._release_request()
        self._out.write_last(problem)
        self._close_gracefully(expects_input=True)

    def _close_gracefully(self, expects_input: bool = False) -> None:
        """Close the connection in a way that lets the client read the last response.

        If the client may still be sending, close only our side, and discard its input until it
        closes too or `leave_s` is over. Closing a socket with unread input would reset the
        connection.
        """
        transport = self._transport
        may_get_input = expects_input or self._ahead
        if self._out.ended or transport.is_closing() or not may_get_input:
            transport.close()
            return
        self._phase = _LEAVING
        self._ahead = b""
        self._deadline = self._room.now + self._room.limits.leave_s
        self._resume_reading()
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


def _internal_error() -> Problem:
    return Problem(500, "internal error: see the log of the web process")
