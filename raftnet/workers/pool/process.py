"""WorkerProcess: the pool's handle on one worker process.

The process leads its own session, so Ctrl-C reaches only the pool. However the process ends, its
whole process group is killed before its jobs are reported, so that no subprocess of a job runs
beside that job's retry.
"""

import asyncio
import contextlib
import signal
import socket
import threading
from collections.abc import Callable
from typing import Any

from raftnet.errors import MalformedError, RaftnetError
from raftnet.workers import channel
from raftnet.workers.attempts import CRASH
from raftnet.workers.channel import Startup
from raftnet.workers.core.actions import Order
from raftnet.workers.core.jobs import Worker
from raftnet.workers.pool import spawning

_EXIT_S = 3.0  # how long a process without jobs gets to exit by itself
_READ_BYTES = 1 << 14


class WorkerDiedError(RaftnetError):
    """The process has ended; the text says how."""


class WorkerKilledError(WorkerDiedError):
    """The process was killed by a signal, which may not be the function's fault."""


class WorkerProcess(asyncio.BufferedProtocol):
    """One worker process, which takes at most `jobs_max` jobs, and the asyncio protocol of its
    socket. `on_report` is called with each of its reports except Loaded."""

    def __init__(
        self, startup: Startup, jobs_max: float, on_report: Callable[[WorkerProcess, Any], None]
    ) -> None:
        self.worker = Worker(jobs_max)  # the core's record of this process
        self.pid = 0
        # Whether it has sent Described, which the first process does after its imports and setup.
        self.is_described = False
        # Set when the process has been sent its last job, or has closed its socket.
        self.leaving = asyncio.Event()
        self._startup = startup
        self._on_report = on_report
        self._loop = asyncio.get_running_loop()
        self._socket: socket.socket
        self._popen: spawning.Spawned | None = None
        self._is_killed = False
        self._transport: Any = None
        self._resuming: asyncio.TimerHandle | None = None  # ends a pause
        self._buffer = memoryview(bytearray(_READ_BYTES))  # for each read of the socket
        self._received = bytearray()  # the bytes that are not decoded yet
        # The report that the process is ready, or None if its socket closes first.
        self._loaded: asyncio.Future[channel.Loaded | None] = self._loop.create_future()
        self._closed = asyncio.Event()  # the socket is closed
        self._exited = asyncio.Event()  # the process has ended, and its group was killed

    # --- the process

    @property
    def is_orphaned(self) -> bool:
        """Whether the process was forked by a template that has ended (forking.py)."""
        return False

    async def start(self, limit_s: float | None = None) -> None:
        """Start the process, and wait until it has loaded the function.

        Raises MalformedError if it cannot load the function, and WorkerDiedError if it ends. If it
        is still in its imports or setup after `limit_s`, it is killed."""
        await self._spawn()
        if self._is_killed:  # while it was being forked
            self.kill()
        await self._loop.create_connection(lambda: self, sock=self._socket)
        self.send(self._startup)
        done, _ = await asyncio.wait([self._loaded], timeout=limit_s)
        if not done and not self.is_described:
            self.kill()
            await self.wait()
            raise WorkerKilledError(
                f"the worker process was not ready after {limit_s:g} s (the "
                "start limit), and was killed"
            )
        loaded = await asyncio.shield(self._loaded)
        if loaded is None:
            died = await self.wait()
            raise type(died)(f"{died} during startup (see stderr for the cause)")
        if loaded.error:
            await self.wait()
            raise MalformedError(loaded.error)

    async def _spawn(self) -> None:
        """Create the socket and the process, and start the thread that waits for its end."""
        try:
            pool_socket, worker_socket = socket.socketpair()
            with worker_socket, contextlib.ExitStack() as on_error:
                on_error.enter_context(pool_socket)
                self._popen = await self._create(worker_socket)
                on_error.pop_all()
        except OSError as error:
            raise WorkerDiedError(
                f"cannot start a worker process ({error.strerror}): use fewer "
                "processes, or raise the system's limit"
            ) from error
        self.pid = self._popen.pid
        self._socket = pool_socket
        threading.Thread(
            target=self._reap, args=(self._popen,), name="raftnet reaper", daemon=True
        ).start()

    async def _create(self, worker_socket: socket.socket) -> spawning.Spawned:
        return spawning.spawn(worker_socket)

    async def wait(self) -> WorkerDiedError:
        """Wait until the process has ended and its reports are read, and return how it ended."""
        assert self._popen is not None, "it was started"
        await self._closed.wait()
        # A process that has closed its socket is killed unless it exits in time.
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._exited.wait(), _EXIT_S)
        await self._kill_and_wait()
        return _describe_exit(self._popen.returncode or 0)

    async def _kill_and_wait(self) -> None:
        self.kill()
        await self._exited.wait()

    def obey(self, order: Order) -> None:
        """Carry out an order of the core."""
        verb, _, job, cause = order
        if job is not None:
            if cause is None:  # "start"
                self.send(channel.fields_of(job.message))
                if not self.worker.jobs_left:
                    self.leaving.set()
            else:  # "stop"
                self.send(channel.Stop(job.message.delivery, cause))
        elif verb == "probe":
            self.send(channel.PROBE)
        elif verb == "kill":
            self.kill()
        else:
            self.retire()

    def retire(self) -> None:
        """End the input of the process, so that it exits. Kill it if that takes too long."""
        if not self._closed.is_set():
            with contextlib.suppress(OSError):
                self._transport.write_eof()
            self._loop.call_later(_EXIT_S, self.kill)

    def kill(self) -> None:
        """Kill the process and its descendants."""
        self._is_killed = True
        if self._popen is not None and self._popen.returncode is None:
            spawning.kill_group(self._popen)

    def _reap(self, popen: spawning.Spawned) -> None:
        """Wait for the end of the process. This runs in a separate thread."""
        spawning.supervise(popen)
        with contextlib.suppress(RuntimeError):  # the event loop is already closed
            self._loop.call_soon_threadsafe(self._on_exit)

    def _on_exit(self) -> None:
        """Note that the process has ended, and end any pause so that its last reports are read."""
        self.worker.jobs_left = 0
        self._exited.set()
        if self._transport is not None:
            self._transport.resume_reading()
        # The socket stays open briefly for the last reports. It may never close by itself, because
        # a descendant outside the process group may hold the other end.
        self._loop.call_later(_EXIT_S, self._abort_socket)

    def _abort_socket(self) -> None:
        if self._transport is not None:
            self._transport.abort()

    # --- the socket

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport

    def connection_lost(self, _: Exception | None) -> None:
        self.worker.jobs_left = 0
        self._closed.set()
        self.leaving.set()
        # After a failed write, asyncio stops reading, although reports may be left in the socket.
        with contextlib.suppress(OSError):
            while count := self._socket.recv_into(self._buffer):
                self.buffer_updated(count)
        if not self._loaded.done():
            self._loaded.set_result(None)

    def get_buffer(self, _: int) -> memoryview:
        # Reusing one buffer is an optimisation. Otherwise asyncio allocates 256 KiB for each read,
        # which costs three system calls.
        return self._buffer

    def buffer_updated(self, count: int) -> None:
        self._received += self._buffer[:count]
        for report in channel.decode(self._received):
            if type(report) is channel.Loaded:
                self._loaded.set_result(report)
            else:
                self._on_report(self, report)

    def send(self, value: object) -> None:
        """Send a value. If the process has died, the value is lost and it gets no more jobs."""
        if not self._transport.is_closing():
            self._transport.write(channel.encode(value))
        if self._transport.is_closing():  # perhaps because this write has failed
            self.worker.jobs_left = 0

    def pause(self, seconds: float) -> None:
        """Read no reports for this many seconds. This replaces an earlier pause."""
        if seconds <= 0 or self._closed.is_set() or self._exited.is_set():
            return
        self._transport.pause_reading()
        if self._resuming is not None:
            self._resuming.cancel()
        self._resuming = self._loop.call_later(seconds, self._transport.resume_reading)


def _describe_exit(status: int) -> WorkerDiedError:
    """Return the error for an exit status. A negative status is the number of a signal."""
    if status >= 0:
        return WorkerDiedError(f"{CRASH}exited with status {status}")
    name = f"signal {-status}"
    with contextlib.suppress(ValueError):
        name = signal.Signals(-status).name
    return WorkerKilledError(f"{CRASH}was killed by {name}")
