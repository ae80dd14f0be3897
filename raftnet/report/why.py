"""`why`: from what every node says of itself to findings in plain words, each with what to do.

`look_around` asks, `explain` is a pure function from one look, or two, to findings, the most
important first. Rules: what may be only on its way (something not yet committed, a node that is
behind) is wrong after one look, and with a second look only if nothing has moved. A finding that is
not `wrong` is worth knowing while nothing stands still. Here are the rules about what stops a
cluster as a whole; those about single nodes: findings.py; about secrets: securing.py. What a look
shows: clusterview.py.
"""

import math
from collections.abc import Iterable, Iterator

from raftnet.client.blocking.link import ask_node
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.values.advice import AS_BEFORE, new_cluster_command
from raftnet.errors import MalformedError, NoAnswerError, RaftnetError, RefusedError
from raftnet.raft.membership import QUORUM_RULE_NAMES, QuorumRule, quorum
from raftnet.report import findings, securing
from raftnet.report.clusterview import Finding, Look, ClusterView
from raftnet.report.statusview import ask_all, ask_each
from raftnet.wire import commands, requests
from raftnet.wire.frames import Kind
from raftnet.wire.limits import MEMORY
from raftnet.wire.memory import MemoryUse, decode_memory_reply
from raftnet.wire.requests import MemberStatus, NodeStatus
from raftnet.wire.statistics import Statistics, decode_statistics_reply, encode_statistics

PAIRS_SHOWN_MAX = 6
ANY_READ = requests.encode_read(False, commands.encode_size(b"default"))
BEGINS_TO_SERVE = "it has just begun to serve"      # where that is not refused
_RESTORE = "see --restore in raftnet/docs/operations.md, Recover from a lost quorum"


# --- looking


def look_around(endpoint: Endpoint, timeout_s: float, deadline: float = math.inf,
                known: Iterable[str] = ()) -> Look:
    """Ask the servers, the members that are known, and every node that they name, each within that
    time, and no longer than until `deadline`."""
    found = ask_all(endpoint.at([*endpoint.servers, *known]), timeout_s, True, deadline)
    outside = [address for address, status in found.items() if isinstance(status, NodeStatus)
               and status.role in ("founding", "joining")]
    said = {}
    if outside:
        said = ask_each(outside, lambda a: _ask_reason(endpoint.only(a), deadline, timeout_s))
    answered = [address for address, status in found.items() if isinstance(status, NodeStatus)]
    told = ask_each(answered, lambda a: _ask_limits(endpoint.only(a), deadline, timeout_s)) \
        if answered else {}
    return Look(list(endpoint.servers), found, said,
                {a: use for a, (use, _) in told.items() if use},
                {a: each.limits if each else [] for a, (_, each) in told.items()},
                {a: each for a, (_, each) in told.items() if each}, bool(endpoint.credentials))


def _ask_limits(node: Endpoint, deadline: float,
                usual_s: float) -> tuple[MemoryUse | None, Statistics | None]:
    """Return a node's use of memory and its statistics, as far as its program and the client's
    token allow."""
    try:
        told = decode_statistics_reply(ask_node(node, Kind.STATISTICS, encode_statistics(),
                                                Kind.STATISTICS_REPLY, deadline, usual_s))
    except RefusedError:
        return _ask_memory(node, deadline, usual_s), None
    except (MalformedError, NoAnswerError):
        return None, None
    return memory_of(told), told


def memory_of(told: Statistics) -> MemoryUse | None:
    """What a node uses of its memory; None where it cannot tell."""
    is_full = bool(told.numbers.get("memory_full"))
    return next((MemoryUse(limit.used, limit.maximum, is_full) for limit in told.limits
                 if limit.name == MEMORY), None)


def _ask_memory(node: Endpoint, deadline: float, usual_s: float) -> MemoryUse | None:
    """The same of memory alone; None also where its program is older than that question."""
    try:
        return decode_memory_reply(ask_node(node, Kind.MEMORY, b"", Kind.MEMORY_REPLY, deadline,
                                            usual_s))
    except (RefusedError, NoAnswerError):
        return None


