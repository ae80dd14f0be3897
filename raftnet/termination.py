"""The signals that end a command, and removing its unfinished files before they do."""

import contextlib
import signal
import threading
from collections.abc import Iterator
from types import FrameType

# Windows has no SIGHUP.
_SIGNALS = [
    getattr(signal, name) for name in ("SIGINT", "SIGTERM", "SIGHUP") if hasattr(signal, name)
]


def stop_signals() -> list[signal.Signals]:
    """Return the signals on which a long-running command stops: SIGINT, SIGTERM, and SIGHUP unless
    it is ignored, as under nohup."""
    numbers = [signal.SIGINT, signal.SIGTERM]
    if hasattr(signal, "SIGHUP") and signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:
        numbers.append(signal.SIGHUP)
    return numbers


@contextlib.contextmanager
def cleanup_before_termination() -> Iterator[None]:
    """Turn SIGINT, SIGTERM and SIGHUP into an exception in the block, so that its cleanup runs.

    The signal is then raised again, so a shell or systemd sees the usual exit status. A signal
    that is ignored, as under nohup, stays ignored. Outside the main thread, this does nothing.
    """
    received: list[int] = []

    def interrupt(number: int, frame: FrameType | None) -> None:
        if not received:  # `timeout` sends its signal twice, which must not stop the cleanup
            received.append(number)
            # Usually the signal ends the process when it is raised again, below. Process 1 of a
            # container survives that, and exits with this status, as a shell would report it.
            raise SystemExit(128 + number)

    previous_handlers = {}
    if threading.current_thread() is threading.main_thread():
        for number in _SIGNALS:
            handler = signal.getsignal(number)  # None if it was not installed from Python
            if handler not in (signal.SIG_IGN, None):
                previous_handlers[number] = handler
    try:
        for number in previous_handlers:
            signal.signal(number, interrupt)
        yield
    finally:
        for number, handler in previous_handlers.items():
            signal.signal(number, handler)
        if received:
            signal.raise_signal(received[0])
