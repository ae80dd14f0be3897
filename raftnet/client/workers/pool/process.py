"""WorkerProcess: the pool's handle on one worker process.

Rules: the process leads its own session, so Ctrl-C reaches only the pool. However it ends, its
whole process group is killed before its jobs are reported, so that no helper of a job runs beside
that job's retry.
"""

import asyncio
import contextlib
import signal
import socket
import threading
from collections.abc import Callable
from typing import Any

from raftnet.client.workers import channel
from raftnet.client.workers.attempts import CRASH
from raftnet.client.workers.channel import Startup
from raftnet.client.workers.core.actions import Order
from raftnet.client.workers.core.jobs import Worker
from raftnet.client.workers.pool import spawning
from raftnet.errors import MalformedError, RaftnetError

_EXIT_S = 3.0               # how long a process without jobs gets to exit by itself
_READ_BYTES = 1 << 14


class WorkerDiedError(RaftnetError):
    """The process has ended; the text says how."""


class WorkerKilledError(WorkerDiedError):
    """The process was killed by a signal, which may not be the function's fault."""


class WorkerProcess(asyncio.BufferedProtocol):
    """One worker process, which takes at most `jobs_max` jobs. `worker` is the core's record."""

    def __init__(self, startup: Startup, jobs_max: float,
                 on_report: Callable[["WorkerProcess", Any], None]) -> None:
        self.worker = Worker(jobs_max)
        self.pid = 0
        self.is_described = False           # its imports and setup have ended
        self._startup = startup
        self._on_report = on_report
        self._loop = asyncio.get_running_loop()
        self._socket: socket.socket
        self._popen: spawning.Spawned | None = None
        self._transport: Any = None
        self._resuming: asyncio.TimerHandle | None = None
        self._buffer = memoryview(bytearray(_READ_BYTES))
        self._received = bytearray()
        self._loaded: asyncio.Future[channel.Loaded | None] = self._loop.create_future()
        self._closed = asyncio.Event()
        self._exited = asyncio.Event()

    # --- its life

    async def start(self, limit_s: float | None = None) -> None:
        """Start the process, and wait until it has loaded the function. Raises MalformedError if
        it cannot, and WorkerDiedError. After `limit_s`, it is killed."""
        try:
            ours, theirs = socket.socketpair()
            with theirs, contextlib.ExitStack() as on_error:
                on_error.enter_context(ours)
                self._popen = spawning.spawn(theirs)
                on_error.pop_all()
        except OSError as error:
            raise WorkerDiedError(f"cannot start a worker process ({error.strerror}): use fewer "
                                  "processes, or raise the system's limit") from error
        self.pid, self._socket = self._popen.pid, ours
        threading.Thread(target=self._reap, args=(self._popen,), name="raftnet reaper",
                         daemon=True).start()
        await self._loop.create_connection(lambda: self, sock=ours)
        self.send(self._startup)
        if not (await asyncio.wait([self._loaded], timeout=limit_s))[0] and not self.is_described:
            self.kill()
            await self.wait()
            raise WorkerKilledError(f"the worker process was not ready after {limit_s:g} s (the "
                                    "start limit), and was killed")
        loaded = await asyncio.shield(self._loaded)
        if loaded is None:
            died = await self.wait()
            raise type(died)(f"{died} during startup (see stderr for the cause)")
        if loaded.error:
            await self.wait()
            raise MalformedError(loaded.error)

    async def wait(self) -> WorkerDiedError:
        """Wait until the process has ended and its reports are read, and return how it ended."""
        assert self._popen is not None, "it was started"
        await self._closed.wait()
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._exited.wait(), _EXIT_S)
        self.kill()
        await self._exited.wait()
        return _describe_exit(self._popen.returncode or 0)

    def obey(self, order: Order) -> None:
        verb, _, job, cause = order
        if job is not None:
            self.send(channel.fields_of(job.message) if cause is None
                      else channel.Stop(job.message.delivery, cause))
        elif verb == "probe":
            self.send(channel.PROBE)
        elif verb == "kill":
            self.kill()
        elif not self._closed.is_set():
            with contextlib.suppress(OSError):
                self._transport.write_eof()
            self._loop.call_later(_EXIT_S, self.kill)

    def kill(self) -> None:
        """Kill the process and its descendants."""
        if self._popen is not None and self._popen.returncode is None:
            spawning.kill_group(self._popen)

    def _reap(self, popen: spawning.Spawned) -> None:
        spawning.supervise(popen)
        with contextlib.suppress(RuntimeError):     # the pool has ended
            self._loop.call_soon_threadsafe(self._on_exit)

    def _on_exit(self) -> None:
        self.worker.jobs_left = 0
        self._exited.set()
        if self._transport is not None:
            self._transport.resume_reading()
        # Its last reports can still be read. A descendant outside the group may hold the socket.
        self._loop.call_later(_EXIT_S, lambda: self._transport and self._transport.abort())

    # --- the socket

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport

    def connection_lost(self, _: Exception | None) -> None:
        self.worker.jobs_left = 0
        self._closed.set()
        with contextlib.suppress(OSError):      # after a failed write, asyncio reads no more
            while count := self._socket.recv_into(self._buffer):
                self.buffer_updated(count)
        if not self._loaded.done():
            self._loaded.set_result(None)

    def get_buffer(self, _: int) -> memoryview:
        return self._buffer     # else asyncio allocates 256 KiB for each read: three system calls

    def buffer_updated(self, count: int) -> None:
        self._received += self._buffer[:count]
        for report in channel.decode(self._received):
            if type(report) is channel.Loaded:
                self._loaded.set_result(report)
            else:
                self._on_report(self, report)

    def send(self, value: object) -> None:
        if not self._transport.is_closing():
            self._transport.write(channel.encode(value))
        if self._transport.is_closing():        # the process has died
            self.worker.jobs_left = 0

    def pause(self, seconds: float) -> None:
        """Read no reports for so long. This replaces an earlier pause."""
        if seconds > 0 and not (self._closed.is_set() or self._exited.is_set()):
            self._transport.pause_reading()
            if self._resuming is not None:
                self._resuming.cancel()
            self._resuming = self._loop.call_later(seconds, self._transport.resume_reading)


def _describe_exit(status: int) -> WorkerDiedError:
    if status >= 0:
        return WorkerDiedError(f"{CRASH}exited with status {status}")
    name = f"signal {-status}"
    with contextlib.suppress(ValueError):
        name = signal.Signals(-status).name
    return WorkerKilledError(f"{CRASH}was killed by {name}")