def _ask_reason(node: Endpoint, deadline: float, usual_s: float) -> str:
    """What a node that does not belong to a cluster yet waits for: it refuses reads with that."""
    try:
        ask_node(node, Kind.READ, ANY_READ, Kind.READ_REPLY, deadline, usual_s)
    except (RefusedError, NoAnswerError) as error:
        return reason_in(error, node.address)
    return BEGINS_TO_SERVE


def reason_in(error: RaftnetError, address: str) -> str:
    """What that node waits for, out of the error that ANY_READ gave."""
    return str(error).removeprefix(f"{address}: NOT_LEADER: ")


# --- explaining


def explain(look: Look, earlier: Look | None = None, has_run: bool = False) -> list[Finding]:
    """Return the findings, the most important first, or one that says all is well. With `has_run`
    the caller has seen these nodes running, so no new cluster is advised."""
    now = ClusterView(look)
    before = ClusterView(earlier) if earlier is not None else None
    if not look.answered:
        return [_nobody(look, has_run)]
    findings = [finding for rule in _RULES for finding in rule(now, before)]
    findings.sort(key=lambda finding: not finding.wrong)        # stable: the rules' order stays
    if not any(finding.wrong for finding in findings):
        findings.insert(0, _all_well(now))
    return findings


def may_have_died(look: Look, since_s: float) -> bool:
    """Whether the leader still counts a member that does not answer, and that it has not heard in
    the last `since_s` seconds. It gives a dead one up only after an election timeout."""
    return any(member.silent_ms >= 1000 * since_s for member in ClusterView(look).missed_from_here)


def _nobody(look: Look, has_run: bool) -> Finding:
    reasons = "; ".join(map(str, look.found.values()))
    advice = f"Start each node {AS_BEFORE}. If the nodes run elsewhere, name them with -s"
    if not has_run:
        advice += (". Only if they have never run, found a new cluster: "
                   f"{securing.with_secret(new_cluster_command(look.servers), look)}")
    return Finding("nobody_answers", f"no node answers: {reasons}", advice)


def _all_well(now: ClusterView) -> Finding:
    leader = now.leader
    if leader is None:
        return Finding("all_well", "nothing stands still", wrong=False)
    heard = len(now.heard_voters)
    return Finding("all_well", f"all is well: {leader.address} leads in term "
                   f"{leader.term}, {heard} of {len(now.voters)} voters are reachable, "
                   f"{findings.may_fail(now)}; {leader.commit_index:,} entries are committed",
                   wrong=False, address=leader.address)


def _names(members: list[MemberStatus]) -> str:
    return ", ".join(member.address for member in members)


