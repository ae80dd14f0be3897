"""The findings of `why` about queues: losses, dead letters, no consumer, a long job, a pause.

They are notes, never `wrong`: the cluster itself works. The leader finds them while it scans its
queues (node/serving/queuenotes.py). Older nodes do not, and a token with a prefix cannot read
statistics.
"""

from collections import Counter
from collections.abc import Iterator

from raftnet.input.shellwords import queue_option
from raftnet.report.clusterview import ClusterView, Finding
from raftnet.report.statusview import duration
from raftnet.wire.queuenotes import LossCause, NoteKind, QueueNote, notes_in
from raftnet.wire.queueresults import Reason

NOTE_KINDS = {kind.name.lower(): kind for kind in NoteKind}  # by the kind of their findings
_TEXT_MAX = 80  # characters of a name, a consumer or a reason
_PROBLEMS: dict[int, str] = {
    NoteKind.NEW_DEAD_LETTERS: "has new dead letters",
    NoteKind.NO_CONSUMER: "has no consumer",
    NoteKind.LONG_JOB: "has a long-running job",
    NoteKind.PAUSED: "is paused",
    NoteKind.LOSING_MESSAGES: "is losing messages",
}
_LOSS_ADVICE: dict[int, str] = {
    LossCause.NO_CONSUMER: "It has no consumer. Start one, or stop sending to this queue",
    LossCause.PAUSED: "It is paused. Unpause it, or stop sending to this queue",
    LossCause.NO_PROGRESS: (
        "Check whether its jobs hang or fail, and whether the messages' time "
        "to live is shorter than their delay"
    ),
}
_REASONS: dict[int, str] = {
    Reason.LEASE_EXPIRED: "its lease expired",
    Reason.NACKED: "it was nacked",
    Reason.TTL_EXPIRED: "its TTL expired",
    Reason.OVERFLOW: "its queue was full",
    Reason.REJECTED: "it was rejected",
}


def notes_of(view: ClusterView) -> list[QueueNote]:
    """Return the leader's notes, the most important first."""
    told = view.look.statistics.get(view.server) if view.leader is not None else None
    return [] if told is None else notes_in(told)


def queue_notes(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report each queue that the leader names, and how many more have the same note."""
    notes = notes_of(now)
    named = Counter(note.kind for note in notes)
    last = {note.kind: note for note in notes}
    for note in notes:
        text = (
            f"the queue {shown_name(note.origin or note.queue)} {_PROBLEMS[note.kind]}: "
            f"{facts(note)}"
        )
        if note is last[note.kind] and (more := note.queues - named[note.kind]) > 0:
            text += f"; the same applies to {counted(more, 'more queue')}"
        yield Finding(NoteKind(note.kind).name.lower(), text, _advice(note), wrong=False)


def facts(note: QueueNote) -> str:
    """Return the details of a note, without the name of its queue."""
    age = duration(max(1_000, note.age_ms))
    if note.kind == NoteKind.NEW_DEAD_LETTERS:
        reason = f'"{shown(note.text)}"' if note.text else _REASONS.get(note.reason, "no reason")
        return (
            f"{counted(note.messages, 'message')} in {shown_name(note.queue)}, the newest "
            f"{age} ago ({reason})"
        )
    if note.kind == NoteKind.LOSING_MESSAGES:
        return (
            f"{counted(note.messages, 'message')} expired in the last {age}, and none was "
            "acknowledged"
        )
    if note.kind in (NoteKind.NO_CONSUMER, NoteKind.PAUSED):
        oldest = f", the oldest for {age}" if note.age_ms else ""
        return f"{counted(note.messages, 'message')} ready{oldest}"
    consumer = f" by {shown_name(note.text)}" if note.text else ""
    return f"message {note.message_id} has been leased{consumer} for {age}"


def loss_advice(note: QueueNote) -> str:
    """Return the cause of a queue's losses, and what to do."""
    return _LOSS_ADVICE.get(note.reason, "Check its consumers")


def _advice(note: QueueNote) -> str:
    if note.kind == NoteKind.LOSING_MESSAGES:
        return loss_advice(note)
    option = queue_option(note.queue)
    if note.kind == NoteKind.NEW_DEAD_LETTERS:
        return (
            f"Show them with `inspect {option}`, and retry them with `redrive {option}`"
            if option
            else "Retry or delete them"
        )
    if note.kind == NoteKind.PAUSED:
        return f"Continue its deliveries with `unpause {option}`" if option else "Unpause it"
    if note.kind == NoteKind.NO_CONSUMER:
        return "Start a consumer" + (
            f", or show the messages with `inspect {option}`" if option else ""
        )
    return "If the consumer is stuck, stop it, and the job is retried when its lease expires" + (
        f". Show the job with `inspect {option} --id {note.message_id}`" if option else ""
    )


def counted(count: int, noun: str) -> str:
    """Return a count with its noun, such as "1,200 messages"."""
    return f"{count:,} {noun}{'s' * (count != 1)}"


def shown(data: bytes, length_max: int = _TEXT_MAX) -> str:
    """Return the start of a user's text, with unprintable characters escaped."""
    text = "".join(
        each if each.isprintable() else ascii(each)[1:-1]
        for each in data.decode("utf-8", "backslashreplace")
    )
    return text if len(text) <= length_max else text[: length_max - 3] + "..."


def shown_name(name: bytes, length_max: int = _TEXT_MAX) -> str:
    """Return a name like `shown`, in quotes if it has a space."""
    text = shown(name, length_max)
    return f'"{text}"' if " " in text else text
