"""The tables in which a STATISTICS_REPLY names queues that need attention (peers.md, Queue notes).

A *note* reports one problem of one queue, such as new dead letters. A row of a table is a name and
some numbers. A note's row has the queue as its name, which leaves no place for the note's two
texts, `origin` and `text`. So a second table numbers the texts, and the note has their numbers.
"""

from enum import IntEnum
from typing import NamedTuple

from raftnet.wire.statistics import Statistics, Table

_NOTES_TABLE = "queue_notes"
_TEXTS_TABLE = "queue_note_texts"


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
    NO_PROGRESS = 3  # the queue has consumers


class QueueNote(NamedTuple):
    """A queue that needs attention. Its subject is the newest dead letter, the oldest ready
    message, the oldest lease, or the first message that was lost."""

    queue: bytes
    origin: bytes  # the queue that the dead letter came from
    text: bytes  # the dead letter's reason, or the lease's consumer
    kind: int
    messages: int  # counts ready messages; for LONG_JOB leased ones, for LOSING_MESSAGES expired
    age_ms: int  # the age of the subject
    message_id: int = 0  # the id of the dead letter or the leased message
    reason: int = 0  # the dead letter's queueresults.Reason, or a LossCause
    is_direct: int = 0  # 1: `queue` is the current dead-letter queue of `origin`
    queues: int = 0  # how many queues have a note of this kind, including unlisted ones


_COLUMNS = QueueNote._fields[1:]  # the queue is the name of the row


def note_tables(notes: list[QueueNote]) -> list[Table]:
    """Return the table of notes and the table of their texts, or [] if there are no notes."""
    if not notes:
        return []
    text_numbers: dict[bytes, int] = {}  # from 1, because 0 stands for the empty text
    for note in notes:
        for text in (note.origin, note.text):
            if text and text not in text_numbers:
                text_numbers[text] = len(text_numbers) + 1

    note_rows = []
    for queue, origin, text, *numbers in notes:
        values = (text_numbers.get(origin, 0), text_numbers.get(text, 0), *numbers)
        note_rows.append((queue, values))
    text_rows = [(text, (number,)) for text, number in text_numbers.items()]
    return [Table(_NOTES_TABLE, _COLUMNS, note_rows), Table(_TEXTS_TABLE, ("number",), text_rows)]


def notes_in(statistics: Statistics) -> list[QueueNote]:
    """Return the notes in a reply. Unknown kinds and columns are ignored."""
    # The rows of this table are named by their text. Invert it, to find a text by its number.
    texts = {row.get("number"): text for text, row in statistics.rows(_TEXTS_TABLE).items()}
    notes = []
    for table in statistics.tables:
        if table.name != _NOTES_TABLE:
            continue
        # `statistics.rows` would keep one row for each name, but a queue may have several notes.
        for queue, values in table.rows:
            row = dict(zip(table.columns, values, strict=True))
            origin_number, text_number, *numbers = (row.get(column, 0) for column in _COLUMNS)
            if row.get("kind") in tuple(NoteKind):
                origin = texts.get(origin_number, b"")
                text = texts.get(text_number, b"")
                notes.append(QueueNote(queue, origin, text, *numbers))
    return notes
