"""Finds the queues that need attention, during the scan of all queues for a STATISTICS request.

A *note* reports one problem of a queue: it is losing messages by expiry, has new dead letters, has
no consumer, has a job that runs very long, or is paused.

A queue keeps its ready messages in one *level* per priority. The queue object itself is the level
of priority 0, and `queue.levels` has the others. A level has the ids of its *plain* messages, which
have only an id and a body, in `ids`. All other messages are *special*, and are in `special` as
sorted pairs (position, message). A queue is *ordinary* only if all its ready messages are plain and
have priority 0.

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
    """Return the age of the oldest message that may be delivered next, not counting its delay.

    The candidates are, for each priority, the first plain message and the first special one. Return
    0 if no message is ready, and NOT_KNOWN if the oldest one has no recorded time.
    """
    if queue.ordinary and queue.ids:
        priority = 0
        oldest_time_ms = queue.sent_ms(queue.ids[0], priority)  # looks up its enqueue time
    else:
        ready_times = []
        # Visit each priority: 0 is the queue itself.
        for priority, level in ((0, queue), *(queue.levels or {}).items()):
            if level.ids:
                ready_times.append(queue.sent_ms(level.ids[0], priority))
            if level.special is not None:
                first: Any = level.special.first()
                message = first[1]  # `ready_ms` is when a delayed or redriven one became ready
                ready_times.append(message.ready_ms or message.sent_ms)
        if not ready_times:
            return 0
        oldest_time_ms = min(ready_times)
    if not oldest_time_ms:  # 0 means that no time was recorded
        return NOT_KNOWN
    return max(0, now_ms - oldest_time_ms)


def _newest_dead_letter(queue: Queue) -> Message | None:
    """Return the queue's newest special ready message if it is a dead letter, and else None.

    Older messages are not examined, so that the work does not grow with the queue.
    """
    # The last (position, message) of each priority. The highest position is the newest.
    last_of_each_level: list[Any] = [
        level.special.last()
        for level in (queue, *(queue.levels or {}).values())
        if level.special is not None
    ]
    if not last_of_each_level:
        return None
    message: Message = max(last_of_each_level)[1]
    # A dead letter has an origin, the queue that it came from, and a history of its failures.
    if message.origin and message.history:
        return message
    return None


def _keeps_losing(queue: Queue, losses: ExpirySeries, now_ms: int) -> bool:
    """Return whether a series of expiries is long enough for a note, and is likely to continue.

    A queue is *served* if it has a consumer and is not paused.
    """
    if is_served(queue, now_ms) and not losses.was_served:
        return False  # since the last expiry, a consumer has returned or the queue was resumed
    duration_ms_min = NO_CONSUMER_MS
    if losses.was_served:  # the queue was served at the last expiry
        duration_ms_min = NO_PROGRESS_MS  # wait longer for a note, because a job may just be slow
    if losses.count < LOSSES_MIN or losses.last_ms - losses.first_ms < duration_ms_min:
        return False
    # The series has ended if no message has expired for twice its longest gap, within bounds.
    quiet_ms_max = min(max(2 * losses.longest_gap_ms, LOSSES_END_MS_MIN), LOSSES_END_MS_MAX)
    return now_ms - losses.last_ms <= quiet_ms_max


def _loss_cause(queue: Queue, now_ms: int) -> LossCause:
    """Return the likely reason why the queue's messages expire."""
    if is_served(queue, now_ms):  # it has a consumer, and is not paused
        return LossCause.NO_PROGRESS
    if queue.settings is not None and queue.settings.paused:
        return LossCause.PAUSED
    return LossCause.NO_CONSUMER


class _Worst:
    """The `names` of all queues with one kind of note, and the worst of those notes.

    A note's *size* is a number of messages or an age. The largest size is the worst, and ties are
    broken by name.
    """

    def __init__(self) -> None:
        self.names: set[bytes] = set()
        self._kept: list[tuple[int, QueueNote]] = []  # (negated size, note), the worst first

    def is_among_worst(self, name: bytes, size: int) -> bool:
        """Return whether a queue's note would be among the worst so far.

        If so, the caller builds the note and passes it to `add`.
        """
        if len(self._kept) < _KEPT:
            return True
        last_negated_size, last_note = self._kept[-1]
        return (-size, name) < (last_negated_size, last_note.queue)

    def add(self, size: int, note: QueueNote) -> None:
        """Keep a note that is among the worst."""
        insort(self._kept, (-size, note))
        del self._kept[_KEPT:]

    def notes(self) -> list[QueueNote]:
        """Return the worst notes, each with the number of queues that have this kind of note."""
        # NoteFinder withdraws a note by removing its queue from `names`. It does that for "no
        # consumer" if the queue turns out to be a dead-letter queue, which needs no consumer.
        return [
            note._replace(queues=len(self.names))
            for _negated_size, note in self._kept  # the worst first
            if note.queue in self.names
        ][:NAMED_MAX]


