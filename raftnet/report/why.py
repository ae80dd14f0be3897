"""`why`: from what every node says of itself to findings in plain words, each with what to do.

`look_around` asks, `explain` is a pure function from one look, or two, to findings, the most
important first. Rules: what may be only on its way (something not yet committed, a node that is
behind) is wrong after one look, and with a second look only if nothing has moved. A finding that is
not `wrong` is worth knowing while nothing stands still. Here are the rules about what stops a
cluster as a whole; all others, and the kinds of findings: findings/. What a look shows:
clusterview.py.
"""

import math
import time
from collections.abc import Iterable, Iterator, Mapping

from raftnet.client.blocking.link import ask_node
from raftnet.client.core.clocks import clock
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.values.advice import AS_BEFORE, new_cluster_command
from raftnet.errors import MalformedError, NoAnswerError, RaftnetError, RefusedError
from raftnet.manual import page_path
from raftnet.raft.membership import QUORUM_RULE_NAMES, QuorumRule, quorum
from raftnet.report.findings import (
    clocks as clockfindings, findings, secrets as securing, shards as shardfindings)
from raftnet.report import storeview
from raftnet.report.findings.backlogs import held_calls, old_messages
from raftnet.report.clusterview import Finding, Look, ClusterView
from raftnet.report.findings.damage import damaged_files, damaged_pages
from raftnet.report.findings.disks import low_disks
from raftnet.report.findings.findings import replaced_by_restore
from raftnet.report.findings.kinds import LEADING
from raftnet.report.findings.largest import key_count, largest_queues
from raftnet.report.findings.queues import queue_notes
from raftnet.report.rollcall import CutShort
from raftnet.report.findings.schedules import skipped_ticks, stuck_schedules
from raftnet.report.statusview import ask_all, ask_each
from raftnet.report.findings.syncs import slow_syncs
from raftnet.report.taskviews import failing_jobs
from raftnet.wire import commands, requests
from raftnet.wire.frames import Kind
from raftnet.wire.largest import LARGEST_NAMED
from raftnet.wire.memory import MemoryUse, decode_memory_reply
from raftnet.wire.requests import MemberStatus, NodeStatus
from raftnet.wire.statistics import Page, Statistics, decode_statistics_reply, encode_statistics
from raftnet.wire.text.limits import MEMORY

PAIRS_SHOWN_MAX = 6
ANY_READ = requests.encode_read(False, commands.encode_size(b"default"))
BEGINS_TO_SERVE = "the node has just become ready"      # where that is not refused
_RESTORE = ('See "Recover from a lost quorum" (--restore) in '
            f'{page_path("troubleshooting/recovery.md")}')


# --- looking


def look_around(endpoint: Endpoint, timeout_s: float, deadline: float = math.inf,
                known: Iterable[str] = (),
                earlier: Mapping[str, NodeStatus | str] | None = None) -> Look:
    """Ask the servers, the members that are known, and every node that they name, each within that
    time, and no longer than until `deadline`. `earlier`: see `ask_all`."""
    found = ask_all(endpoint.at([*endpoint.servers, *known]), timeout_s, True, deadline, earlier)
    outside = [address for address, status in found.items() if isinstance(status, NodeStatus)
               and status.role in ("founding", "joining")]
    said = {}
    if outside:
        said = ask_each(outside, lambda a: _ask_reason(endpoint.only(a), deadline, timeout_s))
    answered = [address for address, status in found.items() if isinstance(status, NodeStatus)]
    told = ask_each(answered, lambda a: _ask_limits(endpoint.only(a), deadline, timeout_s)) \
        if answered else {}
    look = Look(list(endpoint.servers), found, said,
                {a: use for a, (use, _) in told.items() if use},
                {a: each.limits if each else [] for a, (_, each) in told.items()},
                {a: each for a, (_, each) in told.items() if each}, bool(endpoint.credentials))
    return storeview.with_views(look, endpoint, timeout_s, deadline)


