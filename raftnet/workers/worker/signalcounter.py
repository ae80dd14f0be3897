"""SignalCounter: tells whether a signal has arrived during a job.

A job's sys.exit(0) counts as a success, unless a signal handler may have called it and so have
interrupted the job. A job can install any handler, so signals are counted by the *wake-up
descriptor* (`signal.set_wakeup_fd`): Python writes one byte to it, the signal's number, for each
signal that has a Python handler.
"""

import contextlib
import os
import signal
import socket

from raftnet.workers.job.interrupting import SIGNAL

_NO_DESCRIPTOR = -1
_READ_BYTES = 400  # more signals than the socket holds


class SignalCounter:
    """Counts signals from its creation until `close`. Create it in the main thread."""

    def __init__(self) -> None:
        self._reader, self._writer = socket.socketpair()
        self._reader.setblocking(False)
        self._writer.setblocking(False)
        self._count = 0
        self._claim_wakeup_descriptor()
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(after_in_child=lambda: signal.set_wakeup_fd(_NO_DESCRIPTOR))

    def count(self) -> int:
        """Return the number of signals so far, without those of the worker's own Interrupter."""
        with contextlib.suppress(OSError):  # no signal has arrived since the last call
            numbers = self._reader.recv(_READ_BYTES)
            self._count += len(numbers) - numbers.count(SIGNAL)
        return self._count

    def has_none_since(self, earlier_count: int) -> bool:
        """Return whether no signal has arrived since `count()` returned `earlier_count`.

        Also return False if signals may have been missed, because other code, such as an event
        loop, has replaced the wake-up descriptor.
        """
        was_counting = self._claim_wakeup_descriptor()
        return was_counting and self.count() == earlier_count

    def close(self) -> None:
        """Stop counting."""
        signal.set_wakeup_fd(_NO_DESCRIPTOR)
        self._reader.close()
        self._writer.close()

    def _claim_wakeup_descriptor(self) -> bool:
        """Make our socket the wake-up descriptor, unless other code has set an open descriptor.

        Return whether our socket was the wake-up descriptor already.
        """
        our_descriptor = self._writer.fileno()
        # The only way to read the wake-up descriptor is to replace it.
        previous = signal.set_wakeup_fd(our_descriptor, warn_on_full_buffer=False)
        if previous not in (_NO_DESCRIPTOR, our_descriptor):  # other code's: put it back
            with contextlib.suppress(OSError, ValueError):  # the other descriptor is closed
                signal.set_wakeup_fd(previous)
        return previous == our_descriptor
