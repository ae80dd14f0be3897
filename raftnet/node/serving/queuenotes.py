"""Finds the queues that need attention, during the scan of all queues for a STATISTICS request.

A note depends only on the queue's current state, its record of losses and the cluster time, so
nothing is stored between scans and nothing is written to the log. The work per queue does not grow
with its messages.
"""

from bisect import insort
from typing import Any

from raftnet.machine.contents.expiryseries import ExpirySeries
from raftnet.machine.contents.message import Message
from raftnet.machine.contents.queue import Queue
from raftnet.machine.contents.queuelosses import (
    CONSUMER_SEEN_MS,
    current_losses,
    has_consumer,
    is_served,
)
from raftnet.machine.contents.settings import DEAD_LETTER_ENDING
from raftnet.machine.machine import Machine
from raftnet.wire.celeryqueues import is_celery_internal
from raftnet.wire.queuenotes import LossCause, NoteKind, QueueNote
from raftnet.wire.statistics import NOT_KNOWN

DEAD_LETTERS_NEW_MS = 24 * 3_600_000
NO_CONSUMER_MS = CONSUMER_SEEN_MS
LONG_JOB_MS = 3_600_000
LOSSES_MIN = 3  # fewer expiries are no series
NO_PROGRESS_MS = 600_000  # messages may expire for this long while a consumer runs a job
# A series has ended if its next expiry is overdue. The time allowed lies between these two.
LOSSES_END_MS_MIN = 300_000
LOSSES_END_MS_MAX = 25 * 3_600_000
NAMED_MAX = 5  # queues of each kind in a reply
_KEPT = 50  # candidates of each kind; some may turn out to be dead-letter queues
_EMPTY = Queue()  # never changed


def oldest_ready_ms(queue: Queue, now_ms: int) -> int:
    """Return the age, without delays, of the oldest message that may be next: of each priority the
    first plain one, and the first of the others. 0: nothing is ready; or NOT_KNOWN."""
    if queue.ordinary and queue.ids:
        oldest = queue.sent_ms(queue.ids[0], 0)
        return max(0, now_ms - oldest) if oldest else NOT_KNOWN
    sent = []
    for priority, level in ((0, queue), *(queue.levels or {}).items()):
        if level.ids:
            sent.append(queue.sent_ms(level.ids[0], priority))
        if level.special is not None:
            first: Any = level.special.first()
            sent.append(first[1].ready_ms or first[1].sent_ms)
    if not sent:
        return 0
    oldest = min(sent)
    return max(0, now_ms - oldest) if oldest else NOT_KNOWN


def _newest_dead_letter(queue: Queue) -> Message | None:
    """Return the newest ready message that is not plain, if it is a dead letter."""
    newest: list[Any] = [
        level.special.last()
        for level in (queue, *(queue.levels or {}).values())
        if level.special is not None
    ]
    message = max(newest)[1] if newest else None
    return message if message is not None and message.origin and message.history else None


def _keeps_losing(queue: Queue, losses: ExpirySeries, now_ms: int) -> bool:
    """Return whether a series of expiries is long enough for a note, and is likely to continue."""
    if is_served(queue, now_ms) and not losses.was_served:  # somebody has just repaired it
        return False
    lasts_ms_min = NO_PROGRESS_MS if losses.was_served else NO_CONSUMER_MS
    if losses.count < LOSSES_MIN or losses.last_ms - losses.first_ms < lasts_ms_min:
        return False
    overdue_ms = min(max(2 * losses.longest_gap_ms, LOSSES_END_MS_MIN), LOSSES_END_MS_MAX)
    return now_ms - losses.last_ms <= overdue_ms


def _loss_cause(queue: Queue, now_ms: int) -> LossCause:
    if is_served(queue, now_ms):
        return LossCause.NO_PROGRESS
    if queue.settings is not None and queue.settings.paused:
        return LossCause.PAUSED
    return LossCause.NO_CONSUMER


class _Worst:
    """The queues with one kind of note. The largest size is the worst, then the first name."""

    def __init__(self) -> None:
        self.names: set[bytes] = set()
        self._kept: list[tuple[int, QueueNote]] = []  # the negative size, and the note

    def count(self, name: bytes, size: int) -> bool:
        """Count a queue, and return whether its note is among the worst so far."""
        self.names.add(name)
        kept = self._kept
        return len(kept) < _KEPT or (-size, name) < (kept[-1][0], kept[-1][1].queue)

    def add(self, size: int, note: QueueNote) -> None:
        """Keep a note that is among the worst."""
        insort(self._kept, (-size, note))
        del self._kept[_KEPT:]

    def notes(self) -> list[QueueNote]:
        """Return the worst notes."""
        return [
            note._replace(queues=len(self.names))
            for _, note in self._kept
            if note.queue in self.names
        ][:NAMED_MAX]


