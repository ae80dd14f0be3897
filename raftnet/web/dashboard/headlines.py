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

from raftnet.report.backlogs import CrowdedQueue, OldQueue
from raftnet.report.clusterview import Finding
from raftnet.report.findings.backlogs import crowded_facts, old_facts
from raftnet.report.findings.findings import reachable_text
from raftnet.report.findings.kinds import FAILING, KINDS, NOW, SOON, WARNINGS, WELL
from raftnet.report.findings.queues import NOTE_KINDS, facts, loss_advice, notes_of
from raftnet.report.jsonforms import Object
from raftnet.report.statusview import duration
from raftnet.report.taskviews import Failure, failures
from raftnet.report.words import counted, shown_name
from raftnet.web.dashboard.sentences import finding_object
from raftnet.web.observer.clusterreport import ClusterReport
from raftnet.wire.queuenotes import NoteKind, QueueNote
from raftnet.wire.text.limits import DISK

_NAME_MAX = 30  # characters of a queue's name
# These findings stop writes if they are about the leader, or leave too few voters for a quorum.
_KINDS_THAT_STOP_A_LEADER = ("disk_full", "limit_reached", "apply_stands")
_KINDS_THAT_STOP_A_VOTER = ("disk_full", "disk_stands", "voter_stuck")
# These findings are built here from their facts, with a link.
_ABOUT_QUEUES = (*NOTE_KINDS, FAILING, "old_messages", "held_calls")
# For each kind: the headline for one queue, the headline for several, and the queue's tab.
_HEADLINES_AND_TAB: dict[int, tuple[str, str, str]] = {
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
        if _is_problem(finding):  # also true for some warnings that are not `wrong`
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
    # The one exception is a shard that was removed from its store. Nothing else matters about it.
    if summary["kind"] != "all_well":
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
    """Return the dashboard's findings about failing tasks and about queues."""
    findings = [_failure_object(failure) for failure in failures(report.look.figures)]
    stalled_queues = report.look.backlogs.old
    findings += [_old_queue_object(queue) for queue in stalled_queues]
    nearly_full_queues = report.look.backlogs.crowded
    findings += [_crowded_queue_object(queue) for queue in nearly_full_queues]
    # The leader itself reports losses, dead letters, missing consumers, long jobs and pauses.
    for _, same_kind in groupby(notes_of(report.view), lambda note: note.kind):
        findings.append(_note_object(list(same_kind)))
    return findings


def _is_problem(finding: Finding) -> bool:
    """Return whether the dashboard treats a finding about nodes as a problem, so that the headline
    is not green. That applies to every finding that is `wrong`, and also to some warnings."""
    if finding.wrong:
        return True
    # WARNINGS are the kinds of finding for which raftnet also has a Prometheus alert. The exception
    # is a disk near its limit: a large disk that is 90 % full may have ample room.
    is_about_disk_limit = finding.limit == DISK  # `limit` is the name of a limit, or ""
    return finding.kind in WARNINGS and not is_about_disk_limit


def _outage_causes(report: ClusterReport) -> list[Finding]:
    """Return the problems that keep the cluster from serving, and so are shown in red. Without a
    leader and a quorum, that is all problems."""
    cluster = report.view
    wrong = [finding for finding in report.confirmed_findings if finding.wrong]
    if cluster.leader is None or not cluster.has_quorum:
        return wrong
    causes = []
    for finding in wrong:
        # `server` is the address at which the leader was asked, which may differ from its own.
        is_about_leader = finding.address in (cluster.leader.address, cluster.server)
        stops_leader = is_about_leader and finding.kind in _KINDS_THAT_STOP_A_LEADER
        # If a membership change cannot be committed, neither can any later entry.
        is_membership_stuck = finding.kind == "change_stuck"
        if stops_leader or is_membership_stuck:
            causes.append(finding)
    # Voters that cannot store writes cause an outage if too few others remain for a quorum.
    voters = {member.address for member in cluster.confirmed_voters}
    stopped = [
        finding
        for finding in wrong
        if finding.kind in _KINDS_THAT_STOP_A_VOTER and finding.address in voters
    ]
    working_voters = voters - {finding.address for finding in stopped}
    if len(working_voters) < cluster.needed:
        causes += stopped
    return causes


def _failure_object(failure: Failure) -> Object:
    """Return the finding for a task, or a whole queue, in which most attempts have failed."""
    subject = failure.subject(_NAME_MAX)  # such as "task X in queue Y", with long names cut
    return {
        "kind": FAILING,
        "level": SOON,
        "link": "#/tasks",
        "headline": f"{subject[0].upper()}{subject[1:]} is failing.",
        "steps": [(f"{failure.facts}.", None)],  # how many attempts failed, and why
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
    """Return the finding for a nearly full queue that contains "held calls". These are jobs that an
    application enqueued within a database transaction. They stay in the queue until that
    transaction commits."""
    advice = "Raise the limit, or cancel those calls. A job's view says whether it is held."
    return {
        "kind": "held_calls",
        "level": SOON,
        "link": _tab_link(queue.name, "scheduled"),
        "headline": f"Queue {shown_name(queue.name, _NAME_MAX)} is running out of room.",
        "steps": [(f"{crowded_facts(queue)}.", None), (advice, None)],
    }


def _note_object(notes: list[QueueNote]) -> Object:
    """Return one finding for the notes of one kind, which come with the worst queue first. The
    finding links to that queue.

    With several notes, the finding also lists their queues. The leader writes notes only for some
    of the affected queues, and `more` counts the others."""
    first = notes[0]
    headline_for_one, headline_for_several, _ = _HEADLINES_AND_TAB[first.kind]
    kind_name = NoteKind(first.kind).name.lower()
    finding = {"kind": kind_name, "level": KINDS[kind_name].level, "link": _link(first)}
    if len(notes) == 1:
        text = facts(first)
        steps = [(f"{text[:1].upper()}{text[1:]}.", None)]
        if first.kind == NoteKind.LOSING_MESSAGES:
            steps.append((f"{loss_advice(first)}.", None))
        return finding | {"headline": headline_for_one.format(_name(first)), "steps": steps}
    affected_count = first.queues  # all queues with this problem, with or without a note
    return finding | {
        "headline": headline_for_several.format(_name(first), counted(affected_count - 1, "other")),
        "steps": [],
        "queues": [
            {"name": _name(note), "link": _link(note), "fact": _short_fact(note)} for note in notes
        ],
        "more": affected_count - len(notes),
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
    is_shown_at_origin = note.is_direct  # `note.queue` still is the origin's dead-letter queue
    if note.origin and not is_shown_at_origin:
        # The origin's tab of dead letters shows another queue, so link to this one itself.
        return _tab_link(note.queue, "ready")
    _, _, tab = _HEADLINES_AND_TAB[note.kind]
    return _tab_link(note.origin or note.queue, tab)


def _tab_link(queue: bytes, tab: str) -> str:
    return f"#/queues/{quote_from_bytes(queue, '')}/{tab}"
