"""Findings of `why` for the page: a short sentence that stays the same while nothing changes, then
what to do, with the commands by themselves, to be copied."""

from raftnet.client.values.advice import COMMAND
from raftnet.report.clusterview import Finding

_WELL, _SOON, _NOW = "well", "soon", "now"
_HEADLINES = {
    "all_well": "All is well.",
    "nobody_answers": "No node answers.",
    "several_clusters": "The servers belong to different clusters.",
    "states_differ": "Two nodes hold different data.",
    "one_node_twice": "Two processes say that they are the same node.",
    "founding_waits": "{} waits for the other founders.",
    "founding_incomplete": "The cluster is not founded yet.",
    "quorum_lost": "Too much data was lost: no node can lead.",
    "no_quorum": "Too few nodes run: nothing can be written.",
    "no_leader": "No node leads just now.",
    "leader_unreachable": "The leader {} cannot be reached from here.",
    "lone_founder": "{} has a cluster of its own.",
    "other_cluster": "{} belongs to another cluster.",
    "other_node": "Another node answers at {}.",
    "moved": "A node has moved to {}.",
    "emptied": "The data of {} is gone, and a new node runs there.",
    "not_heard_by_leader": "The leader does not hear {}.",
    "not_heard": "{} does not answer.",
    "heals": "{} comes back after damage to its files.",
    "disk_full": "The disk of {} is full.",
    "memory_full": "Memory is full: new messages and keys are refused.",
    "memory_short": "{} has little memory left.",
    "installing": "{} gets a snapshot of the data.",
    "change_stuck": "A change of the members does not come to an end.",
    "target_not_reached": "The members are not yet those that were asked for.",
    "learner_stuck": "{} does not catch up.",
    "learner_behind": "{} is catching up.",
    "not_promoted": "{} has no vote yet.",
    "voter_stuck": "{} does not catch up.",
    "voter_behind": "{} is catching up.",
    "disk_stands": "The disk of {} does not finish.",
    "apply_stands": "{} does not keep up.",
    "apply_behind": "{} is catching up.",
    "removed_runs": "{} was removed, and still runs.",
    "not_taken_in": "{} runs, and is in no cluster yet.",
    "no_member": "{} is no member.",
    "tolerates_nothing": "If one more node fails, the cluster stops.",
    "not_reached_from_here": "{} cannot be reached from here.",
    "server_unknown": "{} was given as a server, and is no member.",
}
# Where the advice of `why` speaks of asking again, and the page does that by itself.
_ADVICE = {
    "all_well": "",
    "no_leader": "The nodes choose a new leader, which takes a second or two. If this stays, look "
                 "at their logs and at the network between them.",
}


def finding_object(finding: Finding) -> dict:
    """`level`: well, soon or now, which is when somebody should look; `steps`: texts, each with a
    command or null."""
    level = _NOW if finding.wrong else _WELL if finding.kind == "all_well" else _SOON
    headline = _HEADLINES.get(finding.kind, "{}")
    if "{}" in headline:
        headline = (headline.replace("{}", finding.address)
                    if finding.kind in _HEADLINES and finding.address
                    else finding.text[:1].upper() + finding.text[1:] + ".")
    advice = _ADVICE.get(finding.kind, finding.advice)
    return {"kind": finding.kind, "level": level, "headline": headline, "text": finding.text,
            "steps": _steps(advice)}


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
