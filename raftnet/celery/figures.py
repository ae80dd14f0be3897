"""Publishes a Celery worker's figures, as a pool does (stored-formats.md, Figures).

A thread of the worker's main process counts the attempts. Each shard's write has a thread of its
own, so that neither a task nor another shard waits for it.
"""

import atexit
import itertools
import threading
import time
from collections import defaultdict
from collections.abc import Hashable
from typing import Any

from celery import signals

from raftnet.celery import failures, outcomes, workerprocess
from raftnet.celery.attempts import Attempts, EndedAttempt
from raftnet.celery.cluster import Cluster
from raftnet.client import RaftnetError
from raftnet.client.core.process import halt_if_forked, this_process
from raftnet.client.internal.running import shard_of
from raftnet.client.values.receipts import default_consumer
from raftnet.workers.activity.figures.keys import KeyIds
from raftnet.workers.activity.figures.poolfigures import UNKNOWN
from raftnet.workers.activity.figures.queuefigures import (
    CHANGED_S,
    LAST_WRITE_S,
    QueueFigures,
    RunningJob,
    Write,
    can_have_figures,
    take_write,
)
from raftnet.workers.activity.figures.tally import Failure


class Publisher:
    """The figures of one worker. `consumer` is Celery's Consumer."""

    def __init__(self, cluster: Cluster, consumer: Any) -> None:
        self._cluster = cluster
        self._consumer = consumer
        self._process = this_process()
        self._pool_fields = {
            "name": default_consumer(),
            "started": round(time.time()),
            "celery": consumer.hostname,
        } | _size_of(consumer.pool)
        self._ids = KeyIds.random()
        self._attempts = Attempts()
        self._queues: dict[str, QueueFigures] = {}  # by raftnet's name
        self._writers: dict[Hashable, threading.Thread] = {}  # the latest of each shard
        self._is_ending = threading.Event()
        self._thread = threading.Thread(target=self._run, name="raftnet figures", daemon=True)

    def start(self) -> None:
        self._attempts.observe(self._consumer.pool)
        signals.task_unknown.connect(self._on_unknown_task)
        signals.worker_shutdown.connect(self.finish)
        atexit.register(self.finish)  # Celery sends no signal after a cold shutdown
        self._thread.start()

    def finish(self, **_arguments: Any) -> None:
        """Write the final figures, and wait briefly for that."""
        if self._process == this_process() and not self._is_ending.is_set():
            self._is_ending.set()
            self._thread.join(LAST_WRITE_S)

    def _on_unknown_task(self, message: Any, name: object, **_arguments: Any) -> None:
        leased = message.leased
        self._attempts.add_ended(
            EndedAttempt(
                leased.queue, leased.id, UNKNOWN, outcomes.of_unknown_task(name), duration_s=0.0
            )
        )

    def _run(self) -> None:
        for second in itertools.count(0, CHANGED_S):
            halt_if_forked(self._process)
            try:
                if self._consumer.pool.active:  # --autoscale and `pool_grow` change its size
                    self._pool_fields |= _size_of(self._consumer.pool)
                self._update_queues()
                self._start_due_writes(second)
            except Exception as error:  # noqa: BLE001  # for example, no thread can be started
                failures.warn("publish this worker's figures", repr(error))
            if self._is_ending.wait(CHANGED_S):
                break
        self._update_queues()
        self._write_last()

    # --- counting

    def _update_queues(self) -> None:
        """Count the attempts that have ended, and note those that are running."""
        now = time.monotonic()
        # The name of a temporary queue may be private, so its figures start with its first task.
        for queue in list(self._consumer.app.amqp.queues.consume_from.values()):
            if not queue.auto_delete:
                self._figures_of(self._cluster.queue_name(queue.name))

        durations_s: defaultdict[tuple[str, str, str], list[float]] = defaultdict(list)
        for ended in self._attempts.take_ended():
            durations_s[ended.queue, ended.task, ended.outcome.name].append(ended.duration_s)
            if ended.outcome.reason:
                failure = Failure(ended.message_id, ended.outcome.reason)
                self._figures_of(ended.queue).note_failure(ended.task, failure, now)
        for (name, task, outcome), durations in durations_s.items():
            self._figures_of(name).add(task, outcome, durations, now)

        running: dict[str, list[RunningJob]] = {name: [] for name in self._queues}
        for name, job in self._attempts.running():
            running.setdefault(name, []).append(job)
        for name, jobs in running.items():
            self._figures_of(name).note_running(jobs)

    def _figures_of(self, name: str) -> QueueFigures:
        """Return a queue's figures, which are created at their first use."""
        if name not in self._queues:
            self._queues[name] = QueueFigures(name, self._ids, UNKNOWN)
        return self._queues[name]

    # --- writing

    def _start_due_writes(self, second: int) -> None:
        """A shard is skipped while its earlier write is in flight."""
        for shard, queues in self._queues_by_shard().items():
            due = [queue for queue in queues if queue.is_due(second)]
            earlier = self._writers.get(shard)
            if not due or (earlier is not None and earlier.is_alive()):
                continue
            writes = self._take_writes(due, is_last=False)
            writer = threading.Thread(
                target=self._send, args=(writes,), daemon=True, name="raftnet figures writer"
            )
            writer.start()
            self._writers[shard] = writer

    def _write_last(self) -> None:
        """An interpreter that is exiting starts no threads, so the shards take turns."""
        for shard, queues in self._queues_by_shard().items():
            if shard in self._writers:
                self._writers[shard].join()
            self._send(self._take_writes(queues, is_last=True))

    def _queues_by_shard(self) -> dict[Hashable, list[QueueFigures]]:
        by_shard: defaultdict[Hashable, list[QueueFigures]] = defaultdict(list)
        for name, queue in self._queues.items():
            if can_have_figures(name):
                by_shard[shard_of(self._cluster.client, name)].append(queue)
        return by_shard

    def _take_writes(self, due: list[QueueFigures], is_last: bool) -> list[Write]:
        writes = []
        while due:
            writes.append(take_write(due, self._pool_fields, is_last, time.monotonic()))
        return writes

    def _send(self, writes: list[Write]) -> None:
        for write in writes:
            halt_if_forked(self._process)
            try:
                self._cluster.client.execute(write.puts)
            except RaftnetError:
                write.note_failure()


def _size_of(pool: Any) -> dict[str, int]:
    if pool.uses_semaphore:  # only the prefork pool sets this
        return {"processes": pool.num_processes, "concurrency": 1}
    return {"processes": 1, "concurrency": pool.limit or 1}


def connect_signals() -> None:
    """Make a worker publish its figures once it is ready."""
    signals.worker_ready.connect(_on_worker_ready)


def _on_worker_ready(sender: Any, **_arguments: Any) -> None:
    transport = sender.connection.transport
    if transport.driver_type == workerprocess.DRIVER_TYPE and transport.cluster.publishes_figures:
        Publisher(transport.cluster, sender).start()
