"""The findings of a moment, in the order and colour in which the dashboard shows them.

The first finding is the headline. Red is for an outage, or for data in danger. Any other problem is
amber, and so are the notes about queues. Notes of one kind are joined, so they need little room.
"""

from itertools import groupby
from urllib.parse import quote_from_bytes

from raftnet.report.clusterview import Finding
from raftnet.report.findings import reachable_text
from raftnet.report.jsonforms import Object
from raftnet.report.kinds import FAILING, NOW, SOON
from raftnet.report.queuefindings import (
    NOTE_KINDS,
    counted,
    facts,
    notes_of,
    shown_name,
)
from raftnet.report.statusview import duration
from raftnet.report.taskviews import Failure, failures
from raftnet.web.observer.clusterreport import ClusterReport
from raftnet.web.page.sentences import finding_object
from raftnet.wire.queuenotes import NoteKind, QueueNote

_NAME_MAX = 30              # characters of a queue's name
# These findings stop writes if they are about the leader, or leave too few voters for a quorum.
_STOP_THE_LEADER = ("disk_full", "limit_reached", "apply_stands")
_STOP_A_VOTER = ("disk_full", "disk_stands", "voter_stuck")
# Without an earlier look, work in progress causes these findings too.
_UNCONFIRMED = ("apply_stands", "disk_stands", "voter_stuck", "change_stuck")
# For each kind: the headline for one queue, the headline for several, and the queue's tab.
_NOTES: dict[int, tuple[str, str, str]] = {
    NoteKind.NEW_DEAD_LETTERS: ("Queue {} has new dead letters.",
                                "Queue {} and {} have new dead letters.", "dead"),
    NoteKind.NO_CONSUMER: ("Queue {} has no consumer.",
                           "Queue {} and {} have no consumer.", "ready"),
    NoteKind.LONG_JOB: ("Queue {} has a job running for over an hour.",
                        "Queue {} and {} have jobs running for over an hour.", "running"),
    NoteKind.PAUSED: ("Queue {} is paused.", "Queue {} and {} are paused.", "ready")}


def finding_objects(report: ClusterReport) -> list[Object]:
    """Return the report's findings for the dashboard, the most important first."""
    findings = [each for each in report.findings if each.kind not in (*NOTE_KINDS, FAILING)]
    notes = [_failure_object(each) for each in failures(report.look.figures)]
    notes += [_note_object(list(same))
              for _, same in groupby(notes_of(report.view), lambda note: note.kind)]
    others = [finding_object(finding) for finding in findings if not finding.wrong]
    causes = _outage_causes(report)
    problems = [finding_object(finding) | ({"level": NOW} if finding in causes else {})
                for finding in findings if finding.wrong]
    if problems:
        problems.sort(key=lambda problem: problem["level"] != NOW)
        if problems[0]["level"] != NOW:
            problems[0]["headline"] += " The cluster is still serving."
        return [*problems, *notes, *others]
    well, view = others.pop(0), report.view
    if well["kind"] != "all_well":     # a shard that was removed
        return [well]
    if view.leader is not None:
        well["steps"] = [(f"{view.leader.address} is the leader" + (
            f". {reachable_text(view)}." if len(view.voters) > 1 else " and the only voter."),
                          None)]
    if not notes:
        return [well, *others]
    return [*notes, *others, well | {"headline": "The cluster itself is healthy.", "steps": []}]


def _outage_causes(report: ClusterReport) -> list[Finding]:
    """Return the findings that stop the cluster because of the nodes that they are about."""
    view = report.view
    wrong = [finding for finding in report.findings if finding.wrong]
    if view.leader is None:
        return wrong
    wrong = [finding for finding in wrong if report.is_sure or finding.kind not in _UNCONFIRMED]
    causes = [finding for finding in wrong if finding.kind == "change_stuck"
              or finding.kind in _STOP_THE_LEADER
              and finding.address in (view.leader.address, view.server)]
    voters = {member.address for member in view.heard_voters}
    stopped = [finding for finding in wrong
               if finding.kind in _STOP_A_VOTER and finding.address in voters]
    if len(voters - {finding.address for finding in stopped}) < view.needed:
        causes += stopped
    return causes


def _failure_object(failure: Failure) -> Object:
    subject = failure.subject(_NAME_MAX)
    return {"kind": FAILING, "level": SOON, "link": "#/tasks",
            "headline": f"{subject[0].upper()}{subject[1:]} is failing.",
            "steps": [(f"{failure.facts}.", None)]}


def _note_object(notes: list[QueueNote]) -> Object:
    """Return one finding for the notes of one kind. `link` is the address of the worst queue. If
    there are several, `queues` names them, and `more` counts the others."""
    first = notes[0]
    one, several, _ = _NOTES[first.kind]
    found = {"kind": NoteKind(first.kind).name.lower(), "level": SOON, "link": _link(first)}
    if len(notes) == 1:
        text = facts(first)
        return found | {"headline": one.format(_name(first)),
                        "steps": [(f"{text[:1].upper()}{text[1:]}.", None)]}
    return found | {
        "headline": several.format(_name(first), counted(first.queues - 1, "other")), "steps": [],
        "queues": [{"name": _name(note), "link": _link(note), "fact": _short_fact(note)}
                   for note in notes],
        "more": first.queues - len(notes)}


def _name(note: QueueNote) -> str:
    return shown_name(note.origin or note.queue, _NAME_MAX)


def _short_fact(note: QueueNote) -> str:
    if note.kind == NoteKind.LONG_JOB:
        return duration(note.age_ms)
    return f"{note.messages:,} {'dead' if note.kind == NoteKind.NEW_DEAD_LETTERS else 'ready'}"


def _link(note: QueueNote) -> str:
    """Return the address of the tab that shows the note's messages."""
    queue, tab = note.origin or note.queue, _NOTES[note.kind][2]
    if note.origin and not note.is_direct:      # the origin's tab shows another dead-letter queue
        queue, tab = note.queue, "ready"
    return f"#/queues/{quote_from_bytes(queue, '')}/{tab}"
