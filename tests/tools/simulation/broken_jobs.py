"""Broken variants of groups, limits, topics, results and schedules.

As in broken_raft.py, each function turns the real code into the broken one.
"""

from types import SimpleNamespace
from unittest.mock import patch

from raftnet.machine.contents.groups import was_delivered
from raftnet.machine.contents.message import Message
from raftnet.machine.contents.queue import Queue
from raftnet.machine.operations import (
    deliverylimits,
    groupsandjobs,
    topics,
    transactions,
)
from raftnet.machine.operations.deliveries import Deliveries
from raftnet.machine.operations.deliverylimits import DeliveryLimits
from raftnet.machine.operations.enqueues import Enqueues
from raftnet.machine.operations.groupsandjobs import GroupsAndJobs
from raftnet.machine.operations.queueoperations import QueueOperations
from raftnet.machine.operations.schedules import Schedules
from raftnet.machine.operations.topics import Topics
from raftnet.machine.snapshot import queuesections
from raftnet.wire import jobs
from raftnet.wire.commands import Status
from raftnet.wire.queueresults import encode_tags
from tests.tools.simulation.breaking import Variant, wrapped

_QUICK = {"delay_ms": 2, "jitter_ms": 2}
CALM = (_QUICK, 3_000, ("crash", "pause"))
_RESTARTS = (_QUICK, 700, ("crash", "left behind"))
_SNAPSHOTS = {"log_bytes_min": 2_500, "log_per_snapshot": 0, "tail_bytes": 0, "retry_ms": 1_000}
RUN_MS = 8_000


def during(owner, name: str, *patched):
    """Return a patch that applies `patch.object(*patched)` while `owner.name` runs."""

    def make(real):
        def broken(*arguments, **options):
            with patch.object(*patched):
                return real(*arguments, **options)

        return broken

    return wrapped(owner, name, make)


# --- groups


def _frees_the_group(real):
    def delay(deliveries, name, queue, due_ms, message):
        real(deliveries, name, queue, due_ms, message)
        if message.group and not message.origin and was_delivered(message):
            gate = deliveries._executor.groups_and_jobs
            gate._let_in(name, queue, message.group)
            gate._count(queue.groups, message.group, 1)

    return delay


def _stays_closed(real):
    def _count(gate, groups, group, change):
        if change > 0:
            groups.count(group, change)
        else:
            real(gate, groups, group, change)

    return _count


# --- limits


def _without_free(layout):
    return SimpleNamespace(
        pack=lambda *values: layout.pack(*values[:-1], b""),
        size=layout.size,
        unpack=layout.unpack,
        unpack_from=layout.unpack_from,
    )


def _without_pause(layout):
    return SimpleNamespace(
        pack=lambda _: layout.pack(0),
        size=layout.size,
        unpack=layout.unpack,
        unpack_from=layout.unpack_from,
    )


def _serves_paused(real):
    def serve(limits, name, queue):
        settings = queue.settings
        queue.settings = settings and settings._replace(paused=0)
        real(limits, name, queue)
        queue.settings = settings

    return serve


# --- topics


_NEVER_UNDONE = SimpleNamespace(
    begin=transactions.begin,
    end=lambda executor, counters, undo: transactions.end(executor, counters, undo=False),
)


def _forwarded(real):
    def _copy(self, queues, *rest, **options):
        make = self._executor.queues.make
        return real(
            self,
            [
                (target, make(target))
                for name, queue in queues
                for target in queue.subscribers or (name,)
            ],
            *rest,
            **options,
        )

    return _copy


def _remembers_refused(real):
    def _enqueue_with(enqueues, name, what):
        result, executor = real(enqueues, name, what), enqueues._executor
        queue = executor.queues.make(name)
        if result[0] == Status.FULL and queue.subscribers:
            for dedup_id in filter(None, what[2]):
                enqueues._remember(name, queue, dedup_id, executor.next_message_id, 300_000)
        return result

    return _enqueue_with


# --- results


def _stale_writes(real):
    def _ack_with(operations, receipt, outcome):
        executor = operations._executor
        if executor.deliveries.held(*receipt) is None:
            for key in [jobs.job_key(name, receipt[0]) for name in executor.queues.by_name]:
                if executor.kv.find(key, executor.now_ms) is not None:
                    executor.kv.put(
                        key,
                        jobs.encode_job_value(*outcome),
                        executor.now_ms + 1_000,
                        executor.now_ms,
                        executor.journal,
                    )
        return real(operations, receipt, outcome)

    return _ack_with


