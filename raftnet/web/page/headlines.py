"""The findings about a cluster, in the order and colour in which the dashboard shows them.

A *report* is the result of one poll of the nodes. A *finding* is one statement of the command `why`
about it, and is `wrong` if it is a problem. A *note* is a finding about a queue. In a note about
dead letters, `queue` is the dead-letter queue and `origin` the queue that they came from. For the
dashboard, a finding becomes a dict. Its `level` is its colour: WELL is green, SOON is amber and NOW
is red. Its `steps` are the lines below it, each a pair of a text and a command or None.

The first finding is the headline. Red is for an outage, or for data in danger. Any other problem is
amber, and so are the notes about queues, except that a pause is no problem in itself. Notes of one
kind are joined, so they need little room. The headline is not green while the state shows a fault
that one of raftnet's Prometheus alerts reports (tests/report/test_alerts.py).
"""

from itertools import groupby
from urllib.parse import quote_from_bytes

from raftnet.report.backlogfindings import crowded_facts, old_facts
from raftnet.report.backlogs import CrowdedQueue, OldQueue
from raftnet.report.clusterview import Finding
from raftnet.report.findings import reachable_text
from raftnet.report.jsonforms import Object
from raftnet.report.kinds import FAILING, KINDS, NOW, SOON, WARNINGS, WELL
from raftnet.report.queuefindings import (
    NOTE_KINDS,
    counted,
    facts,
    loss_advice,
    notes_of,
    shown_name,
)
from raftnet.report.statusview import duration
from raftnet.report.taskviews import Failure, failures
from raftnet.web.observer.clusterreport import ClusterReport
from raftnet.web.page.sentences import finding_object
from raftnet.wire.queuenotes import NoteKind, QueueNote
from raftnet.wire.text.limits import DISK

_NAME_MAX = 30  # characters of a queue's name
# These findings stop writes if they are about the leader, or leave too few voters for a quorum.
_STOP_THE_LEADER = ("disk_full", "limit_reached", "apply_stands")
_STOP_A_VOTER = ("disk_full", "disk_stands", "voter_stuck")
# These findings are built here from their facts, with a link.
_ABOUT_QUEUES = (*NOTE_KINDS, FAILING, "old_messages", "held_calls")
# For each kind: the headline for one queue, the headline for several, and the queue's tab.
_NOTES: dict[int, tuple[str, str, str]] = {
    NoteKind.LOSING_MESSAGES: (
        "Queue {} is losing messages.",
        "Queue {} and {} are losing messages.",
        "ready",
    ),
    NoteKind.NEW_DEAD_LETTERS: (
        "Queue {} has new dead letters.",
        "Queue {} and {} have new dead letters.",
        "dead",
    ),
    NoteKind.NO_CONSUMER: (
        "Queue {} has no consumer.",
        "Queue {} and {} have no consumer.",
        "ready",
    ),
    NoteKind.LONG_JOB: (
        "Queue {} has a job running for over an hour.",
        "Queue {} and {} have jobs running for over an hour.",
        "running",
    ),
    NoteKind.PAUSED: ("Queue {} is paused.", "Queue {} and {} are paused.", "ready"),
}


def finding_objects(report: ClusterReport) -> list[Object]:
    """Return the report's findings for the dashboard, the most important first."""
    findings = [
        finding for finding in report.confirmed_findings if finding.kind not in _ABOUT_QUEUES
    ]
    notes = _notes_about_queues(report)
    outage_causes = _outage_causes(report)
    problems = []
    others = []
    for finding in findings:
        shown = finding_object(finding)
        if _is_problem(finding):
            if finding in outage_causes:
                shown["level"] = NOW
            problems.append(shown)
        else:
            others.append(shown)

    if problems:
        others = [other for other in others if other["kind"] != "all_well"]
        problems.sort(key=lambda problem: problem["level"] != NOW)  # red first
        if problems[0]["level"] != NOW:
            problems[0]["headline"] += " The cluster is still serving."
        return [*problems, *notes, *others]

    # Without problems, the first finding normally says that all is well.
    summary = others.pop(0)
    if summary["kind"] != "all_well":  # a shard that was removed
        return [summary]
    view = report.view
    if view.leader is not None:
        text = f"{view.leader.address} is the leader"
        if len(view.voters) > 1:
            text += f". {reachable_text(view)}."
        else:
            text += " and the only voter."
        summary["steps"] = [(text, None)]
    if all(note["level"] == WELL for note in notes):
        return [summary, *notes, *others]
    return [*notes, *others, summary | {"headline": "The cluster itself is healthy.", "steps": []}]


def _notes_about_queues(report: ClusterReport) -> list[Object]:
    """Return the findings about failing tasks and about queues, each with a link."""
    notes = [_failure_object(failure) for failure in failures(report.look.figures)]
    notes += [_old_queue_object(queue) for queue in report.look.backlogs.old]
    notes += [_crowded_queue_object(queue) for queue in report.look.backlogs.crowded]
    for _, same_kind in groupby(notes_of(report.view), lambda note: note.kind):
        notes.append(_note_object(list(same_kind)))
    return notes


