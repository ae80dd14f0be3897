"""The pool's side of `--preload`: its handles on the template, and on the workers that it forks.

worker/template.py describes the template. A forked worker has its own session, channel and stdin,
like any other worker. So it dies with the pool, but not with the template.
"""

import asyncio
import contextlib
import os
import signal
import socket
import sys
from collections.abc import Callable, Iterator
from typing import IO, Any

from raftnet.errors import MalformedError
from raftnet.workers.attempts import CRASH
from raftnet.workers.channel import EXIT_STATUS, Forked, Startup
from raftnet.workers.pool import spawning
from raftnet.workers.pool.process import WorkerDiedError, WorkerKilledError, WorkerProcess

_UNKNOWN_STATUS = 255  # of a worker that has outlived its template, as in multiprocessing


def check_can_fork() -> None:
    """Raise MalformedError if forking is missing or unsafe here."""
    if not hasattr(os, "fork"):
        problem = "which this system lacks"
    elif sys.platform == "darwin":
        problem = "which can crash the system libraries of macOS"
    elif getattr(sys, "frozen", False):
        problem = "which raftnet cannot use in a frozen executable"
    else:
        return
    raise MalformedError(f"--preload needs fork(), {problem}: run the pool without that option")


class _Fork:
    """A child of the template, with the pool's ends of its pipes. This class imitates Popen."""

    stdin = None  # it has sys.path already, so `supervise` must write nothing

    def __init__(self, pid: int, stdin_pipe: IO[bytes], status_pipe: IO[bytes]) -> None:
        self.pid = pid
        self.returncode: int | None = None
        self._stdin_pipe = stdin_pipe
        self._status_pipe = status_pipe

    def kill(self) -> None:
        if self.returncode is None:
            os.kill(self.pid, signal.SIGKILL)

    def wait(self) -> None:
        with self._stdin_pipe, self._status_pipe:
            status = self._status_pipe.read(EXIT_STATUS.size)
        if status:
            (self.returncode,) = EXIT_STATUS.unpack(status)
        else:
            self.returncode = _UNKNOWN_STATUS


class TemplateProcess(WorkerProcess):
    """The template. `on_report` gets its log records and its imports. It is killed if it takes
    longer than `limit_s` to fork a worker, or to report a worker's exit."""

    def __init__(
        self,
        startup: Startup,
        on_report: Callable[[WorkerProcess, Any], None],
        limit_s: float | None,
    ) -> None:
        super().__init__(startup, jobs_max=0, on_report=self._take_report)
        self._on_other_report = on_report
        self._limit_s = limit_s
        self._has_hung = False
        self._forking = asyncio.Lock()
        self._answers = asyncio.Queue[Forked | None]()  # None when the socket has closed

    @property
    def has_ended(self) -> bool:
        return self._closed.is_set()

    async def _create(self, worker_socket: socket.socket) -> spawning.Spawned:
        return spawning.spawn(worker_socket, spawning.TEMPLATE)

    async def wait(self) -> WorkerDiedError:
        died = await super().wait()
        if self._has_hung:
            return WorkerKilledError(CRASH + self._describe_hang())
        return died

    @contextlib.contextmanager
    def expecting_answer(self) -> Iterator[None]:
        """Kill the template if the block exceeds the limit. That ends any wait for the template."""
        if self._limit_s is None:
            yield
            return
        timer = self._loop.call_later(self._limit_s, self._kill_as_hung)
        try:
            yield
        finally:
            timer.cancel()

    def _kill_as_hung(self) -> None:
        self._has_hung = True
        self.kill()

    def _describe_hang(self) -> str:
        return f"did not answer within {self._limit_s:g} s (the start limit), and was killed"

    async def fork(self, worker_socket: socket.socket) -> spawning.Spawned:
        """Return a new worker with this socket. Raises OSError or WorkerKilledError."""
        async with self._forking:
            with contextlib.ExitStack() as theirs, contextlib.ExitStack() as on_error:
                stdin_reader, stdin_writer = _pipe(closes_reader=theirs, closes_writer=on_error)
                status_reader, status_writer = _pipe(closes_reader=on_error, closes_writer=theirs)
                pid = await self._request_fork(
                    [worker_socket.fileno(), stdin_reader.fileno(), status_writer.fileno()]
                )
                on_error.pop_all()
        return _Fork(pid, stdin_writer, status_reader)

    async def _request_fork(self, descriptors: list[int]) -> int:
        answer = None
        if not self.has_ended:
            with contextlib.suppress(ConnectionError):
                socket.send_fds(self._socket, [b"."], descriptors)
            with self.expecting_answer():
                answer = await self._answers.get()
        if answer is None and self._has_hung:
            raise WorkerKilledError(f"the preloaded process {self._describe_hang()}")
        if answer is None:
            raise WorkerKilledError("the preloaded process has ended")
        if not answer.pid:
            raise OSError(answer.errno, os.strerror(answer.errno))
        return answer.pid

    def _take_report(self, process: WorkerProcess, report: Any) -> None:
        if isinstance(report, Forked):
            self._answers.put_nowait(report)
        else:
            self._on_other_report(process, report)

    def connection_lost(self, error: Exception | None) -> None:
        super().connection_lost(error)
        self._answers.put_nowait(None)


class ForkedProcess(WorkerProcess):
    """A worker that `template` forks."""

    def __init__(
        self,
        template: TemplateProcess,
        startup: Startup,
        jobs_max: float,
        on_report: Callable[[WorkerProcess, Any], None],
    ) -> None:
        super().__init__(startup, jobs_max, on_report)
        self._template = template

    @property
    def is_orphaned(self) -> bool:
        return self._template.has_ended

    async def _create(self, worker_socket: socket.socket) -> spawning.Spawned:
        return await self._template.fork(worker_socket)

    async def _kill_and_wait(self) -> None:
        with self._template.expecting_answer():  # only the template can report the exit status
            await super()._kill_and_wait()


def _pipe(
    closes_reader: contextlib.ExitStack, closes_writer: contextlib.ExitStack
) -> tuple[IO[bytes], IO[bytes]]:
    """Return the two ends of a new pipe, and add each to its stack."""
    reader, writer = os.pipe()
    return (
        closes_reader.enter_context(os.fdopen(reader, "rb", buffering=0)),
        closes_writer.enter_context(os.fdopen(writer, "wb", buffering=0)),
    )
