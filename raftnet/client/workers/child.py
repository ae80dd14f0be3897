"""The main loop of a worker process: calls the function for one message at a time.

Rules: the process has its own session, so that Ctrl-C and a `kill` of the group reach only the
pool, which shuts it down in order. If the pool's process dies, nobody extends the leases, so this
process exits at once, together with everything that the function started.
"""

import asyncio
import contextlib
import inspect
import io
import multiprocessing
import os
import signal
import sys
import threading
import traceback
from multiprocessing import connection
from typing import NamedTuple

from raftnet.client.client import Client
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.values.receipts import LeasedMessage, reason_of
from raftnet.client.workers.functions import Function, unpack
from raftnet.errors import MalformedError

SIGNALS = (signal.SIGINT, signal.SIGTERM)


class Result(NamedTuple):
    """The outcome of one message, or of loading the function."""

    reason: str | None          # why it failed; None on success
    trace: str = ""             # the exception's traceback
    settled: bool = False       # the function has acknowledged the message, or given it back


def main(pipe: "connection.Connection", packed: str | bytes, endpoint: Endpoint,
         timeout_s: float | None) -> None:
    """Run until the pool closes the pipe. Sends one Result for loading the function, then one for
    each message."""
    _leave_terminal()
    _write_whole_lines()
    threading.Thread(target=_end_with_parent, name="raftnet parent", daemon=True).start()
    try:
        function = unpack(packed)
    except MalformedError as error:
        pipe.send(Result(str(error)))
        return
    pipe.send(Result(None))
    with Client(endpoint, timeout_s) as client, contextlib.suppress(EOFError, OSError):
        while True:
            message = pipe.recv()
            message.client = client
            pipe.send(_call(function, message))


def _call(function: Function, message: LeasedMessage) -> Result:
    try:
        found = function(message)
        if inspect.iscoroutine(found):
            asyncio.run(found)
    except BaseException as error:  # noqa: BLE001  # sys.exit() must not end the process
        trace = error.__traceback__ and error.__traceback__.tb_next     # without this function
        text = "".join(traceback.format_exception(type(error), error, trace))
        return Result(reason_of(error), text, message.settled)
    finally:
        _flush()
    return Result(None, "", message.settled)


def _write_whole_lines() -> None:
    """Make output line-buffered, because all workers share stdout and stderr. Unbuffered, `print`
    writes word by word, and a full buffer is flushed in the middle of a line."""
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper) and not stream.closed:
            stream.reconfigure(line_buffering=True, write_through=False)


def _flush() -> None:
    """Flush the function's output before its message is settled."""
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(OSError, ValueError, AttributeError):      # full, closed, none
            stream.flush()


def _leave_terminal() -> None:
    if hasattr(os, "setsid"):
        os.setsid()
    for number in SIGNALS:
        signal.signal(number, _do_nothing)       # child processes would inherit SIG_IGN
    if hasattr(signal, "pthread_sigmask"):
        signal.pthread_sigmask(signal.SIG_UNBLOCK, SIGNALS)


def _do_nothing(*_: object) -> None:
    """Ignore a signal. The pool receives it too, and decides when to stop."""


def _end_with_parent() -> None:
    parent = multiprocessing.parent_process()
    assert parent is not None, "started by a pool"
    connection.wait([parent.sentinel])
    if hasattr(os, "killpg"):
        os.killpg(0, signal.SIGKILL)
    os._exit(1)