class NoteFinder:
    """The notes of one scan. `now_ms` is the cluster time."""

    def __init__(self, now_ms: int) -> None:
        self._now_ms = now_ms
        self._dead, self._idle, self._long, self._paused = _Worst(), _Worst(), _Worst(), _Worst()
        self._losing = _Worst()
        self._configured_dead: set[bytes] = set()

    def check(self, name: bytes, queue: Queue, ready: int, machine: Machine) -> None:
        """Record the notes of a queue that has `ready` ready messages."""
        if queue.settings is not None and (dead := queue.settings.dead_letter):
            self._configured_dead.add(dead)
            self._idle.names.discard(dead)
        is_paused = queue.settings is not None and queue.settings.paused
        if is_paused and self._paused.count(name, ready):
            age_ms = oldest_ready_ms(queue, self._now_ms)
            self._paused.add(
                ready,
                QueueNote(
                    name, b"", b"", NoteKind.PAUSED, ready, 0 if age_ms == NOT_KNOWN else age_ms
                ),
            )
        if queue.leased:
            self._check_leases(name, queue, machine)
        if queue.losses is not None:
            self._check_losses(name, queue)
        if not ready:
            return
        if not queue.ordinary and (letter := _newest_dead_letter(queue)) is not None:
            self._check_dead_letter(name, letter, ready, machine)
        elif not (
            has_consumer(queue, self._now_ms)
            or is_paused
            or name.endswith(DEAD_LETTER_ENDING)
            or name in self._configured_dead
            or is_celery_internal(name)
        ):  # its owner has died, and its messages expire
            age_ms = oldest_ready_ms(queue, self._now_ms)
            if NO_CONSUMER_MS < age_ms != NOT_KNOWN and self._idle.count(name, age_ms):
                self._idle.add(
                    age_ms, QueueNote(name, b"", b"", NoteKind.NO_CONSUMER, ready, age_ms)
                )

    def _check_leases(self, name: bytes, queue: Queue, machine: Machine) -> None:
        lease = next(queue.leases(machine.executor.leases))  # the oldest
        age_ms = self._now_ms - lease.taken_ms
        if age_ms > LONG_JOB_MS and self._long.count(name, age_ms):
            self._long.add(
                age_ms,
                QueueNote(
                    name,
                    b"",
                    lease.consumer,
                    NoteKind.LONG_JOB,
                    len(queue.leased or ()),
                    age_ms,
                    lease.message.id,
                ),
            )

    def _check_losses(self, name: bytes, queue: Queue) -> None:
        losses = current_losses(queue)
        if losses is None or not _keeps_losing(queue, losses, self._now_ms):
            return
        if not is_celery_internal(name) and self._losing.count(name, losses.count):
            self._losing.add(
                losses.count,
                QueueNote(
                    name,
                    b"",
                    b"",
                    NoteKind.LOSING_MESSAGES,
                    losses.count,
                    self._now_ms - losses.first_ms,
                    reason=_loss_cause(queue, self._now_ms),
                ),
            )

    def _check_dead_letter(
        self, name: bytes, letter: Message, ready: int, machine: Machine
    ) -> None:
        # Each failed delivery from the dead-letter queue has added an event after the arrival.
        arrival = letter.history[max(0, len(letter.history) - 1 - letter.deliveries)]
        age_ms = max(0, self._now_ms - arrival.ended_ms)
        if age_ms <= DEAD_LETTERS_NEW_MS and self._dead.count(name, ready):
            executor, origin = machine.executor, letter.origin
            is_direct = name == executor.deliveries.dead_letters_of(
                origin, executor.queues.by_name.get(origin, _EMPTY)
            )
            self._dead.add(
                ready,
                QueueNote(
                    name,
                    origin,
                    arrival.text,
                    NoteKind.NEW_DEAD_LETTERS,
                    ready,
                    age_ms,
                    letter.id,
                    arrival.reason,
                    is_direct,
                ),
            )

    def notes(self) -> list[QueueNote]:
        """Return the worst notes of each kind, the most important kind first."""
        return [
            *self._losing.notes(),
            *self._dead.notes(),
            *self._idle.notes(),
            *self._long.notes(),
            *self._paused.notes(),
        ]
