"""Tells network errors, after which the client tries another node, from the program's own errors.

An error is judged by its type and errno, because gevent and tracing libraries replace the socket
module with Python code of their own.
"""

import signal

from raftnet.errors import os_error_text

NO_ANSWER = "timed out"  # also the text of a socket's TimeoutError


def is_foreign(error: BaseException) -> bool:
    """Return whether the error is foreign to raftnet's I/O: the user's program has raised it, and
    not the network. For example, job queues raise a TimeoutError from a signal handler to limit a
    job's time."""
    has_no_errno_or_text = not error.args  # a socket's error always has one of them
    if has_no_errno_or_text or _is_from_signal_handler(error):
        return True
    if not isinstance(error, TimeoutError):
        return False
    # A socket's timeout has an errno, or the text "timed out" (NO_ANSWER).
    is_from_socket = error.errno is not None or error.args == (NO_ANSWER,)
    return not is_from_socket


def _is_from_signal_handler(error: BaseException) -> bool:
    """Return whether the error's traceback passes through an installed signal handler.

    The error's type cannot show this: a handler may raise anything, also an OSError with a
    network's errno.
    """
    handlers = map(signal.getsignal, signal.valid_signals())
    handler_codes = {_code_of(handler) for handler in handlers if callable(handler)}
    traceback = error.__traceback__
    while traceback is not None and traceback.tb_frame.f_code not in handler_codes:
        traceback = traceback.tb_next
    return traceback is not None


def _code_of(handler: object) -> object:
    """Return the code object that runs when `handler` is called, or None if it is not written in
    Python. It may be a function, a method, a functools.partial or a callable object."""
    handler = getattr(handler, "func", handler)  # unwrap a partial
    return getattr(handler, "__code__", None) or getattr(type(handler).__call__, "__code__", None)


def describe_os_error(error: Exception) -> str:
    """Return why a connection failed, in a few words."""
    if isinstance(error, TimeoutError):
        return NO_ANSWER
    if isinstance(error, OSError) and error.errno:
        return os_error_text(error).lower()
    return str(error) or type(error).__name__
