"""Connection: one non-blocking socket with a frame reader and a bounded output.

Rules: one recv a turn and connection, so that none starves the others; output is gathered during a
turn and leaves with one system call; a client that does not read its replies is read from no more,
and one over the bound is dropped. What all clients hold together has a bound too (buffers.py).
Output keeps its order, but for urgent frames, which wait behind no large ones that have not begun
to leave. A damaged frame costs the connection and nothing else. A client that has closed its
sending side (`nc -N`) still gets the answers that it is owed.
"""

import socket
from collections.abc import Callable

from raftnet.config import NetConfig
from raftnet.server.network.buffers import Buffers
from raftnet.server.network.loop import HEARD_END, HEARD_FRAME, READ, WRITE, Loop
from raftnet.server.network.sockets import send_promptly
from raftnet.wire.frames import HEADER, FrameReader, Kind, encode_frame

# It is no use to join more than a socket takes at once.
_JOIN_BYTES_MAX = 256 * 1024
# A recv takes no more but in the midst of a large frame, of which so much is there: it could be
# full of small ones, each of which takes microseconds.
_SMALL_READ_BYTES = 64 * 1024
_LARGE_PART_BYTES = 16 * 1024


class Connection:
    """A connected socket.

    `on_frames(connection, frames)` gets complete frames; where the other end is identified, also an
    empty list: bytes came, of a frame that is not complete. `on_closed(connection, reason)` is
    called once, also where this side closes. With `on_half_closed(connection)` every frame that
    comes is owed one answer: it is called where the other side ends and is still owed some; the
    connection then closes by itself once they are sent, and the callee bounds the time until then.
    `buffers` counts what is held for it, unless it is identified.
    """

    __slots__ = ("sock", "name", "reader", "greeting", "identity", "closed", "sent_bytes",
                 "heard_ms", "arrived_bytes", "moved", "moved_ms", "_loop", "_config",
                 "_output_max", "_on_frames", "_on_closed", "_out", "_out_bytes", "_urgent_end",
                 "_events", "_closing", "_dirty", "_on_half_closed", "_half_closed", "_owed",
                 "_read_buffer", "_read_bytes", "_much", "_buffers", "_coming_bytes")

    def __init__(self, sock: socket.socket, name: str, loop: Loop, config: NetConfig,
                 dirty: set["Connection"],
                 on_frames: Callable[["Connection", list], None],
                 on_closed: Callable[["Connection", str], None],
                 on_half_closed: Callable[["Connection"], None] | None = None,
                 buffers: "Buffers[Connection] | None" = None):
        self.sock = sock
        self.name = name                # the other end, for people
        self.reader = FrameReader()
        self.greeting = None            # the other end's Hello
        self.identity = 0               # its node id, once Raft messages are welcome
        self.closed = False
        self.sent_bytes = 0             # in all; what the kernel has taken
        self.heard_ms = 0               # when a complete frame came; kept by the server
        self.arrived_bytes = 0          # of `sent_bytes`, known to have arrived; likewise
        # idlecheck.py: what had come and gone at its last look, and since when it is so much.
        self.moved: tuple[str, int] | None = None
        self.moved_ms = 0
        self._loop = loop
        self._config = config
        self._output_max = config.output_bytes_max
        self._read_buffer = loop.read_buffer
        self._read_bytes = min(_SMALL_READ_BYTES, len(loop.read_buffer))    # of the next recv
        self._much = _SMALL_READ_BYTES  # a recv of so many bytes may change that
        self._dirty = dirty             # connections with output, flushed at the turn's end
        self._on_frames = on_frames
        self._on_closed = on_closed
        self._on_half_closed = on_half_closed
        self._half_closed = False       # the other side sends no more, and is owed answers
        self._owed = 0                  # frames received less frames sent
        self._out: list[bytes | memoryview] = []
        self._out_bytes = 0
        self._urgent_end = 0            # where in _out the next urgent frame goes
        self._closing = ""              # close with this reason when the output is written
        self._events = READ
        self._buffers = buffers
        self._coming_bytes = 0          # of a frame that has begun to come, in all
        if buffers is not None:
            self.reader.may_hold = self._may_hold
        sock.setblocking(False)
        send_promptly(sock)
        loop.watch(sock, READ, self._on_events)

    @property
    def out_bytes(self) -> int:
        """How many bytes wait to be sent."""
        return self._out_bytes

    @property
    def closing(self) -> str:
        """Why it closes once its output is written; "" where it does not."""
        return self._closing

    @property
    def is_paused(self) -> bool:
        """Whether nothing is read for now, because too much waits to be sent."""
        return self._out_bytes > self._config.output_pause_bytes

    @property
    def is_free(self) -> bool:
        """Whether nothing is under way: every frame was answered, and all answers have left."""
        return self._owed <= 0 and not self._out and not self.reader.held

    def watch_itself(self) -> None:
        """Hear the socket, which somebody else has watched since the connection began."""
        self._loop.forget(self.sock)
        self._loop.watch(self.sock, self._events, self._on_events)

    def tell_frames_to(self, on_frames: Callable[["Connection", list], None]) -> None:
        """Another callee than the one that was given at first."""
        self._on_frames = on_frames

    def send(self, kind: int, request_id: int, body: bytes) -> None:
        """Put a frame into the output; it leaves at the end of the turn."""
        self.answer(request_id, kind, body)

    def answer(self, request_id: int, kind: int, body: bytes) -> None:
        """The same, in the words of a node's port."""
        if self.closed or self._closing:
            return
        self._owed -= 1
        frame = encode_frame(kind, request_id, body)
        self._out.append(frame)
        self._out_bytes += len(frame)
        self._dirty.add(self)
        if self._out_bytes > self._output_max:
            self._give_up()

    def send_bytes(self, frame: bytes) -> None:
        """Put an encoded frame into the output."""
        if self.closed or self._closing:
            return
        self._out.append(frame)
        self._out_bytes += len(frame)
        self._dirty.add(self)
        if self._out_bytes > self._output_max:
            self._give_up()

    def _give_up(self) -> None:
        self.close(f"the other side is not reading: {self._out_bytes} bytes are waiting to be sent")

    # --- order: for connections whose frames may overtake each other

    def send_urgent(self, frame: bytes) -> None:
        """Put an encoded frame before those of `send_bytes` of which no byte has left; urgent ones
        keep their order among themselves."""
        if self.closed or self._closing:
            return
        self._out.insert(self._urgent_end, frame)
        self._urgent_end += 1
        self._out_bytes += len(frame)
        self._dirty.add(self)
        if self._out_bytes > self._output_max:
            self._give_up()

    def fence(self) -> None:
        """What was sent so far is overtaken by nothing that comes now."""
        self._urgent_end = len(self._out)

    @property
    def leaving(self) -> bytes:
        """The whole of the frame of which a part has left; empty where there is none."""
        front = self._out[0] if self._out else b""
        return front.obj if type(front) is memoryview else b""

    @property
    def newest(self) -> bytes:
        """The frame that leaves last of those that wait, whole."""
        last = self._out[-1]
        return last.obj if type(last) is memoryview else last

    def forget_waiting(self) -> None:
        """Take back the frames of `send_bytes` since the last `fence`, as far as none of their
        bytes has left."""
        self._out_bytes -= sum(map(len, self._out[self._urgent_end:]))
        del self._out[self._urgent_end:]

    def flush(self) -> None:
        """Send what waits, as far as the socket takes it."""
        out = self._out
        if out:
            try:
                if len(out) == 1:           # nearly always: one send for all of it
                    sent = self.sock.send(out[0])
                    self.sent_bytes += sent
                    self._out_bytes -= sent
                    if sent < len(out[0]):
                        self._keep_unsent(sent)
                    else:
                        out.clear()
                        self._urgent_end = 0
                else:
                    self._send_waiting()
            except BlockingIOError:
                pass
            except OSError as error:
                self._send_failed(error)
                return
        if self._events != READ or out or self._closing or self._half_closed:
            self._go_on()

    def _send_failed(self, error: OSError) -> None:
        """Close, but first let the loop read the requests that a client sent before it died: a
        consumer does not wait for the replies to its acknowledgements."""
        try:
            is_read = self.identity or not self.sock.recv(1, socket.MSG_PEEK)
        except OSError:
            is_read = True
        if is_read or self._closing or self.is_paused:
            self.close(_reason(error))
        else:
            self._go_on()

    def _is_sending(self) -> bool:
        return bool(self._out)

    def _go_on(self) -> None:
        """Not all is as usual: end, or watch for what is wanted now."""
        if self.closed:
            return
        if not self._is_sending() and (self._closing or self._half_closed and self._owed <= 0):
            self.close(self._closing or "closed by the other side")
            return
        self.count_buffers()
        self._set_events()

    def _send_waiting(self) -> None:
        """One send for a usual turn's output. What a slow reader leaves is not copied again and
        again: no more is joined at once than a socket usually takes."""
        out = self._out
        while out:
            count = len(out)
            if count > 1 and self._out_bytes > _JOIN_BYTES_MAX:
                count = self._joined()
            data = out[0] if count == 1 else b"".join(out[:count])
            sent = self.sock.send(data)
            self._out_bytes -= sent
            self.sent_bytes += sent
            if sent < len(data):
                self._keep_unsent(sent)
                return
            if count == len(out):
                out.clear()
                self._urgent_end = 0
                return
            del out[:count]
            self._urgent_end = max(0, self._urgent_end - count)

    def _joined(self) -> int:
        """How many frames are sent at once."""
        size = 0
        for count, frame in enumerate(self._out, 1):
            size += len(frame)
            if size >= _JOIN_BYTES_MAX:
                break
        return count

    def _keep_unsent(self, sent: int) -> None:
        """So many bytes have left: frames that have not begun stay whole, so that an urgent one can
        still go before them."""
        out = self._out
        count = 0
        while sent >= len(out[count]):
            sent -= len(out[count])
            count += 1
        del out[:count]
        if sent:
            out[0] = memoryview(out[0])[sent:]
        self._urgent_end = max(self._urgent_end - count, int(type(out[0]) is memoryview))

    def close_after_flush(self, reason: str) -> None:
        """Close once the output is written; what comes in is not read any more."""
        if self.closed:
            return
        self._closing = reason
        self._dirty.add(self)
        self._set_events()      # the turn may read more of the loop before it flushes

    def close(self, reason: str) -> None:
        """Close now."""
        if self.closed:
            return
        self.closed = True
        self._loop.forget(self.sock)
        self.sock.close()
        self._out, self._out_bytes = [], 0
        self._coming_bytes = 0
        self.count_buffers()
        self.reader.may_hold = None         # or the two would keep each other in memory
        self._on_closed(self, reason)

    def count_buffers(self) -> None:
        """Say what is held for it now."""
        buffers = self._buffers
        if buffers is not None:
            counts = not self.identity
            # A frame stays whole in memory until its last byte has left.
            left_bytes = len(self.leaving) - len(self._out[0]) if self.leaving else 0
            buffers.answers.count(self, (self._out_bytes + left_bytes) * counts)
            buffers.frames.count(self, self._coming_bytes * counts)
            if buffers.is_over:
                self._loop.stirred = True       # who holds too much is looked for in the next turn

    def _may_hold(self, begin: bytes, size: int) -> bool:
        """The reader's question about a frame that has begun to come."""
        buffers = self._buffers
        holds = bool(self.identity) or buffers.admit(size)
        self._coming_bytes = size if holds else 0
        self.count_buffers()
        if not holds:
            self._loop.stirred = True
            self._owed += 1
            self.answer(HEADER.unpack_from(begin)[-1], Kind.ERROR, buffers.busy)
        return holds

    def _set_events(self) -> None:
        events = WRITE if self._is_sending() else 0
        if not (self._closing or self._half_closed or self.is_paused):
            events |= READ
        if events != self._events:
            if not self._events:
                self._loop.watch(self.sock, events, self._on_events)
            else:
                self._loop.change(self.sock, events)
            self._events = events

    def hear(self, events: int, bytes_max: int) -> None:
        """As ever, but read so many bytes at most, unless they are of a large frame."""
        usual = self._read_bytes
        if max(self._coming_bytes, self.reader.held) <= _LARGE_PART_BYTES:
            self._read_bytes = min(usual, bytes_max)
        limited = self._read_bytes
        self._on_events(events)
        if self._read_bytes == limited:     # else it has set another one itself
            self._read_bytes = usual

    def _on_events(self, events: int) -> None:
        if events != READ:
            self.flush()
            if not events & READ:
                return
        if self.closed:
            return
        try:
            size = self.sock.recv_into(self._read_buffer, self._read_bytes)
        except BlockingIOError:
            return
        except OSError as error:
            self.close(_reason(error))
            return
        if not size:
            self._loop.heard += HEARD_END
            self._ended()
            return
        frames = self.reader.feed(bytes(self._read_buffer[:size]))
        self._loop.heard += size + HEARD_FRAME * len(frames)
        if size >= self._much:
            is_large = self.reader.held > _LARGE_PART_BYTES
            self._read_bytes = len(self._read_buffer) if is_large else _SMALL_READ_BYTES
            self._much = 1 if is_large else _SMALL_READ_BYTES
        self._owed += len(frames)
        if frames or self.identity or self.reader.error is not None:
            self._on_frames(self, frames)

    def _ended(self) -> None:
        if (self._on_half_closed is None or self.identity
                or not (self._owed > 0 or self._is_sending())):
            self.close("closed by the other side")
            return
        self._half_closed = True
        self._set_events()      # or the end of its input would be reported again and again
        self._on_half_closed(self)


def _reason(error: OSError) -> str:
    return error.strerror or str(error)