class NoteFinder:
    """The notes of one scan. `now_ms` is the cluster time.

    Each kind of note has a collector. It has the `names` of all affected queues, but keeps only the
    worst notes, ranked by a number of messages or by an age.
    """

    def __init__(self, now_ms: int) -> None:
        self._now_ms = now_ms
        self._new_dead_letters = _Worst()
        self._no_consumer = _Worst()
        self._long_job_notes = _Worst()
        self._paused = _Worst()
        self._losing = _Worst()
        self._configured_dead: set[bytes] = set()  # the dead-letter queues that settings name

    def check(self, name: bytes, queue: Queue, ready: int, machine: Machine) -> None:
        """Record the notes of a queue that has `ready` ready messages."""
        settings = queue.settings
        if settings is not None and settings.dead_letter:
            # A dead-letter queue needs no consumer. The scan may have visited it already.
            self._configured_dead.add(settings.dead_letter)
            self._no_consumer.names.discard(settings.dead_letter)
        is_paused = settings is not None and settings.paused
        if is_paused:
            self._paused.names.add(name)
            if self._paused.is_among_worst(name, ready):
                age_ms = oldest_ready_ms(queue, self._now_ms)
                if age_ms == NOT_KNOWN:
                    age_ms = 0
                note = QueueNote(
                    name, origin=b"", text=b"", kind=NoteKind.PAUSED, messages=ready, age_ms=age_ms
                )
                self._paused.add(ready, note)
        if queue.leased:
            self._check_leases(name, queue, machine)
        if queue.losses is not None:
            self._check_losses(name, queue)
        if not ready:
            return

        if not queue.ordinary:  # it may hold dead letters
            letter = _newest_dead_letter(queue)
            if letter is not None:
                self._check_dead_letter(name, letter, ready, machine)
                return

        # The last check is for a missing consumer. Skip the queues that have one or need none.
        # Each of Celery's own queues belongs to one process. If that dies, the messages expire.
        if (
            has_consumer(queue, self._now_ms)
            or is_paused
            or name.endswith(DEAD_LETTER_ENDING)
            or name in self._configured_dead
            or is_celery_internal(name)
        ):
            return
        age_ms = oldest_ready_ms(queue, self._now_ms)
        is_overdue = age_ms > NO_CONSUMER_MS and age_ms != NOT_KNOWN
        if not is_overdue:
            return
        self._no_consumer.names.add(name)
        if self._no_consumer.is_among_worst(name, age_ms):
            note = QueueNote(
                name, origin=b"", text=b"", kind=NoteKind.NO_CONSUMER, messages=ready, age_ms=age_ms
            )
            self._no_consumer.add(age_ms, note)

    def _check_leases(self, name: bytes, queue: Queue, machine: Machine) -> None:
        """Record a note if the queue's oldest lease was taken more than LONG_JOB_MS ago."""
        oldest_lease = next(queue.leases(machine.executor.leases))
        age_ms = self._now_ms - oldest_lease.taken_ms
        if age_ms <= LONG_JOB_MS:
            return
        self._long_job_notes.names.add(name)
        if self._long_job_notes.is_among_worst(name, age_ms):
            note = QueueNote(
                queue=name,
                origin=b"",
                text=oldest_lease.consumer,
                kind=NoteKind.LONG_JOB,
                messages=len(queue.leased or ()),
                age_ms=age_ms,
                message_id=oldest_lease.message.id,
            )
            self._long_job_notes.add(age_ms, note)

    def _check_losses(self, name: bytes, queue: Queue) -> None:
        """Record a note if the queue's messages keep expiring."""
        losses = current_losses(queue)  # the expiries since the last acknowledgement
        if losses is None or not _keeps_losing(queue, losses, self._now_ms):
            return
        if is_celery_internal(name):  # Celery's messages for control and events are meant to expire
            return
        self._losing.names.add(name)
        if self._losing.is_among_worst(name, losses.count):
            note = QueueNote(
                queue=name,
                origin=b"",
                text=b"",
                kind=NoteKind.LOSING_MESSAGES,
                messages=losses.count,
                age_ms=self._now_ms - losses.first_ms,
                reason=_loss_cause(queue, self._now_ms),
            )
            self._losing.add(losses.count, note)

    def _check_dead_letter(
        self, name: bytes, letter: Message, ready: int, machine: Machine
    ) -> None:
        """Record a note if `letter`, the newest dead letter in the queue, arrived recently.

        `ready` is the number of ready messages in the queue.
        """
        # Find the event that brought the letter here. Each delivery from this queue has appended
        # one more event since. If the history is too short for that, use its oldest event.
        arrival = letter.history[max(0, len(letter.history) - 1 - letter.deliveries)]
        age_ms = max(0, self._now_ms - arrival.ended_ms)
        if age_ms > DEAD_LETTERS_NEW_MS:
            return
        self._new_dead_letters.names.add(name)
        if self._new_dead_letters.is_among_worst(name, ready):
            executor = machine.executor
            origin_queue = executor.queues.by_name.get(letter.origin, _EMPTY)
            # Whether this is the dead-letter queue of the queue in which the letter first failed.
            is_direct = name == executor.deliveries.dead_letters_of(letter.origin, origin_queue)
            note = QueueNote(
                queue=name,
                origin=letter.origin,
                text=arrival.text,
                kind=NoteKind.NEW_DEAD_LETTERS,
                messages=ready,
                age_ms=age_ms,
                message_id=letter.id,
                reason=arrival.reason,
                is_direct=is_direct,
            )
            self._new_dead_letters.add(ready, note)

    def notes(self) -> list[QueueNote]:
        """Return the worst notes of each kind, the most important kind first."""
        return [
            *self._losing.notes(),
            *self._new_dead_letters.notes(),
            *self._no_consumer.notes(),
            *self._long_job_notes.notes(),
            *self._paused.notes(),
        ]
