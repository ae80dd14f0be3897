"""QueuePage: one page of the list of queues, with their statistics, filtered and sorted as asked.

A scan visits each queue once, a few in each step, so that no turn of the loop takes long and no
other client waits for the machine. Queues may come and go meanwhile. At the end the chosen queues
are counted again, so that their rows describe a single moment.

A queue's *counts* are the tuple from `counts_of`. Its *events* say how often rare things happened,
such as expiries. A queue *vanishes* when it is empty: the machine moves it from `queues.by_name` to
`queues.gone`, and keeps only its counters. Queues that vanished recently are listed too. Otherwise
a queue that is emptied again and again would seldom be seen, and its events never. Names that have
only a schedule or a subscription are also listed, although the machine stores no Queue for them.

A queue's *sort key* is (negated value of the sort column, tie rank, name), and the lowest comes
first. The *tie rank* is 0 unless the list is sorted by `ready`. There it keeps vanished queues from
displacing existing ones.

The dashboard asks for pages with `fold_dead`. These list NAME in place of its dead-letter queue
NAME.dead, and omit deleted queues and most of the queues that Celery makes for its own use.

The first page of a scan without filters and without `fold_dead` also has the largest queues, and
*notes* on queues with problems.
"""

from collections.abc import Sequence
from itertools import chain

from raftnet.machine.contents.eventcounts import NO_EVENTS
from raftnet.machine.contents.eventcounts import numbers as derive_event_columns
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

QUEUES_A_STEP = 250  # a step takes about 0.4 ms
_SIZE_COUNT = 6  # the counts and QUEUE_COLUMNS both begin with this many current sizes
_ALL_COLUMNS = (
    "queues",
    *QUEUE_COLUMNS[:_SIZE_COUNT],
    *EVENT_COLUMNS,
    BEHIND,
    DEAD_READY,
    PAUSED,
    OTHER_DEAD_READY,
)
_NO_EVENT_COUNTS = (0, 0, 0)  # replaces the arguments of eventcounts.numbers in `counts_of`
_EMPTY = Queue()  # never changed
RECENT_MS = 15 * 60_000  # long, so that a queue keeps its row between bursts
# A queue's sort key: the negated value of the sort column, the tie rank, and the name. The queue
# with the lowest key is listed first.
_Key = tuple[int, int, bytes]


def counts_of(queue: Queue) -> tuple[int, ...]:
    """Return the numbers of a queue that can be summed over many queues.

    The first six are current sizes. `_event_columns` derives the numbers of enqueues and deliveries
    from the next three. The last is the number of messages that wait behind others of their group.
    """
    leased = delayed = behind = waiters = 0
    if queue.leased is not None:
        leased = queue.leased.size
    if queue.delayed is not None:
        delayed = queue.delayed.size
    if queue.groups is not None:
        behind = queue.groups.behind.size
    if queue.waiters is not None:
        waiters = len(queue.waiters)
    ready = queue.ready()
    return (
        ready,
        queue.size_bytes,  # of the ready messages
        leased,
        delayed,
        waiters,
        queue.size_bytes + queue.away_bytes,  # of the ready messages plus all others
        # The change in the number of all messages, and of leased ones, since this node began to
        # count the queue's events.
        ready + leased + delayed + behind - queue.held_before,
        leased - queue.leased_before,
        queue.done,  # the messages that were dequeued for good or acknowledged
        behind,
    )


def _measure(name: bytes, queue: Queue) -> tuple[tuple[int, ...], list[int] | None]:
    """Return a queue's counts and its events. None means that it has no events.

    A Celery health check uses a temporary reply queue, and should leave no trace in the totals. So
    such a queue reports no events, and no enqueues or deliveries.
    """
    counts = counts_of(queue)
    if is_celery_replies(name):
        # Keep the sizes, and zero the three counts between them, which describe past traffic.
        waiting_in_groups = counts[-1]
        return (*counts[:_SIZE_COUNT], *_NO_EVENT_COUNTS, waiting_in_groups), None
    return counts, queue.events


