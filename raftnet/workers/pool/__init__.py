"""WorkerPool: processes that call a function for each message of some queues, until a signal.

This file checks the arguments, and runs a Supervisor on an event loop in a separate thread. The
caller's thread only waits, and receives the signals.

- supervisor.py: keeps the workers running.
- forking.py: asks for forked workers.
- driver.py: runs the core.
- broker.py, settling.py: send the core's requests.
- publishing.py: publishes the pool's figures, as outcomes.py counts them.
"""

import asyncio
import contextlib
import math
import threading
from collections.abc import Callable, Sequence
from typing import Any, Literal, NamedTuple

from raftnet.client.base import ClientBase
from raftnet.client.blocking.repeating import Wakeup
from raftnet.client.blocking.threads import start_thread
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.values.arguments import flag
from raftnet.client.values.checks import (
    bounded_count,
    bounded_milliseconds,
    check_count,
)
from raftnet.client.values.times import FORMS, Time, to_seconds
from raftnet.errors import MalformedError, NoAnswerError, RaftnetError
from raftnet.input.quantities import read_size
from raftnet.workers.activity.history.records import SIZE_DEFAULT, SIZE_MIN
from raftnet.workers.channel import Program
from raftnet.workers.functions import Function, describe_program, pack
from raftnet.workers.pool.cluster import Cluster
from raftnet.workers.pool.forking import check_can_fork
from raftnet.workers.pool.history import Retention
from raftnet.workers.pool.log import PoolLog
from raftnet.workers.pool.supervisor import Options, Supervisor
from raftnet.workers.reloading import POLL_S, Sources
from raftnet.workers.signals import Signals

PROCESSES_MAX = 1_000
QUEUES_MAX = 1_000
CONCURRENCY_MAX = 10_000
# The main thread wakes this often, to handle a signal that another thread has received.
_TICK_S = 0.5


class _Running(NamedTuple):
    """A supervisor, and the event loop through which other threads reach it."""

    loop: asyncio.AbstractEventLoop
    supervisor: Supervisor


