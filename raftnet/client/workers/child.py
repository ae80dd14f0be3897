"""The worker process of a pool of commit 5a991f6, which starts `main` by name.

Such a pool may still be running when a newer version is installed, and must be able to replace a
process that has died.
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

    reason: str | None          # why it failed; None on success
    trace: str = ""
    settled: bool = False       # the function has acknowledged the message, or given it back


def main(pipe: Connection, packed: str | bytes, servers: list[str],
         timeout_s: float | None) -> None:
    """Send one Result for loading the function, then one for each message."""
    isolation.isolate(isolation.leave_parent())
    function = unpack(packed)
    pipe.send(Result(None))
    with Client(servers, timeout_s) as client, contextlib.suppress(EOFError, OSError):
        while True:
            message, reason, trace = pipe.recv(), None, ""
            message.client = client
            try:
                if inspect.iscoroutine(found := function(message)):
                    asyncio.run(found)
            except BaseException as error:  # noqa: BLE001  # sys.exit() must not end the process
                reason, trace = reason_of(error), traceback.format_exc()
            isolation.flush_output()
            pipe.send(Result(reason, trace, message.settled))