def _count_dead_letters(name: bytes, queue: Queue, machine: Machine) -> int:
    """Return the number of messages in this queue's dead-letter queue."""
    executor = machine.executor
    dead_name = executor.deliveries.dead_letters_of(name, queue)
    dead = executor.queues.by_name.get(dead_name)
    if dead is None:
        return 0
    return dead.held()


def _folded_name(name: bytes, machine: Machine) -> bytes:
    """Return NAME if `name` is NAME.dead and receives NAME's dead letters; else return `name`."""
    owner = name.removesuffix(DEAD_LETTER_ENDING)
    if owner == name or not owner:
        return name
    if owner.endswith(DEAD_LETTER_ENDING):  # by default, NAME.dead has no dead-letter queue itself
        return name
    executor = machine.executor
    queue = executor.queues.by_name.get(owner, _EMPTY)
    dead_name = executor.deliveries.dead_letters_of(owner, queue)  # settings may name another one
    if dead_name == name:
        return owner
    return name


def _is_active(queue: Queue, now_ms: int) -> bool:
    """Return whether a queue has leases, or has recently received or delivered messages."""
    if queue.leased:
        return True
    consumed_ms = 0
    # Consumers that never got a message do not count. `done` is the number of consumed messages.
    if queue.done or queue.events:
        consumed_ms = queue.used_ms  # the time of the last dequeue, or end of a lease or wait
    last_ms = max(queue.sent[-1], consumed_ms)  # `sent` ends with the time of the last enqueue
    if last_ms > 0 and now_ms - last_ms <= RECENT_MS:
        return True
    # `sent` covers only messages without options such as a priority. A queue that is not `ordinary`
    # may have others, so check the age of its ready messages too.
    return not queue.ordinary and queue.ready() > 0 and oldest_ready_ms(queue, now_ms) <= RECENT_MS


def _stand_in(name: bytes, machine: Machine, hides_deleted: bool) -> Queue | None:
    """Return an empty queue to list for a name that has no queue at present, or None.

    A name is listed if its queue has vanished, or if it has a subscription or a schedule. With
    `hides_deleted`, a queue that vanished by being deleted does not count.
    """
    executor = machine.executor
    gone = executor.queues.gone.get(name)
    if gone is not None and not (hides_deleted and name in executor.queues.deleted):
        return gone
    for pairs in (executor.topics.by_queue, executor.schedules.keys):
        # The pairs are sorted, and begin with the name of a queue. Find this name's first one.
        pair = pairs.first_after((name,))
        if pair is not None and pair[0] == name:
            return _EMPTY
    return None


def _sort_value(number: int) -> int:
    """Return the number to sort by. NOT_KNOWN counts as 0, which is listed last."""
    if number == NOT_KNOWN:
        return 0
    return number


