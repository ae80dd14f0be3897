"""WorkerPool: processes that call a function for each message of some queues, until a signal."""

import asyncio
import contextlib
import math
import threading
from collections.abc import Callable, Sequence
from typing import Any, Literal

from raftnet.client.base import ClientBase
from raftnet.client.blocking.repeating import Wakeup
from raftnet.client.blocking.threads import start_thread
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.values.checks import (
    bounded_count,
    bounded_milliseconds,
    check_count,
)
from raftnet.client.values.times import FORMS, Time, to_seconds
from raftnet.client.workers.channel import Program
from raftnet.client.workers.functions import Function, describe_program, pack
from raftnet.client.workers.pool.cluster import Cluster
from raftnet.client.workers.pool.log import PoolLog
from raftnet.client.workers.pool.supervisor import Options, Supervisor
from raftnet.client.workers.reloading import POLL_S, Sources
from raftnet.client.workers.signals import Signals
from raftnet.errors import MalformedError, NoAnswerError, RaftnetError

PROCESSES_MAX = 1_000
QUEUES_MAX = 1_000
CONCURRENCY_MAX = 10_000
_TICK_S = 0.5               # the main thread must wake up for a signal that another thread received


class WorkerPool:
    """The pool that Queue.work runs, with the same arguments. `messages` is a Queue, a list of
    the Queues of one client, or a Client, which stands for the default queues of Client.work. With
    `client_for`, an app that names its cluster is served there, with the client that this returns.
    With `reload`, the pool starts again when a source file of its workers changes.

    `run` returns after a signal, or after `stop`, which any thread may call. `signal` is the number
    of the first signal, or 0."""

    def __init__(self, messages: Any, function: Function | str, processes: int = 4,
                 lease_s: Time = 30.0, prefetch: int | Literal["auto"] = 1, grace_s: Time = 8.0, *,
                 time_limit_s: Time | None = None, concurrency: int = 1,
                 max_jobs: int | None = None, setup: Function | str | None = None,
                 burst: bool = False, start_limit_s: Time | None = None, reload: bool = False,
                 client_for: Callable[[Endpoint], ClientBase] | None = None,
                 tracebacks: bool = True) -> None:
        queues = list(messages) if isinstance(messages, Sequence) else [messages]
        if not 1 <= len(queues) <= QUEUES_MAX:
            raise MalformedError(f"a pool serves 1 to {QUEUES_MAX} queues, not {len(queues)}")
        is_client = isinstance(messages, ClientBase)
        self._client: ClientBase = messages if is_client else queues[0]._client
        queues = [] if is_client else queues
        if any(queue._client is not self._client for queue in queues):
            raise MalformedError("the queues of a pool must belong to one client")
        self.signal = 0
        self._options = Options(
            queues=list(dict.fromkeys(queue.name for queue in queues)),
            function=pack(function),
            setup=None if setup is None else pack(setup),
            processes=_count(processes, "processes", PROCESSES_MAX),
            concurrency=_count(concurrency, "concurrency", CONCURRENCY_MAX),
            prefetch=_prefetch(prefetch),
            adapts=prefetch == "auto",
            lease_s=bounded_milliseconds(lease_s, "lease_s", "lease_ms_max") / 1000,
            grace_s=_grace(grace_s),
            time_limit_s=_limit(time_limit_s, "time_limit_s"),
            max_jobs=None if max_jobs is None else check_count(max_jobs, "max_jobs"),
            burst=bool(burst),
            start_limit_s=_limit(start_limit_s, "start_limit_s"),
            client_for=client_for,
            tracebacks=bool(tracebacks))
        self._main = self._reload if reload else self._supervise
        self._is_stopped = self._is_hurried = self._has_ended = False
        self._running: tuple[asyncio.AbstractEventLoop, Supervisor] | None = None
        self._error: BaseException | None = None

    def stop(self) -> None:
        """Start no more jobs, and shut down. A signal handler may call this too."""
        self._is_stopped = True
        if self._running is not None:
            loop, supervisor = self._running
            with contextlib.suppress(RuntimeError):         # the pool has ended
                loop.call_soon_threadsafe(supervisor.stop, self._is_hurried)

    def run(self) -> None:
        """Run the pool, once. Raises RaftnetError if no node answers at first, if a worker process
        cannot load the function, if none can start for five minutes, and if the cluster refuses
        the pool for good."""
        # The event loop has its own thread, because the caller may be running one.
        done, self._has_ended = Wakeup(), False
        thread = threading.Thread(target=self._run, args=(describe_program(), done),
                                  name="raftnet pool", daemon=True)
        with Signals(self._on_signal):
            try:
                start_thread(thread)
                self._wait(done)
            except BaseException:       # raised by the program's own signal handler
                self.stop()
                if thread.ident is not None:        # if it starts later, it runs no job
                    self._wait(done)
                raise
        if self._error is not None:
            raise self._error

    def _wait(self, done: Wakeup) -> None:
        while not self._has_ended:
            done.wait(_TICK_S)

    def _on_signal(self, number: int) -> None:
        self._is_hurried = self.signal != 0
        self.signal = self.signal or number
        self.stop()

    def _run(self, program: Program, done: Wakeup) -> None:
        try:
            with contextlib.closing(PoolLog()) as log:
                asyncio.run(self._main(program, log))
        except BaseException as error:  # noqa: BLE001  # `run` raises it
            self._error = error
        finally:
            self._has_ended = True
            done.set()

    async def _supervise(self, program: Program, log: PoolLog,
                         sources: Sources | None = None) -> None:
        supervisor = Supervisor(self._options, program, Cluster(self._client, log), log, sources)
        self._running = asyncio.get_running_loop(), supervisor
        if self._is_stopped:
            supervisor.stop(self._is_hurried)
        await supervisor.run()

    async def _reload(self, program: Program, pool_log: PoolLog) -> None:
        """Run the pool again after each change of a source file."""
        sources = Sources()
        while not self._is_stopped:
            is_restart, path = bool(sources), ""
            sources.refresh()
            running = asyncio.create_task(self._supervise(program, pool_log, sources))
            while not (await asyncio.wait([running], timeout=POLL_S))[0]:
                if not path and self._running and (path := sources.changed()):
                    pool_log.tell(f"{path} has changed; restarting the workers")
                    self._running[1].stop()
            error = running.exception()
            if isinstance(error, NoAnswerError) and is_restart:
                pool_log.warn(f"{error}; retrying")
            elif isinstance(error, RaftnetError) and sources and type(error) is not NoAnswerError:
                sources.add_folders()
                pool_log.warn(f"{error}; waiting for a source file to change")
                while not (sources.changed() or self._is_stopped):
                    await asyncio.sleep(POLL_S)
            elif error or not path:
                return running.result()


def _count(count: int, name: str, most: int) -> int:
    if not isinstance(count, int) or not 1 <= count <= most:
        raise MalformedError(f"{name} must be an integer from 1 to {most}, not {count!r}")
    return count


def _prefetch(prefetch: int | str) -> int:
    if not isinstance(prefetch, str):
        return bounded_count(prefetch, "dequeue_count_max", "prefetch")
    if prefetch != "auto":
        raise MalformedError(f'prefetch must be an integer or "auto", not {prefetch!r:.100}')
    return 1


def _grace(time: Time) -> float:
    seconds = to_seconds(time, "grace_s")
    if not seconds >= 0:
        raise MalformedError(f"grace_s must be {FORMS}, not {time!r}")
    return seconds


def _limit(time: Time | None, name: str) -> float | None:
    if time is None:
        return None
    seconds = to_seconds(time, name)
    if isinstance(seconds, bool) or not 0 < seconds < math.inf:
        raise MalformedError(f"{name} must be a time above 0, or None for no limit, not {time!r}")
    return seconds
