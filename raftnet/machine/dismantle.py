"""Giving back a machine that was replaced, in slices: freed at once, a million messages would hold
up the loop for a tenth of a second.

Rules: nobody uses the machine any more. Only here is it looked into what else the parts of it hold
(deadlines, mostly), so that they need not know how they are given back.
"""

from collections.abc import Iterator

from raftnet.machine.containers.shardeddict import ShardedDict
from raftnet.machine.containers.sortedset import SortedSet
from raftnet.machine.contents.dedup import Dedup
from raftnet.machine.contents.queue import Level, Queue
from raftnet.machine.machine import Machine

_STEP_MAX = 1_000       # objects between two looks at how many they were


def dismantle(machine: Machine, count: int) -> Iterator[None]:
    """Empties the machine, which nobody uses any more, about `count` objects between two steps."""
    left = count
    for freed in _all(machine, min(count, _STEP_MAX)):
        left -= freed
        if left <= 0:
            left = count
            yield
    machine.executor.release()


def give_back(dropped: list[Dedup]) -> None:
    """Empty what nobody uses any more, so that no single step takes long."""
    for dedup in dropped:
        for what in _parts_of(dedup):
            for _ in _given_back(what, _STEP_MAX):
                pass


def _all(machine: Machine, step: int) -> Iterator[int]:
    """Frees all, at most a few times `step` objects at a time, and says how many they were."""
    executor = machine.executor
    queues = executor.queues.by_name
    while queues:
        _, queue = queues.popitem()
        yield from _queue(queue, step)
    queues.clear()
    yield from _entries(executor.queues.gone, step)
    yield from _given_back(executor.leases.by_delivery, step)
    yield from _given_back(executor.leases.held_groups, step)
    yield from _given_back(executor.leases._deadlines, step)
    yield from _entries(executor.schedules.by_key, step)
    for pairs in (executor.topics.by_topic, executor.topics.by_queue, executor.schedules.keys,
                  executor.schedules.by_next):
        yield from _given_back(pairs, step)
    for due in executor.queues.due:
        yield from _entries(due.noted, step)
        yield from _given_back(due._deadlines, step)
    while executor.kv.give_back(step):
        yield step
    yield from _entries(executor.waits.pending, step)
    yield from _given_back(executor.waits._deadlines, step)
    names = executor.queues._names
    while names._chunks:
        names.give_back(step)
        yield step
    yield from _entries(machine.sessions._unused, step)
    sessions = machine.sessions.by_id
    while sessions:
        _, session = sessions.popitem()
        yield 1 + len(session.replies)


def _queue(queue: Queue, step: int) -> Iterator[int]:
    yield from _level(queue, step)
    for level in (queue.levels or {}).values():
        yield from _level(level, step)
    for names in (queue.by_id, queue.expiries, queue.leased, queue.delayed):
        if names is not None:
            yield from _given_back(names, step)
    if queue.groups is not None:
        yield from _given_back(queue.groups.behind, step)
        yield from _given_back(queue.groups.inside, step)
    for what in _parts_of(queue.dedup) if queue.dedup is not None else ():
        yield from _given_back(what, step)
    yield 1


def _parts_of(dedup: Dedup) -> list[SortedSet | ShardedDict]:
    return [dedup.by_id, *[period.deadlines for period in dedup.periods]]


def _level(level: Level, step: int) -> Iterator[int]:
    ids, messages = level.ids, level.messages
    while messages:
        some = min(step, len(messages))
        for _ in range(some):
            messages.popleft()
            ids.popleft()
        yield some
    if level.special is not None:
        yield from _given_back(level.special, step)


def _entries(entries: dict, step: int) -> Iterator[int]:
    while entries:
        some = min(step, len(entries))
        for _ in range(some):
            entries.popitem()
        yield some
    entries.clear()         # its table keeps its size until then


def _given_back(what: SortedSet | ShardedDict, step: int) -> Iterator[int]:
    while what:
        some = min(step, len(what))
        what.give_back(step)
        yield some