class QueuePage:
    """The scan for one page. Call `go_on` until it returns False, and then `tables`.

    `page` is the client's query: the filters, the sort column (`order`), and the end of the
    previous page. `limit` is the most queues on the page, and `now_ms` is the replicated time.
    """

    def __init__(self, page: Page, limit: int, now_ms: int):
        self._query = page
        self._limit = limit
        self._now_ms = now_ms
        self._column: int | None = None  # the index of the sort column; None: sort by name
        if page.order:
            self._column = QUEUE_COLUMNS.index(page.order)
        self._breaks_ties = page.order == "ready"  # whether the sort keys have tie ranks
        # The names to visit. The first call of `go_on` collects them, so later queues are missed.
        self._names: list[bytes] | None = None
        self._next_position = 0  # in `_names`

        # The sort keys of the queues that may be on the page. `_keep_best` drops the surplus.
        self._candidate_keys: list[_Key] = []
        self._worst: _Key | None = None  # a queue that sorts after this cannot be on the page
        # The sort key of the previous page's last queue, or None on the first page. `page.after` is
        # only that queue's name. Its sort key also depends on the machine, so `_begin` sets this.
        self._after: _Key | None = None

        # The totals of all queues that match the filters.
        self._count = 0  # the number of queues that are listed on this page or any other
        self._sums: Sequence[int] = counts_of(_EMPTY)  # the queues' counts, summed by column
        self._events: Sequence[int] = NO_EVENTS  # the queues' events, summed likewise
        self._dead_ready = 0  # the ready messages in dead-letter queues with the default name
        self._paused_count = 0
        # The dead-letter queues that the visited queues name in their settings. A custom name does
        # not show that a queue holds dead letters, and several queues may share one. So the names
        # are collected, and `_custom_dead_ready` sums their ready messages after the scan.
        self._dead_names_in_settings: set[bytes] = set()

        self._seen: set[bytes] = set()  # the names visited so far; used only with `fold_dead`
        # Whether this is the first page of a scan without filters and without `fold_dead`. Only
        # that page has notes and the largest queues. `part` filters names by a substring.
        self.is_whole = not (
            page.prefix or page.part or page.has_ready or page.after or page.fold_dead
        )
        self._note_finder: NoteFinder | None = None
        if self.is_whole:
            self._note_finder = NoteFinder(now_ms)
        self._largest = LargestQueues()

    def go_on(self, machine: Machine) -> bool:
        """Visit the next queues, and return whether any are left."""
        if self._names is None:
            self._names = self._begin(machine)
        start = self._next_position
        self._next_position += QUEUES_A_STEP
        names = self._matching(self._names[start : self._next_position])
        if self._query.fold_dead:
            # Replace NAME.dead by NAME if it gets NAME's dead letters, and filter again. The first
            # filtering has lost nothing, because NAME.dead passes the filters whenever NAME does.
            folded: dict[bytes, None] = {}  # an ordered set
            for name in names:
                if name.endswith(DEAD_LETTER_ENDING):
                    folded[_folded_name(name, machine)] = None
                else:
                    folded[name] = None
            names = self._matching([name for name in folded if name not in self._seen])
            self._seen.update(names)
        self._visit(names, machine)
        return self._next_position < len(self._names)

    def _matching(self, names: list[bytes]) -> list[bytes]:
        """Return the names that pass the query's name filters."""
        prefix = self._query.prefix
        substring = self._query.part
        if prefix:
            names = [name for name in names if name.startswith(prefix)]
        if substring:
            names = [name for name in names if substring in name]
        return names

    def _begin(self, machine: Machine) -> list[bytes]:
        """Start the scan, and return the names of all queues that may be listed."""
        query = self._query
        executor = machine.executor
        queues = executor.queues
        if query.after:
            self._after = self._previous_page_end(machine)
        wants_only_ready = query.has_ready
        if wants_only_ready:  # vanished queues are empty, so they count neither as rows nor in sums
            return list(queues.by_name)
        has_name_filter = query.prefix or query.part
        if not has_name_filter:
            # The totals include queues that vanished long ago. `forgotten` has their summed counts.
            self._add_to_sums([counts_of(queues.forgotten)], [queues.forgotten.events])
        subscribed_or_scheduled = {
            name for name, _ in chain(executor.topics.by_queue, executor.schedules.keys)
        }
        without_queue = subscribed_or_scheduled.difference(queues.by_name, queues.gone)
        return [*queues.gone, *queues.by_name, *without_queue]

    def _previous_page_end(self, machine: Machine) -> _Key:
        """Return the sort key of the queue that ended the previous page."""
        query = self._query
        name = query.after
        sort_column = query.order  # "": by name
        number = 0
        if sort_column:
            number = query.after_number  # the queue's value in that column on the previous page
        queue = machine.executor.queues.by_name.get(name)
        if sort_column == OLDEST_READY_MS and queue is not None:
            # All messages have become older since the previous page, so use the current age. If
            # the oldest message has left meanwhile, the old age still marks the end of that page.
            number = max(number, _sort_value(oldest_ready_ms(queue, self._now_ms)))
        queue = queue or self._absent_queue(name, machine) or _EMPTY
        return -number, self._tie_rank(name, queue, machine), name

    def _absent_queue(self, name: bytes, machine: Machine) -> Queue | None:
        """Return an empty queue for a name that is listed although no such queue exists.

        Return None if the name is not listed.
        """
        queue = _stand_in(name, machine, hides_deleted=self._query.fold_dead)
        if (
            queue is None
            and self._query.fold_dead
            and name + DEAD_LETTER_ENDING in machine.executor.queues.by_name
        ):
            return _EMPTY  # the row stands for its dead-letter queue
        return queue

    def _tie_rank(self, name: bytes, queue: Queue, machine: Machine) -> int:
        """Return a queue's rank among queues with equally many ready messages. 0 comes first.

        On the dashboard, queues with dead letters have the ranks 0 (active), 1 (idle) and 2 (idle
        and vanished). Queues without dead letters follow in the same order, as 3 to 5.

        On other pages, the ranks are 0 (existing), 1 (existing, and Celery's own), 2 (vanished but
        recently active) and 3 (vanished and idle).
        """
        if not self._breaks_ties:
            return 0
        has_vanished = name in machine.executor.queues.gone
        if self._query.fold_dead:
            # A queue whose consumers keep up vanishes after each message, and must keep its place.
            if _is_active(queue, self._now_ms):
                rank = 0
            elif not has_vanished:
                rank = 1
            else:
                rank = 2
            if not _count_dead_letters(name, queue, machine):
                rank += 3
            return rank
        if not has_vanished:
            return 1 if is_celery_internal(name) else 0
        if _is_active(queue, self._now_ms):
            return 2
        return 3

    def _hides(self, name: bytes, queue: Queue, machine: Machine) -> bool:
        """Return whether to leave this queue, which is one of Celery's own, out of the list."""
        is_for_dashboard = self._query.fold_dead
        if is_for_dashboard:
            has_backlog = oldest_ready_ms(queue, self._now_ms) >= BACKLOG_MS
            needs_attention = has_backlog or _count_dead_letters(name, queue, machine)
            return not needs_attention
        has_vanished = name in machine.executor.queues.gone
        if not has_vanished:
            return False
        if is_celery_replies(name):  # a reply queue is used only briefly, and will not come back
            return True
        # A queue for Celery's commands or events vanishes between any two messages, so it stays
        # listed while it is active.
        return not _is_active(queue, self._now_ms)

    def _visit(self, names: list[bytes], machine: Machine) -> None:
        """Add these queues to the totals and the notes, and keep those that may be on the page.

        A queue is a candidate if its sort key is after `_after`, the end of the previous page, and
        before `_worst`, the last key that is known to fit on this page.
        """
        queues = machine.executor.queues
        column = self._column
        only_ready = self._query.has_ready  # a filter: list only queues with ready messages
        breaks_ties = self._breaks_ties
        all_counts = []
        all_events = []
        candidates_for_largest = []
        for name in names:
            queue = queues.by_name.get(name) or self._absent_queue(name, machine)
            if queue is None:
                continue
            counts = counts_of(queue)
            events = queue.events
            ready = counts[0]
            if only_ready and not ready:
                continue

            # A hidden queue counts only for the sums.
            is_hidden = False
            if is_celery_internal(name):
                counts, events = _measure(name, queue)  # leaves out the traffic of health checks
                is_hidden = self._hides(name, queue, machine)
            all_counts.append(counts)
            all_events.append(events)
            if is_hidden:
                continue

            self._count += 1
            if self._note_finder is not None:  # this page also has notes and the largest queues
                self._note_finder.check(name, queue, ready, machine)
                candidates_for_largest.append((name, queue))
            if name.endswith(DEAD_LETTER_ENDING) and _folded_name(name, machine) != name:
                self._dead_ready += ready  # it is another queue's default dead-letter queue
            if queue.settings is not None:
                self._paused_count += queue.settings.paused  # the setting is 0 or 1
                self._dead_names_in_settings.add(queue.settings.dead_letter)

            if column is None:  # the list is sorted by name
                number = 0
            elif column < _SIZE_COUNT:  # the first columns are the first counts
                number = counts[column]
            else:
                number = _sort_value(self._row(name, queue, machine)[column])
            # The tie rank is slow to compute. Skip it if even rank 0 would not get onto the page.
            key = -number, 0, name
            if breaks_ties and (self._worst is None or key < self._worst):
                key = -number, self._tie_rank(name, queue, machine), name
            if self._worst is not None and key >= self._worst:
                continue
            if self._after is None or key > self._after:
                self._candidate_keys.append(key)

        self._add_to_sums(all_counts, all_events)
        self._largest.add(candidates_for_largest)
        if len(self._candidate_keys) > 2 * self._limit:
            self._keep_best()

    def _add_to_sums(self, counts: list[tuple[int, ...]], events: list[list[int] | None]) -> None:
        """Add some queues' counts and events to the totals, column by column."""
        self._sums = [sum(column) for column in zip(self._sums, *counts, strict=True)]
        recorded_events = filter(None, events)  # None is a queue without events
        self._events = [sum(column) for column in zip(self._events, *recorded_events, strict=True)]

    def _keep_best(self) -> None:
        """Sort the candidates, and drop those that do not fit on the page."""
        self._candidate_keys.sort()
        if len(self._candidate_keys) >= self._limit:
            del self._candidate_keys[self._limit :]
            self._worst = self._candidate_keys[-1]

    def _row(self, name: bytes, queue: Queue, machine: Machine) -> tuple[int, ...]:
        """Return a queue's statistics, in the order of QUEUE_COLUMNS."""
        counts, events = _measure(name, queue)
        return (
            *counts[:_SIZE_COUNT],  # the current sizes, such as the ready messages
            _count_dead_letters(name, queue, machine),
            oldest_ready_ms(queue, self._now_ms),
            *_event_columns(counts, events or NO_EVENTS, machine),
            counts[-1],  # the messages that wait behind others of their group
            int(is_paused(queue)),
        )

    def _custom_dead_ready(self, machine: Machine) -> int:
        """Return the number of ready messages in the dead-letter queues with custom names.

        Settings may also name the default, NAME.dead, but `_dead_ready` has counted that already.
        """
        by_name = machine.executor.queues.by_name
        # `_folded_name` changes a name only if it is such a default.
        return sum(
            by_name[name].ready()
            for name in self._dead_names_in_settings
            if name in by_name and _folded_name(name, machine) == name
        )

    def tables(self, machine: Machine) -> list[Table]:
        """Return the tables of the reply, once `go_on` has visited all queues."""
        self._keep_best()
        queues = machine.executor.queues
        rows = []
        for _, _, name in self._candidate_keys:
            queue = queues.by_name.get(name) or self._absent_queue(name, machine)
            if queue is not None:
                rows.append((name, self._row(name, queue, machine)))

        # The numbers may have changed since the queues were visited, so sort the rows again.
        column = self._column
        if column is not None:
            tie_ranks = {name: rank for _, rank, name in self._candidate_keys}

            def sort_key(row: tuple[bytes, tuple[int, ...]]) -> _Key:
                name, values = row
                return -_sort_value(values[column]), tie_ranks[name], name

            rows.sort(key=sort_key)

        totals = (
            self._count,
            *self._sums[:_SIZE_COUNT],
            *_event_columns(self._sums, self._events, machine),
            self._sums[-1],  # the messages that wait behind others of their group
            self._dead_ready,
            self._paused_count,
            self._custom_dead_ready(machine),
        )
        tables = [
            Table(QUEUES, QUEUE_COLUMNS, rows),
            Table(ALL_QUEUES, _ALL_COLUMNS, [(b"", totals)]),
        ]
        if self._note_finder is not None:  # this is the first page of an unfiltered scan
            tables += note_tables(self._note_finder.notes())
            tables.append(self._largest.table())
        return tables


def _event_columns(
    counts: Sequence[int], events: Sequence[int], machine: Machine
) -> tuple[int, ...]:
    """Return the values of EVENT_COLUMNS. `counts` is a result of `counts_of`, or a sum of them."""
    if not machine.executor.queues.is_counting:  # this node has not begun to count events yet
        return (0,) * len(EVENT_COLUMNS)
    # Three counts follow the sizes. Since counting began: the change in the number of all messages,
    # the change in the number of leased ones, and the number of completed ones.
    message_growth, lease_growth, completed = counts[_SIZE_COUNT:-1]
    return derive_event_columns(message_growth, lease_growth, completed, events)