class WorkerPool:
    """The pool that Queue.work runs, with the same arguments.

    `messages` is a Queue, a list of the Queues of one client, or a Client, which stands for the
    default queues of Client.work. If an app names its own cluster, `client_for` is called with that
    cluster's Endpoint, and the pool uses the returned client. With `reload`, the pool restarts when
    a source file of its workers changes.

    `run` returns after a signal, or after `stop`, which any thread may call. `signal` is the number
    of the first signal, or 0."""

    def __init__(
        self,
        messages: Any,
        function: Function | str,
        processes: int = 4,
        lease_s: Time = 30.0,
        prefetch: int | Literal["auto"] = 1,
        grace_s: Time = 8.0,
        *,
        time_limit_s: Time | None = None,
        concurrency: int = 1,
        max_jobs: int | None = None,
        setup: Function | str | None = None,
        burst: bool = False,
        start_limit_s: Time | None = None,
        reload: bool = False,
        client_for: Callable[[Endpoint], ClientBase] | None = None,
        tracebacks: bool = True,
        preload: bool = False,
        history_s: Time | None = None,
        history_size: int | str | None = None,
    ) -> None:
        if flag(preload, "preload"):
            check_can_fork()
        self._client, queues = _client_and_queues(messages)
        self._client._check_usable()
        self.signal = 0
        self._options = Options(
            queues=list(dict.fromkeys(queue.name for queue in queues)),
            function=pack(function),
            setup=_packed_setup(setup),
            processes=_checked_count(processes, "processes", PROCESSES_MAX),
            concurrency=_checked_count(concurrency, "concurrency", CONCURRENCY_MAX),
            prefetch=_checked_prefetch(prefetch),
            auto_prefetch=prefetch == "auto",
            lease_s=bounded_milliseconds(lease_s, "lease_s", "lease_ms_max") / 1000,
            grace_s=_checked_grace(grace_s),
            time_limit_s=_checked_limit(time_limit_s, "time_limit_s"),
            max_jobs=None if max_jobs is None else check_count(max_jobs, "max_jobs"),
            burst=flag(burst, "burst"),
            start_limit_s=_checked_limit(start_limit_s, "start_limit_s"),
            client_for=client_for,
            tracebacks=flag(tracebacks, "tracebacks"),
            preload=bool(preload),
            retention=_checked_retention(history_s, history_size),
        )
        self._reloads = flag(reload, "reload")
        self._is_stopped = False
        self._is_hurried = False  # after a second signal, running jobs get no grace time
        self._has_ended = False  # the pool's thread has finished
        self._running: _Running | None = None
        self._error: BaseException | None = None  # from the pool's thread, for `run` to raise

    def stop(self) -> None:
        """Start no more jobs, and shut down. A signal handler may call this too."""
        self._is_stopped = True
        if self._running is not None:
            loop, supervisor = self._running
            with contextlib.suppress(RuntimeError):  # the event loop is already closed
                loop.call_soon_threadsafe(supervisor.stop, self._is_hurried)

    def run(self) -> None:
        """Run the pool, once. Raises RaftnetError if no node answers at first, if a worker process
        cannot load the function, if none can start for five minutes, and if the cluster refuses
        the pool for good."""
        # The event loop has its own thread, because the caller may be running one.
        done = Wakeup()
        self._has_ended = False
        thread = threading.Thread(
            target=self._run_event_loop,
            args=(describe_program(), done),
            name="raftnet pool",
            daemon=True,
        )
        with Signals(self._on_signal):
            try:
                start_thread(thread)
                self._wait(done)
            except BaseException:  # raised by the program's own signal handler
                self.stop()
                # A thread that starts only now finds the pool stopped, and runs no job.
                if thread.ident is not None:
                    self._wait(done)
                raise
        if self._error is not None:
            raise self._error

    def _wait(self, done: Wakeup) -> None:
        while not self._has_ended:
            done.wait(_TICK_S)

    def _on_signal(self, number: int) -> None:
        self._is_hurried = self.signal != 0
        if not self.signal:
            self.signal = number
        self.stop()

    def _run_event_loop(self, program: Program, done: Wakeup) -> None:
        try:
            with contextlib.closing(PoolLog()) as log:
                if self._reloads:
                    asyncio.run(self._supervise_and_reload(program, log))
                else:
                    asyncio.run(self._supervise(program, log))
        except BaseException as error:  # noqa: BLE001  # `run` raises it
            self._error = error
        finally:
            self._has_ended = True
            done.set()

    async def _supervise(
        self, program: Program, log: PoolLog, sources: Sources | None = None
    ) -> None:
        supervisor = Supervisor(self._options, program, Cluster(self._client, log), log, sources)
        self._running = _Running(asyncio.get_running_loop(), supervisor)
        if self._is_stopped:
            supervisor.stop(self._is_hurried)
        await supervisor.run()

    async def _supervise_and_reload(self, program: Program, pool_log: PoolLog) -> None:
        """Run the pool, and restart it after each change of a source file.

        An error that an edit may fix, such as a failed import, does not end the pool: it waits for
        the next change. An unreachable cluster ends only the first run."""
        sources = Sources()
        while not self._is_stopped:
            is_restart = bool(sources)  # only an earlier run can have reported files
            sources.refresh()
            run = asyncio.create_task(self._supervise(program, pool_log, sources))
            has_changed = await self._watch_sources(run, sources, pool_log)
            error = run.exception()
            edit_may_fix = isinstance(error, RaftnetError) and type(error) is not NoAnswerError
            if isinstance(error, NoAnswerError) and is_restart:
                pool_log.warn(f"{error}; retrying")
            elif edit_may_fix and sources:
                sources.add_folders()
                pool_log.warn(f"{error}; waiting for a source file to change")
                while not sources.changed() and not self._is_stopped:
                    await asyncio.sleep(POLL_S)
            elif error or not has_changed:  # any other error, a stop, or the end of a burst
                run.result()  # raises the error, if there is one
                return

    async def _watch_sources(
        self, run: asyncio.Task[None], sources: Sources, pool_log: PoolLog
    ) -> bool:
        """Wait until `run` has ended, and stop it if a source file changes. Returns whether a file
        has changed."""
        changed_path = ""
        while True:
            done, _ = await asyncio.wait([run], timeout=POLL_S)
            if done:
                return bool(changed_path)
            if self._running is not None and not changed_path:
                changed_path = sources.changed()
                if changed_path:
                    pool_log.tell(f"{changed_path} has changed; restarting the workers")
                    self._running.supervisor.stop()


