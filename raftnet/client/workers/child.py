"""The worker process for a pool that was started from commit 5a991f6.

Such a pool may still be running when a newer version is installed, and must be able to replace a
process that has died. The pool starts `main` by name, and unpickles Result.
"""

import asyncio
import contextlib
import inspect
import traceback
from multiprocessing.connection import Connection
from typing import NamedTuple

from raftnet.client.client import Client
from raftnet.client.values.endings import reason_of
from raftnet.client.workers.functions import unpack
from raftnet.client.workers.worker import isolation


class Result(NamedTuple):
    """The outcome of one message, or of loading the function."""

    reason: str | None  # why it failed; None on success
    trace: str = ""
    settled: bool = False  # the function has acknowledged the message, or given it back


def main(
    pipe: Connection, packed: str | bytes, servers: list[str], timeout_s: float | None
) -> None:
    """Load the function and call it for each message from `pipe`. Send a Result after each step."""
    isolation.isolate(isolation.leave_parent())
    function = unpack(packed)
    pipe.send(Result(reason=None))
    with Client(servers, timeout_s) as client, contextlib.suppress(EOFError, OSError):
        while True:
            message = pipe.recv()
            message.client = client
            reason = None
            trace = ""
            try:
                value = function(message)
                if inspect.iscoroutine(value):
                    asyncio.run(value)
            except BaseException as error:  # noqa: BLE001  # sys.exit() must not end the process
                reason = reason_of(error)
                trace = traceback.format_exc()
            isolation.flush_output()
            pipe.send(Result(reason, trace, message.settled))
