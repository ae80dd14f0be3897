"""Supervisor: connects a pool, keeps its processes running, and shuts it down in order."""

import asyncio
import contextlib
import dataclasses
import math
from collections.abc import Callable, Coroutine
from difflib import get_close_matches
from typing import Any

from raftnet.client.base import ClientBase
from raftnet.client.blocking.stopping import END_S
from raftnet.client.calls.retrying import PAUSE_S_MAX, PAUSE_S_MIN
from raftnet.client.core.clocks import clock
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.values.checks import queue_name
from raftnet.client.workers import channel, forwarding
from raftnet.client.workers.attempts import Cause
from raftnet.client.workers.channel import Deployed, Described, Program, Startup
from raftnet.client.workers.core.jobs import Settings
from raftnet.client.workers.pool.cluster import Cluster
from raftnet.client.workers.pool.driver import Driver
from raftnet.client.workers.pool.log import PoolLog
from raftnet.client.workers.pool.orphans import Orphans
from raftnet.client.workers.pool.process import (
    WorkerDiedError,
    WorkerKilledError,
    WorkerProcess,
)
from raftnet.errors import ErrorCode, MalformedError, RaftnetError, RefusedError

_ABOUT_THE_POOL = {channel.Imported, channel.Usage, Described, Deployed}       # reports
_TICK_S = 1.0
_STARTS_MAX = 5             # attempts, if a new pool's process is killed each time
SLOW_START_S = 20.0         # then a process that is still starting is reported
_SLOW_AGAIN_S = 180.0
_ALIVE_S = 10.0             # an idle process that ends earlier has died at its start
FAILING_S = 300.0           # the pool ends if all processes have died at their start for so long


@dataclasses.dataclass
class Options(Settings):
    """The checked arguments of a pool. Functions are packed by functions.py. Without `queues`, it
    serves those of the app, or else the default queue."""

    function: str | bytes
    setup: str | bytes | None
    max_jobs: int | None
    start_limit_s: float | None
    client_for: Callable[[Endpoint], ClientBase] | None
    tracebacks: bool


def _unknown_queue(queue: str, known: list[str]) -> str:
    like = [each for each in known if each.endswith(f"/{queue}")] or get_close_matches(queue, known)
    advice = f"did you mean {like[0]!r}? If not," if like else "check the name, or"
    return f"the app has no queue {queue!r}: {advice} declare it with app.configure({queue!r})"


