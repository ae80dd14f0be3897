"""Findings of `why` for the page: a short sentence that stays the same while nothing changes, then
what to do, with the commands by themselves, to be copied."""

from raftnet.client.values.advice import COMMAND
from raftnet.report.clusterview import Finding

WELL, SOON, NOW = "well", "soon", "now"       # green, amber, red
# With one of these findings the cluster does not serve, or data is in danger.
_OUTAGES = ("nobody_answers", "several_clusters", "states_differ", "one_node_twice",
            "founding_waits", "founding_incomplete", "quorum_lost", "no_quorum", "no_leader",
            "leader_unreachable", "memory_full", "disk_nearly_full")
_HEADLINES = {
    "all_well": "All is well.",
    "nobody_answers": "No node is reachable.",
    "several_clusters": "The servers belong to different clusters.",
    "states_differ": "Two nodes hold different data.",
    "one_node_twice": "Two processes claim to be the same node.",
    "founding_waits": "{} is waiting for the other initial members.",
    "founding_incomplete": "The cluster has not formed yet.",
    "quorum_lost": "Too many nodes have lost their data: no leader can be elected.",
    "no_quorum": "No quorum: too few nodes are running to accept writes.",
    "no_leader": "The cluster has no leader.",
    "leader_unreachable": "The web process cannot reach the leader {}.",
    "lone_founder": "{} has created a separate cluster.",
    "other_cluster": "{} belongs to a different cluster.",
    "other_node": "A different node is running at {}.",
    "moved": "A node has moved to {}.",
    "emptied": "{} has lost its data and is running as a new node.",
    "not_heard_by_leader": "The leader cannot reach {}.",
    "not_heard": "{} is unreachable.",
    "heals": "{} is recovering from damaged files.",
    "disk_full": "The disk of {} is full.",
    "disk_nearly_full": "The disk of {} is nearly full: new messages and keys are refused.",
    "disk_short": "{} is low on disk space.",
    "memory_full": "Memory is full: new messages and keys are refused.",
    "memory_short": "{} is low on memory.",
    "largest_queues": "These queues are the largest.",
    "most_dedup_ids": "These queues have the most deduplication ids.",
    "installing": "{} is receiving a snapshot.",
    "change_stuck": "A membership change is stuck.",
    "target_not_reached": "The requested membership change is not complete.",
    "learner_stuck": "{} is not catching up.",
    "learner_behind": "{} is catching up.",
    "not_promoted": "{} is not a voter yet.",
    "voter_stuck": "{} is not catching up.",
    "voter_behind": "{} is catching up.",
    "disk_stands": "Disk writes on {} are stalled.",
    "apply_stands": "{} is not applying committed entries.",
    "apply_behind": "{} is catching up.",
    "removed_runs": "{} was removed but is still running.",
    "not_taken_in": "{} is running but has not joined a cluster.",
    "no_member": "{} is not a member of the cluster.",
    "schedule_late": "A schedule is late.",
    "schedule_unknown_zone": "The leader does not know a schedule's time zone.",
    "schedule_bad_rule": "The leader cannot read a schedule's rule.",
    "schedule_too_far_ahead": "A schedule is planned too far ahead.",
    "tolerates_nothing": "If one more node fails, the cluster stops.",
    "not_reached_from_here": "The web process cannot reach {}.",
    "server_unknown": "{} is in the server list but is not a member.",
}
# Where the advice of `why` speaks of asking again, and the page does that by itself.
_ADVICE = {
    "all_well": "",
    "no_leader": "The nodes are electing a new leader, which takes a second or two. If it takes "
    "longer, check their logs and the network between them.",
    # The advice of these two has a queue's name, of which no part may be shown as a command.
    "largest_queues": "Consume or purge their messages.",
    "most_dedup_ids": "Shorten their deduplication window to free ids.",
}
_NAMED_IN_TEXT = ("schedule_", "largest_queues", "most_dedup_ids")      # starts of kinds


def finding_object(finding: Finding) -> dict:
    """`level`: well, soon or now, which is when somebody should look; `steps`: texts, each with a
    command or null."""
    level = NOW if finding.kind in _OUTAGES else WELL if finding.kind == "all_well" else SOON
    headline = _HEADLINES.get(finding.kind, "{}")
    sentence = finding.text[:1].upper() + finding.text[1:] + "."
    if "{}" in headline:
        headline = (headline.replace("{}", finding.address)
                    if finding.kind in _HEADLINES and finding.address
                    else sentence)
    steps = _steps(_ADVICE.get(finding.kind, finding.advice))
    if finding.kind.startswith(_NAMED_IN_TEXT):     # only the text names the schedule or queues
        steps.insert(0, (sentence, None))
    return {"kind": finding.kind, "level": level, "headline": headline, "text": finding.text,
            "steps": steps}


def _steps(advice: str) -> list[tuple[str, str | None]]:
    """What to do, and each command by itself."""
    texts = COMMAND.split(advice)
    steps: list[tuple[str, str | None]] = []
    for at in range(0, len(texts), 2):
        text = texts[at].strip(" ;.,")
        command = texts[at + 1] if at + 1 < len(texts) else None
        if text or command:
            end = "" if not text or text.endswith(":") else "."
            steps.append((text[:1].upper() + text[1:] + end, command))
    return steps
