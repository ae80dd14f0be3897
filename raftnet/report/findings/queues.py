"""The findings of the command `why` about queues: losses, dead letters, no consumer, a long job, a
pause. None is marked as `wrong`, because the cluster itself works.

While the leader scans its queues, it writes a *note* about each queue with such a problem
(node/serving/queuenotes.py). The notes arrive in its statistics, which a token with a prefix cannot
read. In a note about dead letters, `queue` is the dead-letter
queue and `origin` the queue that they came from. In other notes `origin` is empty.
"""

from collections import Counter
from collections.abc import Iterator

from raftnet.input.quoting import queue_option
from raftnet.report.clusterview import ClusterView, Finding
from raftnet.report.statusview import duration
from raftnet.report.words import counted, shown, shown_name
from raftnet.wire.queuenotes import LossCause, NoteKind, QueueNote, notes_in
from raftnet.wire.queueresults import Reason

NOTE_KINDS = {kind.name.lower(): kind for kind in NoteKind}  # by the kind of their findings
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
    if view.leader is None:
        return []
    statistics = view.look.statistics.get(view.server)  # `server` is the leader's address
    if statistics is None:
        return []
    return notes_in(statistics)


def queue_notes(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Yield a finding for each of the leader's notes. The leader names only some queues of each
    kind, so the last finding of a kind also says how many more there are."""
    notes = notes_of(now)
    named_count = Counter(note.kind for note in notes)
    last_of_kind = {note.kind: note for note in notes}
    for note in notes:
        text = (
            f"the queue {shown_name(note.origin or note.queue)} {_PROBLEMS[note.kind]}: "
            f"{facts(note)}"
        )
        # `note.queues` counts all queues with this problem, including those without a note.
        unnamed = note.queues - named_count[note.kind]
        if note is last_of_kind[note.kind] and unnamed > 0:
            text += f"; the same applies to {counted(unnamed, 'more queue')}"
        yield Finding(NoteKind(note.kind).name.lower(), text, _advice(note), wrong=False)


def facts(note: QueueNote) -> str:
    """Return the details of a note, without the name of its queue."""
    age = duration(max(1_000, note.age_ms))
    if note.kind == NoteKind.NEW_DEAD_LETTERS:
        if note.text:
            reason = f'"{shown(note.text)}"'
        else:
            reason = _REASONS.get(note.reason, "no reason")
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
        text = f"{counted(note.messages, 'message')} ready"
        if note.age_ms:
            text += f", the oldest for {age}"
        return text
    consumer = ""
    if note.text:  # in a note about a long job, this is the consumer's name
        consumer = f" by {shown_name(note.text)}"
    return f"message {note.message_id} has been leased{consumer} for {age}"


def loss_advice(note: QueueNote) -> str:
    """Return the cause of a queue's losses, and what to do."""
    return _LOSS_ADVICE.get(note.reason, "Check its consumers")


def _advice(note: QueueNote) -> str:
    """Return what to do about a note. Commands are left out if the queue's name cannot be written
    on a command line."""
    if note.kind == NoteKind.LOSING_MESSAGES:
        return loss_advice(note)
    option = queue_option(note.queue)
    if note.kind == NoteKind.NEW_DEAD_LETTERS:
        if option:
            return f"Show them with `inspect {option}`, and retry them with `redrive {option}`"
        return "Retry or delete them"
    if note.kind == NoteKind.PAUSED:
        if option:
            return f"Continue its deliveries with `unpause {option}`"
        return "Unpause it"
    if note.kind == NoteKind.NO_CONSUMER:
        if option:
            return f"Start a consumer, or show the messages with `inspect {option}`"
        return "Start a consumer"
    # The remaining kind is LONG_JOB.
    advice = "If the consumer is stuck, stop it, and the job is retried when its lease expires"
    if option:
        advice += f". Show the job with `inspect {option} --id {note.message_id}`"
    return advice
