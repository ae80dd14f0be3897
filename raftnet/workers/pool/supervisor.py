"""Supervisor: connects a pool, keeps its processes running, and shuts it down in order.

A pool starts one worker process first, so that a problem with the function is reported only once.
That process describes its app, which may choose the pool's queues and cluster, and deploys the app.
The other processes start when the first one is ready.

Each of the pool's processes has a keeper: an asyncio task that replaces the process when it ends.

With `--preload`, the workers are forked from the *template* (forking.py): a process that loads the
user's code once, and runs no job. A keeper first starts the template, unless that is running.
"""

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
from raftnet.errors import ErrorCode, MalformedError, RaftnetError, RefusedError
from raftnet.workers import channel, forwarding
from raftnet.workers.attempts import CRASH, Cause
from raftnet.workers.channel import Deployed, Described, Program, Startup
from raftnet.workers.core.jobs import Settings
from raftnet.workers.pool.cluster import Cluster
from raftnet.workers.pool.driver import Driver
from raftnet.workers.pool.forking import ForkedProcess, TemplateProcess
from raftnet.workers.pool.history import Retention
from raftnet.workers.pool.log import PoolLog
from raftnet.workers.pool.orphans import Orphans
from raftnet.workers.pool.process import WorkerDiedError, WorkerKilledError, WorkerProcess

_SUPERVISOR_REPORTS = {channel.Imported, channel.Usage, Described, Deployed}
_REAP_S = 1.0  # how often orphans are reaped
_STARTS_MAX = 5  # the attempts to start a new pool's process, if it is killed each time
SLOW_START_S = 20.0  # a process that is still starting after this time is reported
_SLOW_AGAIN_S = 180.0  # the time between further reports
_ALIVE_S = 10.0  # a process that ends earlier, without a job, has died at its start
FAILING_S = 300.0  # the pool ends if all processes have died at their start for so long


@dataclasses.dataclass
class Options(Settings):
    """The checked arguments of a pool. Functions are packed by functions.py. If `queues` is empty,
    the pool serves the queues of its app, or else the default queue."""

    function: str | bytes
    setup: str | bytes | None
    max_jobs: int | None
    start_limit_s: float | None
    client_for: Callable[[Endpoint], ClientBase] | None
    tracebacks: bool
    preload: bool
    retention: Retention | None  # of the history; None if the pool keeps none