def _is_problem(finding: Finding) -> bool:
    """Return whether a finding about nodes keeps the headline from being green."""
    if finding.wrong:
        return True
    # WARNINGS count as problems because an alert reports the same. The exception is a disk near its
    # limit: a large disk that is 90 % full may have ample room, so it has no alert.
    return finding.kind in WARNINGS and finding.limit != DISK


def _outage_causes(report: ClusterReport) -> list[Finding]:
    """Return the problems that keep the cluster from serving, and so are shown in red. Without a
    leader, that is all problems."""
    view = report.view
    wrong = [finding for finding in report.confirmed_findings if finding.wrong]
    if view.leader is None:
        return wrong
    causes = []
    for finding in wrong:
        # `server` is the address at which the leader was asked, which may differ from its own.
        is_about_leader = finding.address in (view.leader.address, view.server)
        stops_leader = is_about_leader and finding.kind in _STOP_THE_LEADER
        if stops_leader or finding.kind == "change_stuck":
            causes.append(finding)
    # Voters that cannot store writes cause an outage if too few others remain for a quorum.
    voters = {member.address for member in view.heard_voters}
    stopped = [
        finding for finding in wrong if finding.kind in _STOP_A_VOTER and finding.address in voters
    ]
    working_voters = voters - {finding.address for finding in stopped}
    if len(working_voters) < view.needed:
        causes += stopped
    return causes


def _failure_object(failure: Failure) -> Object:
    subject = failure.subject(_NAME_MAX)
    return {
        "kind": FAILING,
        "level": SOON,
        "link": "#/tasks",
        "headline": f"{subject[0].upper()}{subject[1:]} is failing.",
        "steps": [(f"{failure.facts}.", None)],
    }


def _old_queue_object(queue: OldQueue) -> Object:
    """Return the finding for a queue whose ready messages have waited too long."""
    tab = "ready"
    advice = "Check that its consumers are running."
    if queue.leased:
        tab = "running"
        advice = "If its running jobs hang, restart their workers. Otherwise add workers."
    return {
        "kind": "old_messages",
        "level": SOON,
        "link": _tab_link(queue.name, tab),
        "headline": f"Queue {shown_name(queue.name, _NAME_MAX)} is not keeping up.",
        "steps": [(f"{old_facts(queue)}.", None), (advice, None)],
    }


def _crowded_queue_object(queue: CrowdedQueue) -> Object:
    """Return the finding for a queue that is nearly full and has held calls. Such a call stays in
    the queue until its database transaction commits."""
    advice = "Raise the limit, or cancel those calls. A job's view says whether it is held."
    return {
        "kind": "held_calls",
        "level": SOON,
        "link": _tab_link(queue.name, "scheduled"),
        "headline": f"Queue {shown_name(queue.name, _NAME_MAX)} is running out of room.",
        "steps": [(f"{crowded_facts(queue)}.", None), (advice, None)],
    }


def _note_object(notes: list[QueueNote]) -> Object:
    """Return one finding for the notes of one kind, which come with the worst queue first. `link`
    leads to that queue. If there are several notes, `queues` lists them, and `more` counts the
    further queues that the leader did not name. A note's `queues` is the total of both."""
    first = notes[0]
    headline_for_one, headline_for_several, _ = _NOTES[first.kind]
    kind = NoteKind(first.kind).name.lower()
    finding = {"kind": kind, "level": KINDS[kind].level, "link": _link(first)}
    if len(notes) == 1:
        text = facts(first)
        steps = [(f"{text[:1].upper()}{text[1:]}.", None)]
        if first.kind == NoteKind.LOSING_MESSAGES:
            steps.append((f"{loss_advice(first)}.", None))
        return finding | {"headline": headline_for_one.format(_name(first)), "steps": steps}
    return finding | {
        "headline": headline_for_several.format(_name(first), counted(first.queues - 1, "other")),
        "steps": [],
        "queues": [
            {"name": _name(note), "link": _link(note), "fact": _short_fact(note)} for note in notes
        ],
        "more": first.queues - len(notes),
    }


def _name(note: QueueNote) -> str:
    return shown_name(note.origin or note.queue, _NAME_MAX)


def _short_fact(note: QueueNote) -> str:
    """Return the note's main number, such as "12 dead", for a list of several queues."""
    if note.kind == NoteKind.LONG_JOB:
        return duration(note.age_ms)
    if note.kind == NoteKind.LOSING_MESSAGES:
        return f"{note.messages:,} expired"
    if note.kind == NoteKind.NEW_DEAD_LETTERS:
        return f"{note.messages:,} dead"
    return f"{note.messages:,} ready"


def _link(note: QueueNote) -> str:
    """Return the address of the tab that shows the note's messages."""
    # Dead letters are normally shown in a tab of their origin. If the origin now has a different
    # dead-letter queue (not `is_direct`), link to the queue that holds them instead.
    if note.origin and not note.is_direct:
        return _tab_link(note.queue, "ready")
    _, _, tab = _NOTES[note.kind]
    return _tab_link(note.origin or note.queue, tab)


def _tab_link(queue: bytes, tab: str) -> str:
    return f"#/queues/{quote_from_bytes(queue, '')}/{tab}"
