"""The event loop: which sockets are ready, and a wake-up for other threads and signals.

Rules: nothing here blocks but `wait`, up to the time given; callbacks get the event mask and do not
block either. A wake-up is one byte on a socket pair: any thread may call `wake`. One buffer for all
that is received: the memory of a large `recv` would be mapped and unmapped by each.

Thousands of clients may be ready at once, and some may have sent much. When a wait has heard
HEARD_MAX, the other clients are left to the next ones. These hear no more of each than an equal
share, and spend half of their time on clients that were not left before, first on those that have
nothing under way: who says little need not wait for those who say much, or for thousands that give
up their waits. Other nodes are always heard, and in full. Where thousands are left, most of them
are parked: out of the selector until their turn is near. Else each wait would pay for all of them.
"""

import selectors
import socket
from collections import OrderedDict
from collections.abc import Callable
from typing import Protocol

from raftnet.config import NetConfig

READ, WRITE = selectors.EVENT_READ, selectors.EVENT_WRITE
HEARD_MAX = 64 * 1024       # bytes, which take some ten milliseconds
HEARD_FRAME = 100           # a frame counts as so many more,
HEARD_END = 1_000           # and the end of a connection as so many
_SHARE_MIN = 256            # of a client; less would cost more to fetch than to hear
_FEW = 10                   # so few are heard in full: none of them waits for long
_LEFT_MAX = 500             # that the selector keeps reporting; further ones are parked,
_PARKS_MAX = 1_000          # so many in one wait


class Client(Protocol):
    """A connection that speaks for no node."""

    @property
    def is_free(self) -> bool:
        """Whether all that it asked before is answered."""

    def hear(self, events: int, bytes_max: int) -> None:
        """What its callback does, but with about so many bytes at most."""


class Loop:
    """Sockets and their callbacks. `read_buffer` belongs to a callback while it runs."""

    def __init__(self, read_bytes: int = NetConfig().read_bytes):
        self.read_buffer = memoryview(bytearray(read_bytes))
        self._selector = selectors.DefaultSelector()
        self._changed = False       # since the ready ones were found, a socket was forgotten
        self.stirred = True         # a socket came or went, or a thread woke the loop
        self._wake_out, self._wake_in = socket.socketpair()
        for end in (self._wake_out, self._wake_in):
            end.setblocking(False)
        self.before_callbacks: Callable[[], None] = lambda: None   # called once a wait, after it
        self.heard = 0              # by this wait's callbacks, see HEARD_MAX; they count it
        # Whose callback that is; None: no client's.
        self.client_of: Callable[[Callable[[int], None]], Client | None] = lambda callback: None
        self._left: dict[int, None] = {}    # sockets that the last wait left alone, longest first
        self._parked: OrderedDict[int, selectors.SelectorKey] = OrderedDict()   # come after those
        self._is_crowded = False            # clients had more to say than one wait hears
        self.watch(self._wake_in, READ, self._drain_wakes)

    def watch(self, sock: socket.socket, events: int, callback: Callable[[int], None]) -> None:
        """Call `callback(events)` when the socket is ready for any of `events`."""
        self.stirred = True
        self._selector.register(sock, events, callback)

    def change(self, sock: socket.socket, events: int) -> None:
        """Watch for other events; 0 keeps the place and hears nothing."""
        if not events:
            self.forget(sock)
            return
        if sock.fileno() in self._parked:
            self._unpark(sock.fileno())
        try:
            key = self._selector.get_key(sock)
        except KeyError:
            raise AssertionError("change() of a socket that is not watched") from None
        if key.events != events:
            self._selector.modify(sock, events, key.data)

    def forget(self, sock: socket.socket) -> None:
        """Watch the socket no more; must come before it is closed."""
        self._changed = self.stirred = True
        self._parked.pop(sock.fileno(), None)
        if sock.fileno() in self._selector.get_map():
            self._selector.unregister(sock)

    def wait(self, timeout_s: float) -> int:
        """Wait for events and call back; how many sockets were ready. A time of 0 or less waits for
        nothing."""
        ready = self._selector.select(0 if self._parked else timeout_s)
        self.before_callbacks()
        self._changed = False
        self.heard = 0
        if self._is_crowded:
            self._share_out(ready)
            return len(ready)
        for key, events in ready:
            if self.heard > HEARD_MAX and self.client_of(key.data) is not None:
                if self._is_busy(key):      # the others come first in the next wait
                    self._left[key.fd] = None
                self._is_crowded = True
            elif not self._changed or self._is_watched(key):
                key.data(events)
        return len(ready)

    def _share_out(self, ready: list) -> None:
        """Call back, and hear an equal share of each client, as far as there is one for all."""
        share = HEARD_MAX if len(ready) < _FEW else max(_SHARE_MIN, HEARD_MAX // len(ready))
        left, by_number = self._left, {each[0].fd: each for each in ready}
        behind = [by_number[number] for number in left if number in by_number]
        others = [each for each in ready if each[0].fd not in left]
        others.sort(key=lambda each: self._is_busy(each[0]))
        behind += self._hear(others, share, HEARD_MAX // 2)
        self._leave([key for key, _ in self._hear(behind, share, HEARD_MAX)])
        self._is_crowded = bool(self._left) or self.heard > HEARD_MAX // 2

    def _leave(self, keys: list[selectors.SelectorKey]) -> None:
        """These were not heard, longest first. Whoever is new among them comes after the parked."""
        before, parked, parks = self._left, self._parked, 0
        self._left = left = {}
        for key in keys:
            if len(left) < _LEFT_MAX and (key.fd in before or not parked):
                left[key.fd] = None
            elif parks == _PARKS_MAX:
                break
            elif self._is_watched(key):
                parked[key.fd] = self._selector.unregister(key.fd)
                parks += 1
        while parked and len(left) < _LEFT_MAX:
            self._unpark(next(iter(parked)))

    def _unpark(self, number: int) -> None:
        key = self._parked.pop(number)
        self._selector.register(key.fileobj, key.events, key.data)
        self._left[number] = None

    def _is_busy(self, key: selectors.SelectorKey) -> bool:
        client = self.client_of(key.data)
        return client is not None and not client.is_free

    def _hear(self, ready: list, share: int, heard_max: int) -> list:
        """Call these back until so much was heard, and at least one client; those left alone."""
        left, has_heard = [], False
        for each in ready:
            key, events = each
            client = self.client_of(key.data)
            if client is not None and has_heard and self.heard > heard_max:
                left.append(each)
            elif self._changed and not self._is_watched(key):
                pass
            elif client is None:
                key.data(events)
            else:
                client.hear(events, share)
                has_heard = True
        return left

    def _is_watched(self, key: selectors.SelectorKey) -> bool:
        """Whether no earlier callback of this round closed it, or put another in its place."""
        watched = self._selector.get_map()
        return key.fd in watched and watched[key.fd].data is key.data

    def wake(self) -> None:
        """End a wait; may be called from any thread, also when nobody waits any more: the disk may
        have held one up for longer than the node waits for it at its end."""
        try:
            self._wake_out.send(b"\0")
        except BlockingIOError:
            return      # it is full of wake-ups already
        except OSError:
            if self._wake_out.fileno() >= 0:
                raise

    def _drain_wakes(self, events: int) -> None:
        self.stirred = True
        self._wake_in.recv_into(self.read_buffer)       # what is left ends the next wait

    def close(self) -> None:
        """Give everything back."""
        self._selector.close()
        self._wake_out.close()
        self._wake_in.close()
