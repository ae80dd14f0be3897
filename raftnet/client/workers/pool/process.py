"""WorkerProcess: the pool's handle on one worker process, which also enforces the time limit.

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
from dataclasses import dataclass
from typing import Any

from raftnet.client.core.endpoint import Endpoint
from raftnet.client.values.endings import ACK, Ending
from raftnet.client.values.receipts import LeasedMessage
from raftnet.client.values.results import JobResult
from raftnet.client.workers import channel
from raftnet.client.workers.channel import TIME_LIMIT, Startup
from raftnet.client.workers.pool import spawning
from raftnet.errors import MalformedError, RaftnetError
from raftnet.wire.queueresults import Outcome

CANCEL_S = 1.0              # how long a cancelled async job gets to clean up
_PROBE_S = 2.0              # how long a process gets to say which job blocks its event loop
_EXIT_S = 3.0               # how long a process without jobs gets to exit by itself
_READ_BYTES = 1 << 14
_BYSTANDER = Ending("release", 0.0, "its process was killed because of another job's time limit")


class WorkerDiedError(RaftnetError):
    """The process has ended; the text says how."""


class WorkerKilledError(WorkerDiedError):
    """The process was killed by a signal, which may not be the function's fault."""


@dataclass(slots=True, eq=False)
class Job:
    """A message that was sent to a process."""

    message: LeasedMessage
    started: float | None = None        # the loop's time; None if the function was never called
    duration_s: float = 0.0
    ending: Ending | None = None
    outcome: Outcome | None = None      # once its message is settled
    trace: str = ""
    result: JobResult | None = None     # to be sent with the ack
    is_requested: bool = False          # the function chose its ending, and did not fail
    has_exited: bool = False            # it called sys.exit(0)
    task: str = ""                      # the name of an app's task
    is_waiting: bool = False            # the task has released its message, to continue later
    limit_s: float | None = None
    timer: asyncio.TimerHandle | None = None


