"""QueuePage: the queues that a client wants to see, with all their numbers, in the order that it
wants.

Rules: each queue is looked at once, some at a time, so that no turn takes long, and nobody else
waits for the machine. Queues may come and go meanwhile. In the end the chosen ones are counted
anew: what is told of them is of one moment. Queues that vanished lately are told too: one that is
emptied again and again would seldom be seen else, and its events never. So are queues that
have only a schedule or a subscription, although the machine stores no Queue for them.
Ties of `ready` are broken by `_dullness`, so that vanished queues do not displace living ones.
The dashboard's pages (`fold_dead`) omit deleted queues, and most of Celery's own (`_hides`).
The first page of an unfiltered scan also has the results of queuenotes.py and largestqueues.py.
"""

from collections.abc import Sequence
from itertools import chain

from raftnet.machine.contents.eventcounts import NO_EVENTS, numbers
from raftnet.machine.contents.queue import Queue
from raftnet.machine.contents.settings import DEAD_LETTER_ENDING
from raftnet.machine.machine import Machine
from raftnet.machine.operations.deliverylimits import is_paused
from raftnet.node.serving.largestqueues import LargestQueues
from raftnet.node.serving.queuenotes import NoteFinder, oldest_ready_ms
from raftnet.wire.celeryqueues import BACKLOG_MS, is_celery_internal, is_celery_replies
from raftnet.wire.queuenotes import note_tables
from raftnet.wire.statistics import (
    ALL_QUEUES,
    BEHIND,
    DEAD_READY,
    EVENT_COLUMNS,
    NOT_KNOWN,
    OLDEST_READY_MS,
    OTHER_DEAD_READY,
    PAUSED,
    QUEUE_COLUMNS,
    QUEUES,
    Page,
    Table,
)

QUEUES_A_STEP = 250  # some 0.4 ms
_COUNTED = 6  # of QUEUE_COLUMNS the first: those that make sense as sums
_ALL_COLUMNS = (
    "queues",
    *QUEUE_COLUMNS[:_COUNTED],
    *EVENT_COLUMNS,
    BEHIND,
    DEAD_READY,
    PAUSED,
    OTHER_DEAD_READY,
)
_NOTHING_HAPPENED = (0, 0, 0)  # the arguments of eventcounts.numbers in `counts_of`
_EMPTY = Queue()  # never changed
RECENT_MS = 15 * 60_000  # long, so that a queue keeps its row between bursts
_Key = tuple[int, int, bytes]  # minus the number in the order's column, dullness, name


def counts_of(queue: Queue) -> tuple[int, ...]:
    """Return the first of QUEUE_COLUMNS, the arguments of eventcounts.numbers, and `behind`."""
    leased = 0 if queue.leased is None else queue.leased.size
    delayed = 0 if queue.delayed is None else queue.delayed.size
    behind = 0 if queue.groups is None else queue.groups.behind.size
    ready, waiters = queue.ready(), queue.waiters
    return (
        ready,
        queue.size_bytes,
        leased,
        delayed,
        0 if waiters is None else len(waiters),
        queue.size_bytes + queue.away_bytes,
        ready + leased + delayed + behind - queue.held_before,
        leased - queue.leased_before,
        queue.done,
        behind,
    )


def _measure(name: bytes, queue: Queue) -> tuple[tuple[int, ...], list[int] | None]:
    """Return a queue's `counts_of` and its events. Celery's reply queues report no events, so that
    a health check leaves nothing in the totals."""
    counts = counts_of(queue)
    if is_celery_replies(name):
        return (*counts[:_COUNTED], *_NOTHING_HAPPENED, counts[-1]), None
    return counts, queue.events


def dead_letters_of(name: bytes, queue: Queue, machine: Machine) -> int:
    """How many messages are in the queue for its dead letters."""
    executor = machine.executor
    dead = executor.queues.by_name.get(executor.deliveries.dead_letters_of(name, queue))
    return 0 if dead is None else dead.held()


def _owner(name: bytes, machine: Machine) -> bytes:
    """Return NAME if `name` is NAME.dead and receives NAME's dead letters; else return `name`."""
    owner = name.removesuffix(DEAD_LETTER_ENDING)
    if owner == name or not owner or owner.endswith(DEAD_LETTER_ENDING):
        return name
    executor = machine.executor
    queue = executor.queues.by_name.get(owner, _EMPTY)
    return owner if executor.deliveries.dead_letters_of(owner, queue) == name else name


def _is_active(queue: Queue, now_ms: int) -> bool:
    """Return whether a queue has leases, or was recently filled or consumed. Consumers that never
    got a message do not count."""
    if queue.leased:
        return True
    last_ms = max(queue.sent[-1], queue.used_ms if queue.done or queue.events else 0)
    if last_ms > 0 and now_ms - last_ms <= RECENT_MS:
        return True
    # `sent` has only plain messages of priority 0.
    return not queue.ordinary and queue.ready() > 0 and oldest_ready_ms(queue, now_ms) <= RECENT_MS