def _several_clusters(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report a server list that names more than one cluster."""
    if now.split_text:
        yield Finding("several_clusters", now.split_text, "Each client uses the cluster that "
                      "answers it first, and clusters cannot be merged. Give clients the servers "
                      "of one cluster only, and keep the data directories of the others until "
                      "their messages and keys are copied")


def _digests(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Equal entries, different states: the worst that can be."""
    seen: dict[int, NodeStatus] = {}
    for status in now.nodes.values():
        other = seen.setdefault(status.applied_index, status)
        if other.digest != status.digest:
            yield Finding("states_differ", f"{other.address} and {status.address} have applied the "
                          f"same {status.applied_index:,} entries and hold different states "
                          f"(digests {other.digest:08x} and {status.digest:08x})",
                          "Stop the clients, keep both data directories, and compare the nodes' "
                          "versions and logs", address=status.address)


def _same_identity(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Two processes that say they are one node."""
    for node_id, addresses in now.claimed.items():
        if len(addresses) > 1:
            yield Finding("one_node_twice", f"the processes at {' and '.join(addresses)} claim to "
                          f"be the same node {node_id:016x}: one has a copy of the other's data "
                          "directory", "Stop the copy. To make it a node of its own, start it with "
                          "a new data directory and --join", address=addresses[-1])


def _founding(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Founders that wait for others."""
    view = now.view
    for address, status in now.look.answered.items():
        if status.role == "founding" and view is None:
            said = now.look.said.get(address, "it waits for the other founders")
            yield Finding("founding_waits", f"{address} founds a cluster and has not met all "
                          f"founders: {said}", "Start those, each with the same --cluster list; "
                          "if they run, their lists or quorum rules differ, and their logs say so",
                          address=address)
    if view is not None and not view.founded:
        absent = [member for member in view.members if not now.runs(member)]
        text = f"; still to be heard: {_names(absent)}" if absent else ""
        yield Finding("founding_incomplete", "the founding is not complete: clients are served "
                      f"once every founder has acknowledged it{text}",
                      "Start the missing founders with the same --cluster list" if absent else
                      "All founders answer: ask again in a moment")


def _no_quorum(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Too few voters run; or so many lost what they held that there can be no quorum any more."""
    healing = findings.healing_nodes(now)
    if now.view is None and healing:
        yield _only_healing(now, healing)
    if now.view is None or len(now.running_voters) >= now.needed:
        return
    rule = ""
    if now.view.quorum_rule != QuorumRule.MAJORITY:
        majority = quorum(len(now.voters), QuorumRule.MAJORITY)
        rule = (f" (by the quorum rule {QUORUM_RULE_NAMES[now.view.quorum_rule]}, chosen at the "
                f"founding; a majority would be {majority})")
    lost = findings.lost_voters(now)
    left = len(now.voters) - len(lost)
    if left < now.needed:
        best = max(now.nodes.values(), key=lambda s: (s.commit_index, s.last_index),
                   default=now.view)
        absent = [m for m in now.voters if not now.runs(m) and m not in lost]
        more = f" ({_names(absent)}, not running, may hold more)" if absent else ""
        yield Finding("quorum_lost", f"no leader is possible any more: of {len(now.voters)} "
                      f"voters, {len(lost)} set damaged files aside ({_names(lost)}); left with "
                      f"what they held: {left}, needed: {now.needed}{rule}", "The way out is a new "
                      f"cluster, out of a backup or of all that {best.address} holds, once that is "
                      f"stopped{more}: {_RESTORE}", address=lost[0].address)
        return
    missing = [member for member in now.voters if not now.runs(member) and member not in lost]
    count = now.needed - len(now.running_voters)
    who = "; ".join(f"{member.address} ({now.why_missing(member)})" for member in missing)
    yield Finding("no_quorum", f"no quorum: {len(now.running_voters)} of {len(now.voters)} voters "
                  f"run and {now.needed} are needed{rule}, so nothing is committed; missing: {who}",
                  f"Start {count} more of them, each {AS_BEFORE}", address=missing[0].address)


def _only_healing(now: ClusterView, healing: dict[str, NodeStatus]) -> Finding:
    """Nobody who answers belongs to a cluster, and some did."""
    contacts = dict.fromkeys(contact for status in healing.values()
                             for contact in status.healing_contacts)
    silent = [contact for contact in contacts
              if not isinstance(now.look.found.get(contact), NodeStatus)]
    text = (f"no leader is possible among those that answer: {', '.join(healing)} set damaged "
            "files aside to be taken in again, and nobody who answers belongs to the cluster")
    if not silent:
        return Finding("quorum_lost", text, f"The way out is a new cluster, out of a backup: "
                       f"{_RESTORE}", address=next(iter(healing)))
    reasons = ", ".join(f"{contact} ({now.reason(contact)})" for contact in silent)
    return Finding("quorum_lost", f"{text}; no answer from {reasons}", "Start those that still "
                   f"hold its data, each {AS_BEFORE}. If there are too few of them for a quorum, "
                   "the way out is a new cluster, out of a backup or of what one of them holds: "
                   f"{_RESTORE}", address=silent[0])


def _no_leader(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """A quorum runs, and nobody leads, or not for this client."""
    if now.view is None or now.leader is not None or len(now.running_voters) < now.needed:
        return
    hidden = now.hidden_leader
    if hidden is not None and now.refuses(hidden.address):
        return                      # securing.py reports it
    if hidden is not None:
        yield Finding("leader_unreachable", f"{hidden.address} leads, as the others say, but does "
                      "not answer this client: "
                      f"{now.reason(hidden.address)}", "Fix the network from here to it, or "
                      "transfer the leadership from a machine that reaches it",
                      address=hidden.address)
        return
    pairs = now.deaf_pairs
    terms = ", ".join(f"{node.address} in term {node.term}" for node in now.nodes.values())
    text = (f"no leader, though {len(now.running_voters)} of {len(now.voters)} voters run and "
            f"{now.needed} are enough ({terms})")
    if pairs:
        shown = ", ".join(f"{a} does not hear {b}" for a, b in pairs[:PAIRS_SHOWN_MAX])
        more = f" and {len(pairs) - PAIRS_SHOWN_MAX} more" if len(pairs) > PAIRS_SHOWN_MAX else ""
        yield Finding("no_leader", f"{text}: {shown}{more}",
                      "Check the network and the firewalls between those machines")
    else:
        advice = ("An election may be under way: ask again in a few seconds. If it stays so, the "
                  "nodes' logs say who asks whom for votes, and whether a disk is overdue")
        full = [node.address for node in now.nodes.values() if node.disk_full]
        if full:
            advice = ("A node whose disk is full stands for no election: free space at "
                      f"{', '.join(full)}")
        yield Finding("no_leader", text, advice)


def _strangers(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Who answers where another was expected."""
    for address, status in now.strangers.items():
        member = now.member_at(address)
        where = f"at the address of member {address}" if member else f"at {address}"
        cluster = now.view.cluster_id.hex()[:8]
        if len(status.members) <= 1:
            advice = ("If it has no data, it rejoins by itself. Otherwise stop it, keep its files, "
                      f"and start the member {AS_BEFORE}" if member else "To move it into cluster "
                      f"{cluster}, copy the data that you need, stop it, and start it with a new "
                      f"data directory and --join {now.contact}")
            yield Finding("lone_founder", f"{where} answers a node that founded a cluster of its "
                          f"own ({status.cluster_id.hex()[:8]}), not one of cluster {cluster}",
                          advice, bool(member) or address in now.look.servers, address)
        else:
            others = ", ".join(m.address for m in status.members if m.node_id != status.node_id)
            yield Finding("other_cluster", f"{where} answers a node of another cluster: "
                          f"{status.cluster_id.hex()[:8]} (with {others}) instead of {cluster}",
                          "Stop it and start it with its own data directory" if member else
                          "Remove it from the list of servers", True, address)
    for address, status in now.outside.items():
        member = now.member_at(address)
        if member is not None and status.role != "removed" and not status.heals:
            yield Finding("other_node", f"at the address of member {address} (node "
                          f"{member.node_id:016x}) answers node {status.node_id:016x}, "
                          f"{status.role}: the data directory there was emptied or is another's",
                          "An emptied one joins by itself as a new node. Otherwise stop it, and "
                          f"start the member {AS_BEFORE}", address=address)
    for member, status in now.moved:
        yield Finding("moved", f"member {member.address} runs at {status.address} now (node "
                      f"{member.node_id:016x}), and the members do not say so yet",
                      "The leader learns it from the node itself. If it stays so, restart it with "
                      "the same data directory and --join "
                      + (now.contact_for(status.address) or "MEMBER-ADDRESS"),
                      address=status.address)


_RULES = (_several_clusters, _digests, _same_identity, securing.refusals, _founding, _no_quorum,
          _no_leader, _strangers, *findings.RULES, securing.rounds)
