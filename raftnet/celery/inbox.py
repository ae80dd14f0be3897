"""Passes messages from the threads that lease them to the thread of Celery's event loop."""

import socket
import threading
from collections import deque
from collections.abc import Callable, Iterable

# Hands one message to Celery, or raises a thread's error. Returns False if the message is gone.
Delivery = Callable[[], bool]


class Inbox:
    """The deliveries that wait on one connection."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._urgent: deque[Delivery] = deque()
        self._ordinary: deque[Delivery] = deque()
        # For an event loop: the reader has one byte to read exactly while a delivery is waiting.
        self._reader: socket.socket | None = None
        self._writer: socket.socket | None = None

    def __len__(self) -> int:
        return len(self._urgent) + len(self._ordinary)

    def put(self, deliveries: Iterable[Delivery], is_urgent: bool = False) -> None:
        """Add deliveries. Urgent ones, such as a command to revoke a task, overtake the others."""
        with self._changed:
            was_empty = not self
            if is_urgent:
                self._urgent.extend(deliveries)
            else:
                self._ordinary.extend(deliveries)
            if was_empty and self and self._writer is not None:
                self._writer.send(b"!")
            self._changed.notify_all()

    def put_error(self, error: Exception) -> None:
        """Have the event loop raise an error."""

        def raise_error() -> bool:
            raise error

        self.put([raise_error], is_urgent=True)

    def deliver_one(self, timeout_s: float | None = 0) -> bool:
        """Hand the next message to Celery in this thread. Returns False if none arrives in time."""
        while delivery := self._take(timeout_s):
            if delivery():
                return True
        return False

    def _take(self, timeout_s: float | None) -> Delivery | None:
        with self._changed:
            if not self._changed.wait_for(self.__len__, timeout_s):
                return None
            delivery = (self._urgent or self._ordinary).popleft()
            if not self and self._reader is not None:
                self._reader.recv(1)
            return delivery

    def open_socket(self) -> socket.socket:
        """Return a socket that is readable while a delivery is waiting."""
        with self._changed:
            if self._reader is None:
                self._reader, self._writer = socket.socketpair()
                if self:
                    self._writer.send(b"!")
            return self._reader

    def close(self) -> None:
        """Forget the waiting deliveries, and close the socket."""
        with self._changed:
            self._urgent.clear()
            self._ordinary.clear()
            if self._reader is not None and self._writer is not None:
                self._reader.close()
                self._writer.close()
            self._reader = None
            self._writer = None