class Supervisor:
    """One run of a pool. Create it inside its event loop."""

    def __init__(self, options: Options, program: Program, cluster: Cluster, log: PoolLog,
                 sources: dict[str, object] | None) -> None:
        self._sources = sources
        self._options = options
        self._program = program
        self._log = log
        self._use(cluster, [])      # until the first process has described its app
        self._is_serving = self._is_deployed = False
        self._processes: list[WorkerProcess] = []
        self._advising: asyncio.Task[None] | None = None
        self._orphans = Orphans()
        self._tasks: set[asyncio.Task[None]] = set()
        self._started = 0           # processes of the initial set that are ready
        self._failing: dict[object, float] = {}     # by task: since when its processes die at once
        self._settle_until = 0.0    # a shutdown waits so long for replies, whatever its grace time
        self._stopping = asyncio.Event()
        self._hurried = asyncio.Event()
        self._error: BaseException | None = None        # the first that ended a task

    def _use(self, cluster: Cluster, app_queues: list[str]) -> None:
        options = self._options
        self._cluster = cluster
        self._queues = options.queues or app_queues or ["default"]
        self._driver = Driver(dataclasses.replace(options, queues=self._queues), cluster, self._log,
                              options.tracebacks, self._end)

    def stop(self, hurry: bool = False) -> None:
        """Start no more jobs. With `hurry`, do not wait for the running ones either."""
        if not self._stopping.is_set():
            self._stopping.set()
            self._driver.shut_down(self._options.grace_s)
        if hurry:
            self._hurried.set()

    def _end(self, error: BaseException | None) -> None:
        self._error = self._error or error
        self.stop()

    async def run(self) -> None:
        """Run until `stop`, or the end of a burst. Raises the error that ended the pool."""
        self._connecting = self._spawn(self._connect())
        ticking = asyncio.create_task(self._tick())
        await self._stopping.wait()
        self._connecting.cancel()
        if self._advising is not None:
            self._advising.cancel()
        await self._shut_down()
        ticking.cancel()
        if self._error is not None:
            raise self._error
        self._log.tell(f"stopped; jobs completed: {self._driver.core.completed}")

    def _spawn(self, work: Coroutine[Any, Any, None]) -> "asyncio.Task[None]":
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._on_task_done)
        return task

    def _on_task_done(self, task: "asyncio.Task[None]") -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self._end(error)

    async def _connect(self) -> None:
        for queue in self._options.queues:
            if "," in queue:
                self._log.warn(f"{queue!r} is the name of one queue: to serve several, repeat -q, "
                               "or pass a list of names in Python")
        try:
            if self._options.client_for is None:
                await self._cluster.connect(queue_name(self._queues[0]))
        except RefusedError as error:       # a token may have rights only for the app's queues
            if self._options.queues or error.code != ErrorCode.FORBIDDEN:
                raise
        self._spawn(self._keep_process(True))       # one first, so that a problem is reported once

    def _on_report(self, process: WorkerProcess, report: Any) -> None:
        if type(report) not in _ABOUT_THE_POOL:
            self._driver.on_report(process, report)
        elif isinstance(report, channel.Imported) and self._sources is not None:
            self._sources.setdefault(*report)
        elif isinstance(report, channel.Usage):
            self._driver.advisor.note(report)
        elif isinstance(report, Deployed):
            self._is_deployed = True
            if report.error:
                self._end(RaftnetError(report.error))
        elif not self._stopping.is_set():
            process.is_described = True
            self._connecting.cancel()       # for an earlier process, which was killed
            self._connecting = self._spawn(self._serve(process, report))

    async def _serve(self, process: WorkerProcess, app: Described) -> None:
        """Choose the cluster and the queues, and let the first process continue."""
        if not (self._is_serving or self._stopping.is_set()):
            client_for = self._options.client_for
            self._use(Cluster(client_for(app.endpoint), self._log) if client_for and app.endpoint
                      else self._cluster, app.queues)
            if client_for or not self._options.queues:
                await self._cluster.connect(queue_name(self._queues[0]))
            self._is_serving = True
            if app.queues or self._options.tracebacks:
                self._driver.publisher.start(has_app=bool(app.queues))
            self._advising = asyncio.create_task(self._advise())
            for queue in self._options.queues if app.queues else ():
                if queue not in app.queues:
                    self._log.warn(_unknown_queue(queue, app.queues))
        process.send(self._cluster.endpoint)

    async def _advise(self) -> None:
        self._log.warn(await self._driver.advisor.wait())

    async def _tick(self) -> None:
        while True:
            await asyncio.sleep(_TICK_S)
            self._reap_orphans()

    def _reap_orphans(self) -> None:
        self._orphans.reap([process.pid for process in self._processes])

    # --- processes

    async def _keep_process(self, is_first: bool = False) -> None:
        """Run one process after another, until the pool stops."""
        process = await self._start_initial(is_first)
        if process is None:
            return
        self._note_started()
        pause_s = PAUSE_S_MIN
        while True:
            if process is not None:
                ready_at = clock()
                died = await self._driver.serve(process)
                self._settle_until = clock() + END_S
                self._processes.remove(process)
                if process.worker.jobs_taken or clock() > ready_at + _ALIVE_S:
                    self._failing.pop(asyncio.current_task(), None)
            if self._stopping.is_set():
                return
            if process is not None and process.worker.jobs_taken:
                pause_s = PAUSE_S_MIN
            else:
                if process is not None:
                    self._note_failure(died)
                    self._log.warn(f"{died} before its first job; restarting it")
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(self._stopping.wait(), pause_s)
                pause_s = min(2 * pause_s, PAUSE_S_MAX)
            try:
                process = await self._start(is_first)
            except (WorkerDiedError, MalformedError) as error:
                self._note_failure(error)
                self._log.warn(f"cannot restart a worker process: {error}; retrying")
                process = None

    def _note_failure(self, error: Exception) -> None:
        """Note that this task's process died at its start. Raises if all have done so for long."""
        self._failing.setdefault(asyncio.current_task(), clock())
        if (len(self._failing) == self._options.processes
                and clock() >= max(self._failing.values()) + FAILING_S
                and not self._driver.core.workers):
            raise WorkerDiedError(f"no worker process has been able to start for {FAILING_S:g} s, "
                                  f"so the pool ends: {error}")

    async def _start_initial(self, is_first: bool) -> WorkerProcess | None:
        """Start a process, retrying if it is killed. Any other failure ends the pool."""
        for _ in range(_STARTS_MAX - 1):
            try:
                return await self._start(is_first)
            except WorkerKilledError as error:
                self._log.warn(f"{error}; retrying")
        return await self._start(is_first)

    def _note_started(self) -> None:
        self._started += 1
        options = self._options
        if self._started == 1:
            for _ in range(options.processes - 1):
                self._spawn(self._keep_process())
        if self._started == options.processes and not self._stopping.is_set():
            noun = "worker" if self._started == 1 else "workers"
            self._log.tell(f"started {self._started} {noun} on {', '.join(self._queues)}")

    async def _start(self, is_first: bool) -> WorkerProcess | None:
        """Return a process that is ready, or None if the pool stops first. The replacement of the
        first process deploys the app only if that is still to be done."""
        if self._stopping.is_set():
            return None
        options, cluster = self._options, self._cluster
        endpoint = cluster.endpoint if self._is_serving or not options.client_for else None
        process = WorkerProcess(
            Startup(options.function, options.setup, options.concurrency, options.time_limit_s,
                    self._program, endpoint, cluster.timeout_s, forwarding.levels(),
                    is_first and not self._is_deployed, self._sources is not None, channel.VERSION),
            options.max_jobs or math.inf, self._on_report)
        self._processes.append(process)
        watching = asyncio.create_task(self._report_slow_start(process))
        try:
            await process.start(options.start_limit_s)
        except (WorkerDiedError, MalformedError):
            self._processes.remove(process)
            if self._stopping.is_set():
                return None
            raise
        finally:
            watching.cancel()
        self._reap_orphans()        # notes its group
        return process

    async def _report_slow_start(self, process: WorkerProcess) -> None:
        began = clock()
        await asyncio.sleep(SLOW_START_S)
        while not process.is_described:
            self._log.warn(f"worker process {process.pid} is still in its imports or setup after "
                           f"{clock() - began:.0f} s; --start-limit replaces one that hangs")
            await asyncio.sleep(_SLOW_AGAIN_S)

    # --- shutting down

    async def _shut_down(self) -> None:
        core = self._driver.core
        if self._error is None and not (self._options.burst and core.leasing.is_exhausted):
            self._log.tell(f"stopping; running jobs have {self._options.grace_s:g} s to finish")
        for process in self._processes:
            if process.worker not in core.workers:      # it is still starting
                process.kill()
        self._settle_until = clock() + END_S
        finishing, hurried = map(asyncio.create_task, (self._finish(), self._hurried.wait()))
        await asyncio.wait([finishing, hurried], timeout=self._options.grace_s,
                           return_when=asyncio.FIRST_COMPLETED)
        for worker in core.workers:     # also one without jobs that is slow to exit
            core.stopping.kill(worker, Cause.SHUTDOWN)
        self._driver.turn()
        left_s = END_S if self._processes else self._settle_until - clock()
        await asyncio.wait([finishing], timeout=left_s)     # then the leases expire
        left = [finishing, hurried, *self._tasks]
        for task in left:
            task.cancel()
        await asyncio.wait(left)

    async def _finish(self) -> None:
        """Wait until all processes have ended and all messages are settled."""
        try:
            while self._tasks:
                await asyncio.wait(self._tasks)
            await self._driver.finish()
        except asyncio.CancelledError:
            self._driver.close()
            await self._cluster.close(0.0)
            raise
        self._driver.close()
        await self._cluster.close()