class Supervisor:
    """One run of a pool. Create it inside its event loop.

    If `sources` is not None, it receives the version of each source file that a worker imports."""

    def __init__(
        self,
        options: Options,
        program: Program,
        cluster: Cluster,
        log: PoolLog,
        sources: dict[str, object] | None,
    ) -> None:
        self._sources = sources
        self._options = options
        self._program = program
        self._log = log
        # This driver is replaced when the first process has described its app.
        self._create_driver(cluster, app_queues=[])
        self._is_serving = False  # the cluster and the queues are final
        # Whether the app's settings and schedules are applied, or have failed permanently.
        self._is_deployed = False
        # The workers that are starting or running. A template is here only while it starts.
        self._processes: list[WorkerProcess] = []
        self._template: TemplateProcess | None = None  # the newest one that became ready
        self._template_lock = asyncio.Lock()  # held while a template starts
        # The `_watch_template` tasks: one for each template, from when it is ready until it exits.
        self._template_watches: set[asyncio.Task[None]] = set()
        self._connecting: asyncio.Task[None]  # runs `_connect`, and later `_answer_described`
        self._advising: asyncio.Task[None] | None = None  # waits for advice on options, and logs it
        self._orphans = Orphans()
        self._tasks: set[asyncio.Task[None]] = set()  # the keepers, and `_connecting`
        self._ready_count = 0  # the keepers whose first process is ready
        # By keeper: the time since which all of its processes have died at their start.
        self._failing_since: dict[object, float] = {}
        # A shutdown waits for the cluster's replies until this time, even if its grace time is
        # over. It is END_S after the shutdown's start or the last exit of a process.
        self._settle_until = 0.0
        self._stopping = asyncio.Event()
        self._hurried = asyncio.Event()  # set if the shutdown must not wait for running jobs
        self._error: BaseException | None = None  # the first error that ends the pool

    def _create_driver(self, cluster: Cluster, app_queues: list[str]) -> None:
        """Set the pool's cluster and queues, and create a driver for them."""
        options = self._options
        self._cluster = cluster
        self._queues = options.queues or app_queues or ["default"]
        settings = dataclasses.replace(options, queues=self._queues)
        self._driver = Driver(
            settings, cluster, self._log, options.tracebacks, self._end, options.retention
        )

    def stop(self, hurry: bool = False) -> None:
        """Start no more jobs. With `hurry`, do not wait for the running ones either."""
        if not self._stopping.is_set():
            self._stopping.set()
            self._driver.shut_down(self._options.grace_s)
        if hurry:
            self._hurried.set()

    def _end(self, error: BaseException | None) -> None:
        """Stop the pool. `run` raises the first error that was passed here."""
        self._error = self._error or error
        self.stop()

    async def run(self) -> None:
        """Run until `stop`, or until a pool with `--burst` has nothing left to do. Raises the error
        that ended the pool."""
        self._connecting = self._start_task(self._connect())
        reaping = asyncio.create_task(self._keep_reaping_orphans())
        await self._stopping.wait()
        self._connecting.cancel()
        if self._advising is not None:
            self._advising.cancel()
        await self._shut_down()
        await self._end_template()
        reaping.cancel()
        if self._error is not None:
            raise self._error
        self._log.tell(f"stopped; jobs completed: {self._driver.core.completed}")

    def _start_task(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Start an asyncio task that the shutdown waits for. Its exception ends the pool."""
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._on_task_done)
        return task

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if task.cancelled():
            return
        error = task.exception()
        if error is not None:
            self._end(error)

    # --- starting

    async def _connect(self) -> None:
        """Check the connection, unless an app may choose the cluster. Then start one process."""
        for queue in self._options.queues:
            if "," in queue:
                self._log.warn(
                    f"{queue!r} is the name of one queue: to serve several, repeat -q, "
                    "or pass a list of names in Python"
                )
        try:
            if self._options.client_for is None:
                await self._cluster.connect(queue_name(self._queues[0]))
        except RefusedError as error:
            # Without named queues, the check has used the default queue. A token may have rights
            # only for the app's queues, so `_begin_serving` checks again.
            if self._options.queues or error.code != ErrorCode.FORBIDDEN:
                raise
        self._start_task(self._keep_process(is_first=True))

    def _on_report(self, process: WorkerProcess, report: Any) -> None:
        """Handle a report about the whole pool, and pass any other report to the driver."""
        if type(report) not in _SUPERVISOR_REPORTS:
            self._driver.on_report(process, report)
        elif isinstance(report, channel.Imported) and self._sources is not None:
            self._sources.setdefault(report.path, report.version)
        elif isinstance(report, channel.Usage):
            self._driver.advisor.note(report)
        elif isinstance(report, Deployed):
            self._is_deployed = True
            if report.error:
                self._end(RaftnetError(report.error))
        elif not self._stopping.is_set():  # the report is Described
            process.is_described = True
            self._connecting.cancel()  # it may be running for an earlier, killed process
            self._connecting = self._start_task(self._answer_described(process, report))

    async def _answer_described(self, process: WorkerProcess, app: Described) -> None:
        """Send the first process the Endpoint that it is waiting for."""
        if not self._is_serving and not self._stopping.is_set():
            await self._begin_serving(app)
        process.send(self._cluster.endpoint)

    async def _begin_serving(self, app: Described) -> None:
        """Choose the cluster and the queues, connect, and start the figures and the advisor."""
        options = self._options
        cluster = self._cluster
        if options.client_for and app.endpoint:
            cluster = Cluster(options.client_for(app.endpoint), self._log)
        self._create_driver(cluster, app.queues)
        if options.client_for or not options.queues:  # `_connect` could not check this queue
            await self._cluster.connect(queue_name(self._queues[0]))
        self._is_serving = True

        has_app = bool(app.queues)
        if has_app or options.tracebacks:  # without an app, --no-tracebacks also disables this
            self._driver.publisher.start(has_app)
        self._advising = asyncio.create_task(self._advise())
        if has_app:
            for queue in options.queues:
                if queue not in app.queues:
                    self._log.warn(_unknown_queue_warning(queue, app.queues))

    async def _advise(self) -> None:
        self._log.warn(await self._driver.advisor.wait())

    async def _keep_reaping_orphans(self) -> None:
        while True:
            await asyncio.sleep(_REAP_S)
            self._reap_orphans()

    def _reap_orphans(self) -> None:
        self._orphans.reap([process.pid for process in self._processes])

    # --- processes

    async def _keep_process(self, is_first: bool = False) -> None:
        """Run one process after another, until the pool stops. This is a keeper.

        A process that has taken a job is replaced at once. Otherwise the keeper pauses first, and
        the pause grows each time. `is_first` marks the keeper of the pool's first process, which
        also applies the app's settings and schedules."""
        process = await self._start_initial(is_first)
        if process is None:
            return
        self._note_ready()
        pause_s = PAUSE_S_MIN
        while True:
            has_worked = False
            if process is not None:  # None after a failed restart
                forking = asyncio.create_task(self._fork_successor(process, is_first))
                has_worked = await self._serve_until_exit(process)
                process = await forking
            if process is not None:  # the successor is ready
                pause_s = PAUSE_S_MIN
                continue
            if self._stopping.is_set():
                return
            if has_worked:
                pause_s = PAUSE_S_MIN
            else:
                with contextlib.suppress(TimeoutError):  # a stop ends the pause early
                    await asyncio.wait_for(self._stopping.wait(), pause_s)
                pause_s = min(2 * pause_s, PAUSE_S_MAX)
            process = await self._restart(is_first)

    async def _serve_until_exit(self, process: WorkerProcess) -> bool:
        """Give jobs to a process until it exits, and return whether it has taken any. If it has
        not, and the pool is not stopping, its start has failed."""
        exit_error = await self._serve(process)
        if process.worker.jobs_taken:
            return True
        if not self._stopping.is_set() and not process.is_orphaned:
            self._note_failed_start(exit_error)
            self._log.warn(f"{exit_error} before its first job; restarting it")
        return False

    async def _serve(self, process: WorkerProcess) -> WorkerDiedError:
        """Give jobs to a process until it ends, and return how it has ended."""
        ready_at = clock()
        died = await self._driver.serve(process)
        self._settle_until = clock() + END_S
        self._processes.remove(process)
        if process.worker.jobs_taken or clock() > ready_at + _ALIVE_S:
            self._failing_since.pop(asyncio.current_task(), None)  # this start has succeeded
        return died

    async def _restart(self, is_first: bool) -> WorkerProcess | None:
        """Return a new process that is ready, or None if it has failed or the pool stops."""
        try:
            return await self._start(is_first)
        except (WorkerDiedError, MalformedError) as error:
            if str(error) == channel.OTHER_VERSION:  # no retry can succeed, so the pool ends
                raise
            self._note_failed_start(error)
            self._log.warn(f"cannot restart a worker process: {error}; retrying")
            return None

    def _note_failed_start(self, error: Exception) -> None:
        """Note that the current keeper's process has died at its start. Raises WorkerDiedError if
        the processes of all keepers have done so for FAILING_S."""
        self._failing_since.setdefault(asyncio.current_task(), clock())
        if len(self._failing_since) != self._options.processes:
            return
        all_failing_since = max(self._failing_since.values())
        if clock() >= all_failing_since + FAILING_S and not self._driver.core.workers:
            raise WorkerDiedError(
                f"no worker process has been able to start for {FAILING_S:g} s, "
                f"so the pool ends: {error}"
            )

    async def _start_initial(self, is_first: bool) -> WorkerProcess | None:
        """Start a keeper's first process, and retry if it is killed. Other errors end the pool."""
        for _ in range(_STARTS_MAX - 1):
            try:
                return await self._start(is_first)
            except WorkerKilledError as error:
                self._log.warn(f"{error}; retrying")
        return await self._start(is_first)

    def _note_ready(self) -> None:
        """Count a keeper whose first process is ready. The first keeper starts the others."""
        self._ready_count += 1
        processes = self._options.processes
        if self._ready_count == 1:
            for _ in range(processes - 1):
                self._start_task(self._keep_process())
        if self._ready_count == processes and not self._stopping.is_set():
            noun = "worker" if processes == 1 else "workers"
            self._log.tell(f"started {self._ready_count} {noun} on {', '.join(self._queues)}")

    async def _start(self, is_first: bool) -> WorkerProcess | None:
        """Return a process that is ready, or None if the pool stops first."""
        jobs_max = self._options.max_jobs or math.inf
        if self._options.preload:
            template = await self._running_template()
            if template is None:
                return None
            process: WorkerProcess = ForkedProcess(
                template, self._startup(is_first), jobs_max, self._on_report
            )
        else:
            process = WorkerProcess(self._startup(is_first), jobs_max, self._on_report)
        if not await self._make_ready(process):
            return None
        return process

    async def _make_ready(self, process: WorkerProcess) -> bool:
        """Start a process, and wait until it is ready. Returns False if the pool stops first."""
        if self._stopping.is_set():
            return False
        self._processes.append(process)
        watching = asyncio.create_task(self._report_slow_start(process))
        try:
            await process.start(self._options.start_limit_s)
        except WorkerDiedError, MalformedError:
            self._processes.remove(process)
            if self._stopping.is_set():
                return False
            raise
        finally:
            watching.cancel()
        self._reap_orphans()  # so that Orphans learns the new process group
        return True

    def _startup(self, is_first: bool) -> Startup:
        """Return the settings for a new process. A replacement of the first process deploys the
        app only if that is still to be done."""
        options = self._options
        endpoint = None  # while the app may still choose the cluster
        if self._is_serving or not options.client_for:
            endpoint = self._cluster.endpoint
        return Startup(
            function=options.function,
            setup=options.setup,
            concurrency=options.concurrency,
            time_limit_s=options.time_limit_s,
            program=self._program,
            endpoint=endpoint,
            timeout_s=self._cluster.timeout_s,
            log_levels=forwarding.levels(),
            is_first=is_first and not self._is_deployed,
            reports_imports=self._sources is not None,
            version=channel.VERSION,
            keeps_history=options.retention is not None,
        )

    async def _report_slow_start(self, process: WorkerProcess) -> None:
        """Warn at intervals about a process that is still starting. `_start` cancels this."""
        began = clock()
        await asyncio.sleep(SLOW_START_S)
        while not process.is_described:
            problem = f"worker process {process.pid} is still in its imports or setup"
            if not process.pid:
                problem = "the preloaded process has not forked a worker"
            self._log.warn(
                f"{problem} after {clock() - began:.0f} s; --start-limit replaces one that hangs"
            )
            await asyncio.sleep(_SLOW_AGAIN_S)

    # --- the template

    async def _running_template(self) -> TemplateProcess | None:
        """Return the template, and start one if necessary. Returns None if the pool stops first."""
        async with self._template_lock:
            if self._template is None or self._template.has_ended:
                template = TemplateProcess(
                    self._startup(is_first=False), self._on_report, self._options.start_limit_s
                )
                if not await self._make_ready(template):
                    return None
                self._processes.remove(template)
                self._template = template
                watch = asyncio.create_task(self._watch_template(template))
                self._template_watches.add(watch)
                watch.add_done_callback(self._template_watches.discard)
            return self._template

    async def _fork_successor(self, process: WorkerProcess, is_first: bool) -> WorkerProcess | None:
        """With --preload and --max-jobs, prepare the next process while this one runs its last job.

        Otherwise, or if that fails, return None, and the keeper restarts the process as usual."""
        await process.leaving.wait()
        if self._options.preload and process.worker.jobs_taken == self._options.max_jobs:
            with contextlib.suppress(WorkerDiedError, MalformedError):
                return await self._start(is_first)
        return None

    async def _watch_template(self, template: TemplateProcess) -> None:
        """When a template dies, replace the workers after their jobs, because they may rely on the
        template's child processes, and nobody reports their exit statuses."""
        died = await template.wait()
        if self._stopping.is_set():
            return
        how = str(died).removeprefix(CRASH)
        self._log.warn(f"the preloaded process {how}; replacing the workers after their jobs")
        for process in self._processes:
            if not process.is_orphaned:
                continue
            if process.worker in self._driver.core.workers:
                self._driver.core.retire(process.worker)
            else:  # it is starting, or waits to take over
                process.kill()
        self._driver.turn()

    async def _end_template(self) -> None:
        """Tell the template of `--preload` to exit, and wait until every template has exited.

        Call this after the workers have ended, because the template reports their exit statuses."""
        if self._template is not None:
            self._template.retire()  # ends its input, and kills it if it does not exit in time
        await asyncio.gather(*self._template_watches)

    # --- shutting down

    async def _shut_down(self) -> None:
        """Wait for the running jobs, kill the remaining processes, and wait briefly until the
        messages are settled. The leases of any other messages are left to expire."""
        core = self._driver.core
        has_burst_ended = self._options.burst and core.leasing.is_exhausted
        if self._error is None and not has_burst_ended:
            self._log.tell(f"stopping; running jobs have {self._options.grace_s:g} s to finish")
        for process in self._processes:
            if process.worker not in core.workers:  # it is still starting
                process.kill()
        self._settle_until = clock() + END_S
        finishing = asyncio.create_task(self._finish())
        hurried = asyncio.create_task(self._hurried.wait())
        await asyncio.wait(
            [finishing, hurried], timeout=self._options.grace_s, return_when=asyncio.FIRST_COMPLETED
        )

        for worker in core.workers:  # including a worker without jobs that is slow to exit
            core.stopping.kill(worker, Cause.SHUTDOWN)
        self._driver.turn()
        if self._processes:  # their jobs can be settled only after they have exited
            settle_s = END_S
        else:
            settle_s = self._settle_until - clock()
        await asyncio.wait([finishing], timeout=settle_s)

        remaining = [finishing, hurried, *self._tasks]
        for task in remaining:
            task.cancel()
        await asyncio.wait(remaining)

    async def _finish(self) -> None:
        """Wait until all processes have ended and all messages are settled. Then close."""
        try:
            while self._tasks:
                await asyncio.wait(self._tasks)
            await self._driver.finish()
        except asyncio.CancelledError:
            self._driver.close()
            await self._cluster.close(limit_s=0.0)
            raise
        self._driver.close()
        await self._cluster.close()


def _unknown_queue_warning(queue: str, app_queues: list[str]) -> str:
    """Return the warning, which suggests a similar name, such as "shop/mail" for "mail"."""
    similar = [name for name in app_queues if name.endswith(f"/{queue}")]
    if not similar:
        similar = get_close_matches(queue, app_queues)
    if similar:
        advice = f"did you mean {similar[0]!r}? If not,"
    else:
        advice = "check the name, or"
    return f"the app has no queue {queue!r}: {advice} declare it with app.configure({queue!r})"