def _stays_pending(real):
    def fail(gate, name, queue, message, word, *rest, **named):
        if word == groupsandjobs.PURGED:
            message = message.at(message.place, 0)
            message.tags = encode_tags(message.group, 0)
        real(gate, name, queue, message, word, *rest, **named)

    return fail


# --- schedules


def _ignoring(*fields):
    """Return a break after which these fields of a TICK always match its schedule."""

    def make(real):
        def tick(schedules, tick):
            found = schedules.by_key.get((tick.queue, tick.name), tick)
            return real(schedules, tick._replace(**{name: getattr(found, name) for name in fields}))

        return tick

    return make


def _moves_on(real):
    def tick(schedules, tick):
        status, key = real(schedules, tick), (tick.queue, tick.name)
        if status == Status.FULL:
            schedules.set(key, schedules.by_key[key]._replace(next_s=tick.following_s))
        return status

    return tick


def _jobs(name: str, broken: str, make_patch, profile=CALM, **settings) -> Variant:
    return Variant(
        name,
        broken,
        lambda: [make_patch()],
        run_ms=RUN_MS,
        profile=profile,
        limits=settings,
        workers=4,
        with_endings=True,
        with_jobs=True,
    )


# fmt: off
VARIANTS = [
    _jobs("the old place is kept", "a message that is let into its group passes other groups",
          lambda: during(GroupsAndJobs, "_let_in", Message, "at", lambda message, *_: message)),
    _jobs("back-off frees the group", "the next message is let in while one waits for a retry",
          lambda: wrapped(Deliveries, "delay", _frees_the_group)),
    _jobs("expiry lets nobody in", "a message that expires leaves the rest of its group behind",
          lambda: during(Deliveries, "_time_out", Queue, "take_behind", lambda *_: None)),
    _jobs("undo forgets a gate", "a message of an aborted transaction still holds its group",
          lambda: wrapped(GroupsAndJobs, "_count", _stays_closed)),
    _jobs("waiters pass the limit", "max-leased and rate bind only those who do not wait",
          lambda: during(DeliveryLimits, "serve", deliverylimits, "_by_settings",
                         lambda *_: 1_000)),
    _jobs("a pause binds no waiter", "a paused queue serves the consumers that already wait",
          lambda: wrapped(DeliveryLimits, "serve", _serves_paused)),
    _jobs("a pause is not in the snapshot", "a node that loads a snapshot unpauses each queue",
          lambda: wrapped(queuesections, "_PAUSED", _without_pause), _RESTARTS, **_SNAPSHOTS),
    _jobs("free is not in the snapshot", "a node that loads a snapshot starts each rate afresh",
          lambda: wrapped(queuesections, "_LIMITS", _without_free), _RESTARTS, **_SNAPSHOTS),
    _jobs("a part is copied", "the subscribers before a full one keep their copies",
          lambda: patch.object(topics, "transactions", _NEVER_UNDONE)),
    _jobs("copies are forwarded", "a subscriber that is a topic passes its copy on",
          lambda: wrapped(Topics, "_copy", _forwarded)),
    _jobs("a refused id is remembered", "a refused message makes its retry a duplicate",
          lambda: wrapped(Enqueues, "_enqueue_with", _remembers_refused)),
    _jobs("a stale ack writes", "a result is stored although its lease has ended",
          lambda: wrapped(QueueOperations, "_ack_with", _stale_writes)),
    _jobs("purge leaves pending", "the key of a purged job stays pending for ever",
          lambda: wrapped(GroupsAndJobs, "fail", _stays_pending)),
    _jobs("TICK does not compare", "a TICK takes effect whatever version and time it names",
          lambda: wrapped(Schedules, "tick", _ignoring("version", "next_s"))),
    _jobs("a tick of a replaced schedule", "a TICK's time is compared, but not its version",
          lambda: wrapped(Schedules, "tick", _ignoring("version"))),
    _jobs("next moves on when full", "a tick that finds its queue full is lost",
          lambda: wrapped(Schedules, "tick", _moves_on))]
# fmt: on