class WorkerProcess(asyncio.BufferedProtocol):
    """One worker process, which takes at most `jobs_max` jobs. `on_done` is called with each job
    that has ended, and also with each job that the process never started. `on_logged` is
    PoolLog.forward. `on_report` gets the reports that are about the whole pool."""

    def __init__(self, startup: Startup, jobs_max: float, on_done: Callable[[Job], None],
                 on_logged: Callable[[channel.Logged, Job | None], float] = lambda *_: 0.0,
                 on_report: Callable[["WorkerProcess", Any], None] = lambda *_: None) -> None:
        self.jobs: dict[int, Job] = {}      # by delivery number
        self.jobs_taken = 0
        self.pid = 0
        self.is_described = False           # its imports and setup have ended
        self._startup = startup
        self._jobs_max = jobs_max
        self._on_done = on_done
        self._on_logged = on_logged
        self._on_report = on_report
        self._loop = asyncio.get_running_loop()
        self._socket: socket.socket
        self._popen: spawning.Spawned | None = None
        self._transport: Any = None
        self._buffer = memoryview(bytearray(_READ_BYTES))
        self._received = bytearray()
        self._loaded: asyncio.Future[channel.Loaded | None] = self._loop.create_future()
        self._closed = asyncio.Event()
        self._exited = asyncio.Event()
        self._is_ready = self._is_retired = self._is_probed = False
        self._killed_for: Ending | None = None

    @property
    def is_ready(self) -> bool:
        """Whether the process has loaded the function."""
        return self._is_ready

    @property
    def jobs_left(self) -> float:
        """How many more jobs the process takes before it ends; 0 while it is starting."""
        return self._jobs_max - self.jobs_taken if self._is_ready and not self._is_retired else 0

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
        self._transport.write(channel.encode(self._startup))
        if not (await asyncio.wait([self._loaded], timeout=limit_s))[0] and not self.is_described:
            self._kill_group()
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
        self._is_ready = True

    def connect(self, endpoint: Endpoint) -> None:
        """Answer the report Described."""
        self._transport.write(channel.encode(endpoint))

    async def wait(self) -> WorkerDiedError:
        """Wait until the process has ended, report its remaining jobs, and return how it ended."""
        assert self._popen is not None, "it was started"
        await self._closed.wait()
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._exited.wait(), _EXIT_S)
        self._kill_group()
        await self._exited.wait()
        died = _describe_exit(self._popen.returncode or 0)
        for job in list(self.jobs.values()):
            self._end(job, self._killed_for or Ending("nack", None, str(died)))
        return died

    def retire(self) -> None:
        """Take no more jobs, and let the process exit after its last one."""
        self._is_retired = True
        if not self._is_ready:
            self._kill_group()
        elif not self.jobs and not self._closed.is_set():
            with contextlib.suppress(OSError):
                self._transport.write_eof()
            self._loop.call_later(_EXIT_S, self._kill_group)

    def kill(self, ending: Ending) -> None:
        """Kill the process and its descendants. Its running jobs get this ending."""
        self._is_retired = True
        self._killed_for = self._killed_for or ending
        self._kill_group()

    def _kill_group(self) -> None:
        if self._popen is not None and self._popen.returncode is None:
            spawning.kill_group(self._popen)

    def _reap(self, popen: spawning.Spawned) -> None:
        spawning.supervise(popen)
        with contextlib.suppress(RuntimeError):     # the pool has ended
            self._loop.call_soon_threadsafe(self._on_exit)

    def _on_exit(self) -> None:
        self._is_retired = True
        self._exited.set()
        if self._transport is not None:
            self._transport.resume_reading()
        # Its last reports can still be read. A descendant outside the group may hold the socket.
        self._loop.call_later(_EXIT_S, lambda: self._transport and self._transport.abort())

    # --- the socket

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport

    def connection_lost(self, _: Exception | None) -> None:
        self._is_retired = True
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
        pause_s = 0.0
        for report in channel.decode(self._received):
            match report:
                case (kind, delivery, *task) if type(report) is tuple:
                    if (job := self.jobs.get(delivery)) is None:
                        pass
                    elif kind in (channel.SUCCEEDED, channel.EXITED):
                        job.has_exited = kind == channel.EXITED
                        self._note_finished(job, ACK, "", None)
                    else:
                        job.started = self._loop.time()
                        if task:
                            job.task, job.limit_s = task
                        self._set_timer(job, CANCEL_S if kind == channel.STARTED_ASYNC else 0.0)
                case channel.Logged(delivery):
                    if self._startup.concurrency == 1:      # also from the threads of a job
                        delivery = next((key for key, job in self.jobs.items() if job.started), 0)
                    pause_s = self._on_logged(report, self.jobs.get(delivery))
                case channel.Loaded():
                    self._loaded.set_result(report)
                case channel.Described() | channel.Deployed() | channel.Imported():
                    self.is_described |= isinstance(report, channel.Described)
                    self._on_report(self, report)
                case channel.Blocker(delivery):
                    self._kill_overdue(self.jobs.get(delivery))
                case _ if (job := self.jobs.get(report.delivery)) is not None:
                    self._note(job, report)
        if pause_s > 0 and not (self._closed.is_set() or self._exited.is_set()):
            self._transport.pause_reading()
            self._loop.call_later(pause_s, self._transport.resume_reading)

    # --- jobs

    def send(self, message: LeasedMessage) -> None:
        """Start a job."""
        job = self.jobs[message.delivery] = Job(message, limit_s=self._startup.time_limit_s)
        self.jobs_taken += 1
        self._transport.write(channel.encode(channel.fields_of(message)))
        self._is_retired |= self._transport.is_closing()        # the process has died
        self._set_timer(job, CANCEL_S)

    def _note(self, job: Job, report: object) -> None:
        match report:
            case channel.Settled(_, ending, outcome):
                job.ending, job.outcome = ending, outcome
                job.is_waiting = bool(job.task) and ending.verb == "release"
                job.message.note_end()
            case channel.Finished(_, ending, trace, result):
                self._note_finished(job, ending, trace, result)

    def _note_finished(self, job: Job, ending: Ending, trace: str,
                       result: JobResult | None) -> None:
        job.trace = trace
        job.is_requested = not trace and ending != TIME_LIMIT and ending.verb != "release"
        if not self.jobs_left:
            self._loop.call_soon(self.retire)
        if job.outcome is None:
            job.ending = None       # it has finished before the process was killed
            job.result = result
        self._end(job, ending)

    def _end(self, job: Job, ending: Ending) -> None:
        del self.jobs[job.message.delivery]
        if job.timer is not None:
            job.timer.cancel()
        job.ending = job.ending or ending
        job.duration_s = 0.0 if job.started is None else self._loop.time() - job.started
        self._on_done(job)

    # --- the time limit

    def _set_timer(self, job: Job, extra_s: float) -> None:
        if job.limit_s is not None:
            if job.timer is not None:
                job.timer.cancel()
            job.timer = self._loop.call_later(job.limit_s + extra_s, self._on_overdue)

    def _on_overdue(self) -> None:
        """Kill the process. If it has several jobs, first ask whether one blocks the others."""
        self._is_retired = True
        if len(self.jobs) == 1:
            self.kill(TIME_LIMIT)
        elif not self._is_probed and not self._closed.is_set():
            self._is_probed = True
            self._transport.write(channel.encode(channel.PROBE))
            self._loop.call_later(_PROBE_S, self.kill, TIME_LIMIT)      # then all are blamed

    def _kill_overdue(self, blocker: Job | None) -> None:
        """Kill the process. Only the blocker, or else the overdue jobs, use up an attempt."""
        for job in self.jobs.values():
            if job is blocker or (blocker is None and job.started is not None and job.limit_s
                                  and job.started + job.limit_s <= self._loop.time()):
                job.ending = job.ending or TIME_LIMIT
        self.kill(_BYSTANDER)


def _describe_exit(status: int) -> WorkerDiedError:
    if status >= 0:
        return WorkerDiedError(f"the worker process exited with status {status}")
    name = f"signal {-status}"
    with contextlib.suppress(ValueError):
        name = signal.Signals(-status).name
    return WorkerKilledError(f"the worker process was killed by {name}")