def _client_and_queues(messages: Any) -> tuple[ClientBase, list[Any]]:
    """Return the client and the Queues that the argument `messages` names. A Client has no Queues
    here, because its default queues depend on the function."""
    if isinstance(messages, ClientBase):
        return messages, []
    if isinstance(messages, Sequence):
        queues = list(messages)
    else:
        queues = [messages]
    if not 1 <= len(queues) <= QUEUES_MAX:
        raise MalformedError(f"a pool serves 1 to {QUEUES_MAX} queues, not {len(queues)}")
    client = queues[0]._client
    if any(queue._client is not client for queue in queues):
        raise MalformedError("the queues of a pool must belong to one client")
    return client, queues


def _packed_setup(setup: Function | str | None) -> str | bytes | None:
    try:
        return None if setup is None else pack(setup)
    except MalformedError as error:
        raise MalformedError(f"setup: {error}") from error


def _checked_count(count: int, name: str, maximum: int) -> int:
    if not isinstance(count, int) or count is True or not 1 <= count <= maximum:
        raise MalformedError(f"{name} must be an integer from 1 to {maximum}, not {count!r}")
    return count


def _checked_prefetch(prefetch: int | str) -> int:
    """Return the number of messages to prefetch, which is 1 for "auto"."""
    if not isinstance(prefetch, str):
        return bounded_count(prefetch, "dequeue_count_max", "prefetch")
    if prefetch != "auto":
        raise MalformedError(f'prefetch must be an integer or "auto", not {prefetch!r:.100}')
    return 1


def _checked_grace(time: Time) -> float:
    seconds = to_seconds(time, "grace_s")
    if not seconds >= 0:  # also refuses NaN
        raise MalformedError(f"grace_s must be {FORMS}, not {time!r}")
    return seconds


def _checked_retention(time: Time | None, size: int | str | None) -> Retention | None:
    """Return the limits of the history, or None if it is off."""
    if time is None:
        if size is not None:
            raise MalformedError(
                'the history has a size, but is off: add --history 7d, or history_s="7d" in Python'
            )
        return None
    kept_ms = bounded_milliseconds(time, "history_s", "ttl_ms_max")
    if not kept_ms:
        raise MalformedError(f"history_s must be a time above 0, or None, not {time!r}")
    if size is None:
        return Retention(kept_ms, SIZE_DEFAULT)
    if isinstance(size, str):
        try:
            size = read_size(size)
        except MalformedError as error:
            raise MalformedError(f"the history's size: {error}") from error
    if not isinstance(size, int) or size < SIZE_MIN:
        raise MalformedError(
            f"the history's size must be a number of bytes of at least 1M, not {size!r:.100}"
        )
    return Retention(kept_ms, size)


def _checked_limit(time: Time | None, name: str) -> float | None:
    """Return a time limit in seconds, or None for no limit."""
    if time is None:
        return None
    seconds = to_seconds(time, name)
    if isinstance(seconds, bool) or not 0 < seconds < math.inf:
        raise MalformedError(f"{name} must be a time above 0, or None for no limit, not {time!r}")
    return seconds