def pause_after(look: Look, endpoint: Endpoint, pause_s: float) -> dict[str, NodeStatus | str]:
    """Pause before the next look, and return `earlier` for it. Nodes for which this look hardly
    waited can answer during the pause."""
    until, found = clock() + pause_s, look.found
    hurried = [address for address, answer in found.items() if isinstance(answer, CutShort)]
    if hurried:
        found = found | ask_all(endpoint.at(hurried), pause_s, False, until)
    time.sleep(max(0.0, until - clock()))
    return found


def with_queue_notes(look: Look, endpoint: Endpoint, timeout_s: float,
                     deadline: float = math.inf) -> Look:
    """Return the look with the leader's notes about queues, or the same look if there can be none.
    The leader scans all queues for this. Raises RaftnetError if it does not answer in time."""
    view = ClusterView(look)
    told = look.statistics.get(view.server) if view.leader is not None else None
    if told is None or not (told.numbers.get("queues") or key_count(told)):
        return look
    page = Page(LARGEST_NAMED, order="held_bytes")
    told = decode_statistics_reply(ask_node(
        endpoint.only(view.server), Kind.STATISTICS, encode_statistics(page),
        Kind.STATISTICS_REPLY, deadline, timeout_s))
    told.received_s = clock()
    return look._replace(statistics=look.statistics | {view.server: told})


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
    told.received_s = clock()
    return memory_of(told), told


def memory_of(told: Statistics) -> MemoryUse | None:
    """What a node uses of its memory; None where it cannot tell."""
    is_full = bool(told.numbers.get("memory_full"))
    return next((MemoryUse(limit.used, limit.maximum, is_full) for limit in told.limits
                 if limit.name == MEMORY), None)


def _ask_memory(node: Endpoint, deadline: float, usual_s: float) -> MemoryUse | None:
    """Return the memory use of a node, or None if it does not answer."""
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
    """Return the findings, the most important first, or one that says all is well, which needs a
    leader and a quorum. With `has_run` the caller has seen these nodes running, so no new cluster
    is advised."""
    now = ClusterView(look)
    before = ClusterView(earlier) if earlier is not None else None
    if retired := shardfindings.retired(now):
        return shardfindings.of_shard(look.shard, [retired])
    if not look.answered:
        return shardfindings.of_shard(look.shard, [_nobody(look, has_run or bool(look.shard))])
    if replaced := replaced_by_restore(now):
        return [replaced]
    findings = [finding for rule in _RULES for finding in rule(now, before)]
    findings.sort(key=lambda finding: not finding.wrong)        # stable: the rules' order stays
    has_problem = any(finding.wrong for finding in findings)
    if not has_problem and not now.has_quorum:      # health is never the default of the rules
        findings.insert(0, Finding("no_leader", "no leader with a quorum responds to this client",
                                   "Check the other findings, and the nodes' logs"))
    elif not has_problem:
        well = _all_well(now)
        leading = [finding.kind for finding in findings if finding.kind in LEADING]
        if "slow_syncs" in leading:
            well.text = well.text.replace("all is well", "the cluster is still serving")
        elif leading:
            well.text = well.text.replace("all is well", "the cluster itself is healthy")
        findings.insert(len(leading), well)
    return shardfindings.of_shard(look.shard, findings)


def _nobody(look: Look, has_run: bool) -> Finding:
    reasons = "; ".join(map(str, look.found.values()))
    advice = (f"Start each node {AS_BEFORE}. {findings.IF_IT_EXITS}. If the nodes run elsewhere, "
              "pass their addresses with -s")
    if not has_run:
        advice += (". Only if the nodes have never run, create a new cluster: "
                   f"{securing.with_secret(new_cluster_command(look.servers), look)}")
    return Finding("nobody_answers", f"no node responds: {reasons}", advice)