def _vacant(name: bytes, machine: Machine, hides_deleted: bool) -> Queue | None:
    """Return an empty queue for a name that has event counts, a subscription or a schedule."""
    executor = machine.executor
    gone = executor.queues.gone.get(name)
    if gone is not None and not (hides_deleted and name in executor.queues.deleted):
        return gone
    for pairs in (executor.topics.by_queue, executor.schedules.keys):
        first = pairs.first_after((name,))
        if first is not None and first[0] == name:
            return _EMPTY
    return None


def _rank(number: int) -> int:
    """What is not known comes last."""
    return 0 if number == NOT_KNOWN else number


class QueuePage:
    """One answer that is being put together. `limit`: of queues; `now_ms`: replicated time."""

    def __init__(self, page: Page, limit: int, now_ms: int):
        self._page = page
        self._limit = limit
        self._now_ms = now_ms
        self._column = QUEUE_COLUMNS.index(page.order) if page.order else None
        self._names: list[bytes] | None = None  # of all queues, when this began
        self._place = 0  # of the next one to be looked at
        self._breaks_ties = page.order == "ready"
        # The best so far, and some more that came since they were put in order. Those behind
        # `_worst` are not wanted.
        self._best: list[_Key] = []
        self._worst: _Key | None = None
        self._after: _Key | None = None
        self._count = 0  # of those that were asked for
        self._sums: Sequence[int] = counts_of(_EMPTY)
        self._events: Sequence[int] = NO_EVENTS  # sums as well
        self._dead_ready = self._paused = 0
        self._configured_dead: set[bytes] = set()  # the queues' own dead-letter queues
        self._seen: set[bytes] = set()  # names so far, with `fold_dead`
        self.is_whole = not (
            page.prefix or page.part or page.has_ready or page.after or page.fold_dead
        )
        self._finder = NoteFinder(now_ms) if self.is_whole else None
        self._largest = LargestQueues()

    def go_on(self, machine: Machine) -> bool:
        """Look at some more queues; False: all have been."""
        if self._names is None:
            self._names = self._begin(machine)
        names = self._matching(self._names[self._place : self._place + QUEUES_A_STEP])
        self._place += QUEUES_A_STEP
        if self._page.fold_dead:
            # NAME.dead matches whenever NAME does, so the first filter has lost no row.
            owners = dict.fromkeys(
                [
                    _owner(name, machine) if name.endswith(DEAD_LETTER_ENDING) else name
                    for name in names
                ]
            )
            names = self._matching([name for name in owners if name not in self._seen])
            self._seen.update(names)
        self._look_at(names, machine)
        return self._place < len(self._names)

    def _matching(self, names: list[bytes]) -> list[bytes]:
        prefix, part = self._page.prefix, self._page.part
        if prefix:
            names = [name for name in names if name.startswith(prefix)]
        if part:
            names = [name for name in names if part in name]
        return names

    def _begin(self, machine: Machine) -> list[bytes]:
        """Return the names of all queues that may be wanted."""
        page, executor, queues = self._page, machine.executor, machine.executor.queues
        if page.after:
            number = page.after_number if page.order else 0
            last = queues.by_name.get(page.after)
            if page.order == OLDEST_READY_MS and last is not None:
                # All have become older since.
                number = max(number, _rank(oldest_ready_ms(last, self._now_ms)))
            last = last or self._absent(page.after, machine) or _EMPTY
            self._after = -number, self._dullness(page.after, last, machine), page.after
        if page.has_ready:
            return list(queues.by_name)
        if not (page.prefix or page.part):
            self._add([counts_of(queues.forgotten)], [queues.forgotten.events])
        fed = {name for name, _ in chain(executor.topics.by_queue, executor.schedules.keys)}
        return [*queues.gone, *queues.by_name, *fed.difference(queues.by_name, queues.gone)]

    def _absent(self, name: bytes, machine: Machine) -> Queue | None:
        """Return an empty queue for a name that is listed although it does not exist."""
        queue = _vacant(name, machine, self._page.fold_dead)
        if (
            queue is None
            and self._page.fold_dead
            and name + DEAD_LETTER_ENDING in machine.executor.queues.by_name
        ):
            return _EMPTY
        return queue

    def _dullness(self, name: bytes, queue: Queue, machine: Machine) -> int:
        """Return a queue's rank among equal ones, the lowest first."""
        if not self._breaks_ties:
            return 0
        has_vanished = name in machine.executor.queues.gone
        if self._page.fold_dead:
            # A queue whose consumers keep up vanishes after each message, and must keep its place.
            rank = 0 if _is_active(queue, self._now_ms) else 1 + has_vanished
            return rank if dead_letters_of(name, queue, machine) else 3 + rank
        if has_vanished:
            return 2 if _is_active(queue, self._now_ms) else 3
        return int(is_celery_internal(name))

    def _hides(self, name: bytes, queue: Queue, machine: Machine) -> bool:
        """Return whether one of Celery's own queues has no row."""
        if self._page.fold_dead:
            has_backlog = oldest_ready_ms(queue, self._now_ms) >= BACKLOG_MS
            return not has_backlog and not dead_letters_of(name, queue, machine)
        if name not in machine.executor.queues.gone:
            return False
        # A queue of commands or events also vanishes for a moment between two messages.
        return is_celery_replies(name) or not _is_active(queue, self._now_ms)

    def _look_at(self, names: list[bytes], machine: Machine) -> None:
        queues, column, has_ready = machine.executor.queues, self._column, self._page.has_ready
        counted, events, checked, breaks_ties = [], [], [], self._breaks_ties
        for name in names:
            queue = queues.by_name.get(name) or self._absent(name, machine)
            if queue is None:
                continue
            counts, its_events = counts_of(queue), queue.events
            if has_ready and not counts[0]:
                continue
            is_hidden = False
            if is_celery_internal(name):
                counts, its_events = _measure(name, queue)
                is_hidden = self._hides(name, queue, machine)
            counted.append(counts)
            events.append(its_events)
            if is_hidden:
                continue
            self._count += 1
            if self._finder is not None:
                self._finder.check(name, queue, counts[0], machine)
                checked.append((name, queue))
            if name.endswith(DEAD_LETTER_ENDING) and _owner(name, machine) != name:
                self._dead_ready += counts[0]
            if queue.settings is not None:
                self._paused += queue.settings.paused
                self._configured_dead.add(queue.settings.dead_letter)
            number = (
                0
                if column is None
                else counts[column]
                if column < _COUNTED
                else (_rank(self._row(name, queue, machine)[column]))
            )
            key = -number, 0, name
            if breaks_ties and (self._worst is None or key < self._worst):
                key = -number, self._dullness(name, queue, machine), name
            if (self._worst is None or key < self._worst) and (
                self._after is None or key > self._after
            ):
                self._best.append(key)
        self._add(counted, events)
        self._largest.add(checked)
        if len(self._best) > 2 * self._limit:
            self._choose()

    def _add(self, counted: list[tuple[int, ...]], events: list[list[int] | None]) -> None:
        """To the sums."""
        self._sums = [sum(column) for column in zip(self._sums, *counted, strict=True)]
        self._events = [
            sum(column) for column in zip(self._events, *filter(None, events), strict=True)
        ]

    def _choose(self) -> None:
        """Forget all but the best."""
        self._best.sort()
        if len(self._best) >= self._limit:
            del self._best[self._limit :]
            self._worst = self._best[-1]

    def _row(self, name: bytes, queue: Queue, machine: Machine) -> tuple[int, ...]:
        """In the order of QUEUE_COLUMNS."""
        counts, events = _measure(name, queue)
        return (
            *counts[:_COUNTED],
            dead_letters_of(name, queue, machine),
            oldest_ready_ms(queue, self._now_ms),
            *_happened(counts, events or NO_EVENTS, machine),
            counts[-1],
            int(is_paused(queue)),
        )

    def _other_dead_ready(self, machine: Machine) -> int:
        """Return the ready messages of the dead-letter queues that DEAD_READY leaves out."""
        by_name = machine.executor.queues.by_name
        return sum(
            by_name[name].ready()
            for name in self._configured_dead
            if name in by_name and _owner(name, machine) == name
        )

    def tables(self, machine: Machine) -> list[Table]:
        """Once all were looked at."""
        self._choose()
        queues = machine.executor.queues
        rows = []
        for _, _, name in self._best:
            queue = queues.by_name.get(name) or self._absent(name, machine)
            if queue is not None:
                rows.append((name, self._row(name, queue, machine)))
        column = self._column
        if column is not None:
            dullness = {name: each for _, each, name in self._best}
            rows.sort(key=lambda row: (-_rank(row[1][column]), dullness[row[0]], row[0]))
        return [
            Table(QUEUES, QUEUE_COLUMNS, rows),
            Table(
                ALL_QUEUES,
                _ALL_COLUMNS,
                [
                    (
                        b"",
                        (
                            self._count,
                            *self._sums[:_COUNTED],
                            *_happened(self._sums, self._events, machine),
                            self._sums[-1],
                            self._dead_ready,
                            self._paused,
                            self._other_dead_ready(machine),
                        ),
                    )
                ],
            ),
            *(
                []
                if self._finder is None
                else [*note_tables(self._finder.notes()), self._largest.table()]
            ),
        ]


def _happened(counts: Sequence[int], events: Sequence[int], machine: Machine) -> tuple[int, ...]:
    """In the order of EVENT_COLUMNS."""
    if not machine.executor.queues.is_counting:
        return (0,) * len(EVENT_COLUMNS)
    held, leased, done = counts[_COUNTED:-1]
    return numbers(held, leased, done, events)
