"""What runs in a worker process: the function, for one message after the other.

Rules: the process has a session of its own, so that Ctrl-C at a terminal and `kill` of a group
leave it to the pool to end it in order. When the pool's process dies, nobody extends leases any
more: this one ends at once, with all that the function has started.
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
    """What became of a message, or of the function before the first one."""

    reason: str | None          # why it failed; None: all is well
    trace: str = ""             # of the exception
    settled: bool = False       # the function has acknowledged the message, or given it back


def main(pipe: "connection.Connection", packed: str | bytes, endpoint: Endpoint,
         timeout_s: float | None) -> None:
    """To the end of the process. First it sends a Result for the function itself, then one for each
    message that comes."""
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
    except BaseException as error:  # noqa: BLE001  # sys.exit() of a function ends no process
        trace = error.__traceback__ and error.__traceback__.tb_next     # without this function
        text = "".join(traceback.format_exception(type(error), error, trace))
        return Result(reason_of(error), text, message.settled)
    finally:
        _flush()
    return Result(None, "", message.settled)


def _write_whole_lines() -> None:
    """All processes of the pool share stdout and stderr. Unbuffered, `print` writes word by word;
    with a full buffer, up to the middle of a line."""
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper) and not stream.closed:
            stream.reconfigure(line_buffering=True, write_through=False)


def _flush() -> None:
    """What the function printed is there when its message is done."""
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(OSError, ValueError, AttributeError):      # full, closed, none
            stream.flush()


def _leave_terminal() -> None:
    if hasattr(os, "setsid"):
        os.setsid()
    for number in SIGNALS:
        signal.signal(number, _do_nothing)       # not ignored: what the function starts would, too
    if hasattr(signal, "pthread_sigmask"):
        signal.pthread_sigmask(signal.SIG_UNBLOCK, SIGNALS)


def _do_nothing(*_: object) -> None:
    """The pool has the same signal, and says when to end."""


def _end_with_parent() -> None:
    parent = multiprocessing.parent_process()
    assert parent is not None, "started by a pool"
    connection.wait([parent.sentinel])
    if hasattr(os, "killpg"):
        os.killpg(0, signal.SIGKILL)
    os._exit(1)