def _all_well(now: ClusterView) -> Finding:
    leader = now.leader
    return Finding("all_well", f"all is well: {leader.address} is the leader in term {leader.term}"
                   f", {findings.reachable_text(now)}, {leader.commit_index:,} entries are "
                   "committed", wrong=False, address=leader.address)


def _names(members: list[MemberStatus]) -> str:
    return ", ".join(member.address for member in members)


def _several_clusters(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report a server list that names more than one cluster."""
    if now.split_text:
        yield Finding("several_clusters", now.split_text, "Give clients the servers of one "
                      "cluster only, because a client may refuse this list or use the wrong one. "
                      "Clusters cannot be merged, so keep the other data directories until you "
                      "have copied their messages and keys")


def _digests(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Equal entries, different states: the worst that can be."""
    seen: dict[int, NodeStatus] = {}
    for status in now.nodes.values():
        other = seen.setdefault(status.applied_index, status)
        if other.digest != status.digest:
            yield Finding("states_differ", f"{other.address} and {status.address} have applied the "
                          f"same {status.applied_index:,} entries but have different states "
                          f"(digests {other.digest:08x} and {status.digest:08x})",
                          "Stop the clients, keep both data directories, and compare the nodes' "
                          "versions and logs", address=status.address)


def _same_identity(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Two processes that say they are one node."""
    for node_id, addresses in now.claimed.items():
        if len(addresses) > 1:
            yield Finding("one_node_twice", f"the processes at {' and '.join(addresses)} claim to "
                          f"be the same node {node_id:016x}: one uses a copy of the other's data "
                          "directory", "Stop the copy. To run it as a separate node, start it with "
                          "a new data directory and --join", address=addresses[-1])


def _no_cluster(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report that only nodes outside any cluster respond. Founding and healing have own rules."""
    answered = now.look.answered
    is_founding = any(status.role == "founding" for status in answered.values())
    if now.view is not None or is_founding or findings.healing_nodes(now):
        return
    states = []
    for address in now.look.found:
        if address in answered:
            said = f" ({now.look.said[address]})" if address in now.look.said else ""
            states.append(f"{address} is running but is not a member{said}")
        else:
            states.append(f"{address} does not respond ({now.reason(address)})")
    yield Finding("no_cluster", f"no member of a cluster responds: {'; '.join(states)}",
                  f"Start each member {AS_BEFORE}, because a new node can only join a running "
                  "cluster. If the members run elsewhere, pass their addresses with -s")


def _founding(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Founders that wait for others."""
    view = now.view
    for address, status in now.look.answered.items():
        if status.role == "founding" and view is None:
            said = f" ({now.look.said[address]})" if address in now.look.said else ""
            yield Finding("founding_waits", f"{address} cannot form the cluster until it has "
                          f"reached all initial members{said}", "Start the missing nodes with the "
                          "same --cluster list. If they are already running, check their logs for "
                          "a different --cluster or --quorum", address=address)
    if view is not None and not view.founded:
        absent = [member for member in view.members if not now.runs(member)]
        text = f"; missing: {_names(absent)}" if absent else ""
        yield Finding("founding_incomplete", "the cluster has not formed yet, and serves no "
                      f"clients until every initial member has acknowledged it{text}",
                      "Start the missing nodes with the same --cluster list" if absent else
                      "All initial members are running, so check again in a moment")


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
        rule = (f" (the cluster was created with --quorum "
                f"{QUORUM_RULE_NAMES[now.view.quorum_rule]}; a majority would be {majority})")
    lost = findings.lost_voters(now)
    left = len(now.voters) - len(lost)
    if left < now.needed:
        best = max(now.nodes.values(), key=lambda s: (s.commit_index, s.last_index),
                   default=now.view)
        absent = [m for m in now.voters if not now.runs(m) and m not in lost]
        more = f" ({_names(absent)}, not running, may have newer data)" if absent else ""
        yield Finding("quorum_lost", f"the quorum is lost permanently: {len(lost)} of "
                      f"{len(now.voters)} voters moved damaged files aside ({_names(lost)}), which "
                      f"leaves {left} with data, and the quorum is {now.needed}{rule}",
                      f"To create a new cluster, stop {best.address} and restore from its data "
                      f"directory{more}, which has {best.last_index:,} entries. Prefer a backup or "
                      "a damaged node only if it has more; each damaged node has logged how much "
                      f"it can save. {_RESTORE}",
                      address=lost[0].address)
        return
    missing = [member for member in now.voters if not now.runs(member) and member not in lost]
    count = now.needed - len(now.running_voters)
    who = "; ".join(f"{member.address} ({now.why_missing(member)})" for member in missing)
    advice = (f"Start at least {count} of the missing nodes, each {AS_BEFORE}. "
              f"{findings.IF_IT_EXITS}")
    emptied = [member for member in missing if member.address in now.look.answered]
    if len(missing) - len(emptied) < count:
        advice = (f"Stop the node at {_names(emptied)}, which runs without the member's data. "
                  f"{advice}. If that data is gone, create a new cluster from a backup or from "
                  f"another node's data directory. {_RESTORE}")
    yield Finding("no_quorum", f"no quorum: {findings.voters_are(len(now.running_voters), now)} "
                  f"running and {now.needed} are needed{rule}, so no write can be committed; "
                  f"missing: {who}", advice, address=missing[0].address)


def _only_healing(now: ClusterView, healing: dict[str, NodeStatus]) -> Finding:
    """Nobody who answers belongs to a cluster, and some did."""
    contacts = dict.fromkeys(contact for status in healing.values()
                             for contact in status.healing_contacts)
    silent = [contact for contact in contacts
              if not isinstance(now.look.found.get(contact), NodeStatus)]
    text = (f"no leader can be elected: {', '.join(healing)} moved damaged files aside, and no "
            "responding node has the cluster's data")
    if not silent:
        return Finding("quorum_lost", text, "Create a new cluster from a backup, or from a stopped "
                       "node's data directory with its damaged-* files. Each node has logged a "
                       f"command for that: run the one that saves the most. {_RESTORE}",
                       address=next(iter(healing)))
    reasons = ", ".join(f"{contact} ({now.reason(contact)})" for contact in silent)
    return Finding("quorum_lost", f"{text}; no response from {reasons}", "Start the nodes that "
                   f"still have the data, each {AS_BEFORE}. If too few are left for a quorum, "
                   "create a new cluster from a backup or from one node's data directory. "
                   f"{_RESTORE}", address=silent[0])


def _no_leader(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """A quorum runs, and nobody leads, or not for this client."""
    if now.view is None or now.leader is not None or len(now.running_voters) < now.needed:
        return
    hidden = now.hidden_leader
    if hidden is not None and now.refuses(hidden.address):
        return                      # findings/secrets.py reports it
    if hidden is not None:
        yield Finding("leader_unreachable", f"the other nodes report {hidden.address} as the "
                      "leader, but it does not respond to this client "
                      f"({now.reason(hidden.address)})", "Fix the network between this machine and "
                      "the leader, or run transfer from a machine that can reach the leader",
                      address=hidden.address)
        return
    pairs = now.deaf_pairs
    terms = ", ".join(f"{node.address} in term {node.term}" for node in now.nodes.values())
    text = (f"no leader, although {len(now.running_voters)} of {len(now.voters)} voters are "
            f"running and the quorum is {now.needed} ({terms})")
    if pairs:
        shown = ", ".join(f"{a} cannot reach {b}" for a, b in pairs[:PAIRS_SHOWN_MAX])
        more = f" and {len(pairs) - PAIRS_SHOWN_MAX} more" if len(pairs) > PAIRS_SHOWN_MAX else ""
        yield Finding("no_leader", f"{text}: {shown}{more}",
                      "Check the network and firewalls between these machines")
    else:
        advice = ("An election may be in progress, so check again in a few seconds. If this "
                  "persists, check the nodes' logs for failed elections or a slow disk")
        full = [node.address for node in now.nodes.values() if node.disk_full]
        if full:
            advice = ("A node with a full disk cannot become leader. Free some disk space on "
                      f"{', '.join(full)}")
        yield Finding("no_leader", text, advice)


def _unconfirmed_quorum(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report a leader that counts a quorum which the other nodes' answers do not bear out."""
    if now.leader is None or now.has_quorum:
        return
    doubts = "; ".join(f"{voter.address} {doubt}" for voter in now.voters
                       if (doubt := now.doubt_about(voter)))
    confirmed = findings.voters_are(len(now.confirmed_voters), now)
    yield Finding("quorum_unconfirmed", f"writes may not be committed: {now.leader.address} is the "
                  f"leader in term {now.leader.term}, but only {confirmed} known to follow it and "
                  f"{now.needed} are needed ({doubts})", "If this persists, check these nodes and "
                  "the network between them")


def _strangers(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Who answers where another was expected."""
    for address, status in now.strangers.items():
        member = now.member_at(address)
        where = f"the node at member address {address}" if member else address
        cluster = now.view.cluster_id.hex()[:8]
        text = (f"{where} belongs to a different cluster ({status.cluster_id.hex()[:8]}, not "
                f"{cluster})")
        view = now.look.views.get(status.cluster_id)
        if view is not None and view.number:
            yield Finding("other_cluster", f"{text}, which is shard {view.number} of a store",
                          "Start the original member at another address, or remove the member"
                          if member else "Remove it from the server list", True, address)
        elif len(status.members) <= 1:
            advice = ("If the node has no data, it rejoins automatically. Otherwise stop it, keep "
                      f"its files, and start the original member {AS_BEFORE}" if member else
                      f"To move the node into cluster {cluster}, copy the data that you need, stop "
                      f"it, and start it with a new data directory and --join {now.contact}")
            yield Finding("lone_founder", f"{text} and is its only member",
                          advice, bool(member) or now.look.lists(address), address)
        else:
            others = ", ".join(m.address for m in status.members if m.node_id != status.node_id)
            yield Finding("other_cluster", f"{text}, together with {others}",
                          "Stop the node and start it with the member's data directory" if member
                          else "Remove it from the server list", True, address)
    for address, status in now.outside.items():
        member = now.member_at(address)
        if member is not None and status.role != "removed" and not status.heals:
            yield Finding("other_node", f"node {status.node_id:016x} ({status.role}) runs at "
                          f"{address} instead of member {member.node_id:016x}: the data directory "
                          "was emptied or belongs to another node", "A node with an empty data "
                          "directory joins automatically as a new node. Otherwise stop it, and "
                          f"start the original member {AS_BEFORE}", address=address)
    for member, status in now.moved:
        yield Finding("moved", f"member {member.address} (node {member.node_id:016x}) has moved to "
                      f"{status.address}, but the member list still has the old address",
                      "The node reports its new address to the leader automatically. If this "
                      "persists, restart the node with the same data directory and --join "
                      + (now.contact_for(status.address) or "MEMBER-ADDRESS"),
                      address=status.address)


# The rules for the kinds in LEADING come first.
_RULES = (failing_jobs, old_messages, held_calls, slow_syncs, queue_notes,
          _several_clusters, _digests, _same_identity, securing.refusals,
          _no_cluster, _founding, _no_quorum, _no_leader, _unconfirmed_quorum,
          shardfindings.own_state, _strangers, damaged_pages, damaged_files, *findings.RULES,
          low_disks, largest_queues, stuck_schedules, securing.rounds,
          clockfindings.differing_clocks, clockfindings.expiring_tokens, skipped_ticks)
