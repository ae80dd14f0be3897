"""Tells network errors, after which the client tries another node, from the program's own errors.

An error is judged by its type and errno, because gevent and tracing libraries replace the socket
module with Python code of their own.
"""

import signal

from raftnet.errors import os_error_text

NO_ANSWER = "timed out"  # also the text of a socket's TimeoutError


def is_foreign(error: BaseException) -> bool:
    """Return whether the program raised the error, as job queues do to limit a job's time."""
    if not error.args or _is_from_signal_handler(error):
        return True
    return isinstance(error, TimeoutError) and error.errno is None and error.args != (NO_ANSWER,)


def _is_from_signal_handler(error: BaseException) -> bool:
    """A handler may raise anything, also an OSError with a network's errno."""
    handlers = map(signal.getsignal, signal.valid_signals())
    codes = {_code_of(handler) for handler in handlers if callable(handler)}
    place = error.__traceback__
    while place is not None and place.tb_frame.f_code not in codes:
        place = place.tb_next
    return place is not None


def _code_of(handler: object) -> object:
    """Return the code of a function, a method, a functools.partial or a callable object."""
    handler = getattr(handler, "func", handler)
    return getattr(handler, "__code__", None) or getattr(type(handler).__call__, "__code__", None)


def describe_os_error(error: Exception) -> str:
    """Return why a connection failed, in a few words."""
    if isinstance(error, TimeoutError):
        return NO_ANSWER
    if isinstance(error, OSError) and error.errno:
        return os_error_text(error).lower()
    return str(error) or type(error).__name__
