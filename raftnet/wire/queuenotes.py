"""The tables in which a STATISTICS_REPLY names queues that need attention (peers.md, Queue notes).

Only row names can hold text. So a second table lists the texts, and notes refer to them by number.
"""

from enum import IntEnum
from typing import NamedTuple

from raftnet.wire.statistics import Statistics, Table

_NOTES, _TEXTS = "queue_notes", "queue_note_texts"


class NoteKind(IntEnum):
    """The reason for a note. Part of the protocol: never renumber."""

    NEW_DEAD_LETTERS = 1
    NO_CONSUMER = 2
    LONG_JOB = 3
    PAUSED = 4
    LOSING_MESSAGES = 5


class LossCause(IntEnum):
    """Why no message of a queue with the note LOSING_MESSAGES is acknowledged."""

    NO_CONSUMER = 1
    PAUSED = 2
    NO_PROGRESS = 3  # it has consumers


class QueueNote(NamedTuple):
    """A queue that needs attention. Its subject is the newest dead letter, the oldest ready
    message, the oldest lease, or the first message that was lost."""

    queue: bytes
    origin: bytes  # the queue that the dead letter came from
    text: bytes  # the dead letter's reason, or the lease's consumer
    kind: int
    messages: int  # ready; for LONG_JOB leased, and for LOSING_MESSAGES expired
    age_ms: int  # of the subject
    message_id: int = 0  # of the dead letter or the leased message
    reason: int = 0  # the dead letter's queueresults.Reason, or a LossCause
    is_direct: int = 0  # 1: `queue` is the current dead-letter queue of `origin`
    queues: int = 0  # all queues with a note of this kind, including those not named


_COLUMNS = QueueNote._fields[1:]


def note_tables(notes: list[QueueNote]) -> list[Table]:
    """Return the tables for these notes; none if there are no notes."""
    if not notes:
        return []
    texts = dict.fromkeys(text for note in notes for text in (note.origin, note.text) if text)
    numbers = {text: number for number, text in enumerate(texts, 1)}
    return [
        Table(
            _NOTES,
            _COLUMNS,
            [
                (note.queue, (numbers.get(note.origin, 0), numbers.get(note.text, 0), *note[3:]))
                for note in notes
            ],
        ),
        Table(_TEXTS, ("number",), [(text, (number,)) for text, number in numbers.items()]),
    ]


def notes_in(statistics: Statistics) -> list[QueueNote]:
    """Return the notes in a reply. Unknown kinds and columns are ignored."""
    texts = {row.get("number"): text for text, row in statistics.rows(_TEXTS).items()}
    notes = []
    for table in statistics.tables:
        for queue, values in table.rows if table.name == _NOTES else ():  # a name may repeat
            row = dict(zip(table.columns, values, strict=True))
            origin, text, *numbers = (row.get(column, 0) for column in _COLUMNS)
            if row.get("kind") in tuple(NoteKind):
                notes.append(
                    QueueNote(queue, texts.get(origin, b""), texts.get(text, b""), *numbers)
                )
    return notes
