"""What `why` finds about single nodes: who is not heard, who is behind or installs, whose disk is
full, who comes back after damage, which change is stuck.

Rules as in why.py: each rule gets the picture of now and, at the second look, that of a second
before, and gives findings. `before` None: what may only be on its way is called wrong, which leads
to the second look.
"""

from collections.abc import Iterator

from raftnet.client.admin.progress import held_text, sending_text, share_text, target_text
from raftnet.client.core.endpoint import SERVERS_DEFAULT
from raftnet.client.core.networkerrors import NO_ANSWER
from raftnet.client.values.advice import AS_BEFORE, NEW_ADDRESS, add_node_command, new_node_command
from raftnet.config import MemoryConfig
from raftnet.manual import page_path
from raftnet.raft.membership import QUORUM_RULE_NAMES, QuorumRule, quorum
from raftnet.report.clusterview import Finding, ClusterView
from raftnet.report.findings.secrets import with_secret
from raftnet.report.findings.damage import nodes_with
from raftnet.report.findings.disks import nodes_low_on_disk
from raftnet.report.statusview import duration
from raftnet.wire.requests import MemberStatus, NodeStatus
from raftnet.wire.text.limits import (DISK, SHORT_DISK, SHORT_DISK_ADVICE, SHORT_DISK_COLUMNS,
                                      is_shared, limit_advice, limit_text, near_limits,
                                      short_disk_text)

WARN_PERCENT = MemoryConfig().warn_percent
BEHIND_ENTRIES = 1_000      # a node that moves and is no further behind is not worth a line
# A restore moves the log index past this (storage/numbering.py). Writes would need years for that.
_RESTORED_INDEX_MIN = 10**12
IF_IT_EXITS = "If a node exits, its last line says what to do"
_CHECK_LOG = "Check that node's log for errors or a slow disk"


def may_fail(now: ClusterView) -> str:
    """How many voters may fail beyond those that have."""
    spare = len(now.heard_voters) - now.needed
    if spare <= 0:
        return "one more failure stops the cluster"
    return f"tolerates {spare} failure{'s' * (spare > 1)}"


def reachable_text(now: ClusterView) -> str:
    """Return how many voters are reachable, and how many more may fail."""
    return f"{voters_are(len(now.heard_voters), now)} reachable ({may_fail(now)})"


def voters_are(count: int, now: ClusterView) -> str:
    """Return the start of a sentence, such as "1 of 3 voters is"."""
    return f"{count} of {len(now.voters)} voters {'is' if count == 1 else 'are'}"


def _earlier(before: ClusterView | None, member: MemberStatus,
             now: ClusterView) -> MemberStatus | None:
    """The same member a look before; None where the leader has changed since: it counts anew."""
    if before is None or before.leader is None or (
            before.leader.node_id, before.leader.term) != (now.leader.node_id, now.leader.term):
        return None
    return next((m for m in before.members if m.node_id == member.node_id), None)


def healing_nodes(now: ClusterView) -> dict[str, NodeStatus]:
    """The nodes that ask to join again after damage, by their own addresses."""
    return {status.address: status for status in now.look.answered.values() if status.heals}


def lost_voters(now: ClusterView) -> list[MemberStatus]:
    """Voters that never come back as who they were: a node that heals runs in their place."""
    healing = healing_nodes(now)
    return [m for m in now.voters if m.address in healing and not now.runs(m)]


def _has_no_room(member: MemberStatus, now: ClusterView) -> bool:
    status = now.nodes.get(member.node_id)
    return status is not None and status.disk_full


def unheard(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Members that the leader does not hear, and what that costs."""
    healing = healing_nodes(now)
    for member in now.members if now.leader else ():
        if member.reachable or member.node_id == now.leader.node_id or member.address in healing:
            continue
        kind = "voter" if member.voter else "learner"
        outage = now.outage(member)
        cost = reachable_text(now) if member.voter else "a learner does not count for the quorum"
        newcomers = [m for m in now.members if m.address == member.address and m is not member
                 and (m.reachable or m.node_id in now.nodes) and not m.voter]
        if newcomers:
            yield Finding("emptied", f"the data directory of {member.address} ({kind}) was emptied "
                          f"or damaged: node {member.node_id:016x} has not responded {outage}, and "
                          f"the new node {newcomers[0].node_id:016x} runs at its address; {cost}",
                          "The new node replaces the old one automatically once it has caught up",
                          False, member.address)
        elif member.node_id in now.nodes:
            yield Finding("not_heard_by_leader", f"{member.address} ({kind}) responds to this "
                          f"client, but has not responded to the leader {now.leader.address} "
                          f"{outage}; {cost}", "Check the network and firewalls between these two "
                          "nodes", address=member.address)
        elif not now.refuses(member.address):       # else: secrets.py
            reason = now.reason(member.address)
            start = ("Check that its machine is reachable. If the process is hung or suspended, "
                     "kill it and start it") if reason == NO_ANSWER else "Start the node"
            yield Finding("not_heard", f"{member.address} ({kind}) has not responded {outage} "
                          f"({reason}); {cost}", f'{start} {AS_BEFORE}. {IF_IT_EXITS}. To replace '
                          f'it, see {page_path("operating/nodes.md")}',
                          address=member.address)


def heal(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Nodes whose damaged files were set aside, unless that has cost the quorum."""
    for address in healing_nodes(now) if now.view is not None else ():
        member = now.member_at(address)
        text = f"{address} moved its damaged files aside and is trying to rejoin"
        if now.leader is None:
            if now.needed <= len(now.voters) - len(lost_voters(now)):   # else: why.py
                yield Finding("heals", f"{text}, which requires a leader", address=address)
            continue
        persists = before is None or address in healing_nodes(before)
        if member is None:
            command = new_node_command(address, now.contact, has_data=True,
                                       is_secured=now.look.has_credential)
            yield Finding("not_taken_in", f"{address} moved its damaged files aside and cannot "
                          "rejoin, because it is not a member: the cluster was restored, or the "
                          "node was removed or has a new address", "If its address has changed, "
                          "start it at the previous one. Otherwise stop it, keep its files, and "
                          f"start it with a new data directory: {command}", persists, address)
            continue
        if member.voter:
            text += f"; {reachable_text(now)}"
        yield Finding("heals", text, "The node rejoins automatically and regains its role once it "
                      "has caught up. If it does not, check its log", persists, address)


def replaced_by_restore(now: ClusterView) -> Finding | None:
    """Return the only finding if nodes of an old cluster run beside a cluster that was restored
    later. Any advice that repairs the old cluster would give up the writes since the restore."""
    views = now.look.views.values()
    if not now.strangers or any(view.number for view in views):     # shards.py has shards
        return None
    restored = max(now.strangers.values(), key=lambda status: status.last_index)
    if restored.last_index <= max(_RESTORED_INDEX_MIN, now.view.last_index):
        return None
    old_nodes = ", ".join(status.address for status in now.nodes.values())
    return Finding("several_clusters", f"{restored.address} belongs to the restored cluster "
                   f"{restored.cluster_id.hex()[:8]}, but the older cluster "
                   f"{now.cluster_id.hex()[:8]} is still running on {old_nodes}",
                   "If the restored cluster replaces the older one, stop the older one's nodes, "
                   "keep their files, and start each with a new data directory and --join "
                   f"{restored.address}. If it does not, stop {restored.address} or remove it from "
                   "the server list, and check again", address=restored.address)


def full_disks(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Nodes that have no room to write."""
    for status in [*now.nodes.values(), *now.outside.values()]:
        if status.disk_full:
            leads = ", and writes are refused because this node is the leader" * (
                now.leader is not None and status.node_id == now.leader.node_id)
            yield Finding("disk_full", f"the disk of {status.address} is full{leads}",
                          "Free some disk space, and the node resumes automatically",
                          address=status.address)


def short_disk(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report the disk that has the least room for snapshots, if the leader finds it nearly full."""
    told = now.look.statistics.get(now.server) if now.leader is not None else None
    if told is None:
        return
    advice = f"{SHORT_DISK_ADVICE.capitalize()}. Requests that remove data are still accepted"
    for name, row in told.rows(SHORT_DISK).items():
        address = name.decode(errors="replace")
        text = short_disk_text(address, *(row.get(column) or 0 for column in SHORT_DISK_COLUMNS))
        if told.numbers.get("disk_nearly_full"):
            yield Finding("disk_nearly_full", f"enqueues and puts are refused because {text}",
                          advice, address=address)
        else:
            yield Finding("disk_short", f"{text}, so enqueues and puts will soon be refused",
                          advice, False, address)


def short_memory(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Nodes that use nearly all of the memory that they may use."""
    advice = ("Consume or delete messages, delete keys, or restart the nodes with a higher "
              "--memory. Requests that free memory are still accepted")
    for address, use in now.look.memory.items():
        text = f"{address} uses {share_text(use.used, use.limit)} of memory"
        if use.full:
            yield Finding("memory_full", "enqueues and puts are refused because a node has reached "
                          f"its memory limit; the leader {text}", advice, address=address)
        elif use.limit and 100 * use.used >= WARN_PERCENT * use.limit:
            yield Finding("memory_short", f"{text}, so enqueues and puts will soon be refused",
                          advice, False, address)


def refusals_in_note(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report full memory or a nearly full disk from the leader's status, because a token with a
    prefix may not read the figures."""
    if now.leader is None or now.server in now.look.statistics or now.server in now.look.memory:
        return
    for note in now.leader.note.split("; "):
        text, _, advice = note.rpartition(": ")
        if "enqueues and puts are refused" in text:
            yield Finding("memory_full" if text.startswith("memory") else "disk_nearly_full", text,
                          advice.capitalize())


def limits(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """What is nearly used up. At a limit something is refused: that is wrong, unless it has passed
    a look later."""
    told = set()            # own addresses: a node may have been asked by two names
    for address, status in now.look.answered.items():
        if status.address in told:
            continue
        told.add(status.address)
        leads = now.leader is not None and status.address == now.leader.address
        earlier = {limit.name for limit in before.look.limits.get(address, ())
                   if limit.used >= limit.maximum} if before is not None else None
        for limit in near_limits(now.look.limits.get(address, ()), leads, status.disk_full):
            where = "" if is_shared(limit.name) else f"{address}: "
            advice = limit_advice(limit)
            is_wrong = limit.used >= limit.maximum and (earlier is None or limit.name in earlier)
            if limit.name == DISK and not is_wrong and status.address in nodes_low_on_disk(now):
                continue        # disks.py reports it
            yield Finding("limit_reached" if is_wrong else "limit_near",
                          where + limit_text(limit), advice[:1].upper() + advice[1:], is_wrong,
                          address, limit=limit.name)


def installs(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Members that are behind the log, and are sent the snapshot."""
    for member in now.members if now.leader else ():
        if not member.snapshot_size or not member.reachable:
            continue
        earlier = _earlier(before, member, now)
        stands = before is None or (
            earlier is not None and member.snapshot_bytes < member.snapshot_size
            and _installed(earlier) == _installed(member))
        advice = f"The transfer has stalled. {_CHECK_LOG}" if stands and before is not None else ""
        yield Finding("installing", f"{member.address} {sending_text(member)}", advice,
                      stands, member.address)


def _installed(member: MemberStatus) -> tuple[int, int]:
    return member.snapshot_bytes, member.snapshot_size


def stuck_change(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """A membership that is in effect and not committed."""
    leader = now.leader
    if leader is None or leader.membership_index <= leader.commit_index:
        return
    earlier = before.leader if before is not None else None
    if before is not None and (earlier is None
                               or earlier.membership_index != leader.membership_index):
        return                                  # another one than a look before: they pass
    wanted = [member.address for member in now.voters if member.match_index
              < leader.membership_index and member.node_id != leader.node_id]
    yield Finding("change_stuck", f"a membership change is stuck: entry "
                  f"{leader.membership_index:,} is not committed (commit index "
                  f"{leader.commit_index:,}); voters that have not acknowledged it: "
                  f"{', '.join(wanted) or 'none'}", f"Start the unreachable voters, because "
                  f"{now.needed} of {len(now.voters)} must acknowledge the entry before any other "
                  "membership change can start")


def target_not_reached(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """What `members --set` asked for and is not so yet."""
    leader = now.leader
    if leader is None or not leader.target:
        return
    silent = [address for address in leader.target if now.member_at(address) is None
              and not isinstance(now.look.found.get(address), NodeStatus)]
    aliases = [f"{asked} is another name for the node {found.address}"
               for asked, found in now.look.answered.items()
               if asked in leader.target and now.member_at(asked) is None
               and found.address != asked]
    stands = before is None or (before.leader is not None and _place(before) == _place(now))
    progress = target_text(leader, now.look.has_credential,
                           {address: now.reason(address) for address in silent})
    text = (f"the membership change to {', '.join(leader.target)} is not finished: "
            + "; ".join([progress, *aliases]))
    advice = "The leader continues the change automatically"
    if silent:
        command = new_node_command(silent[0], now.contact, is_secured=now.look.has_credential)
        advice = f"Choose other members with members --set, or start the missing node: {command}"
    elif aliases:
        advice = "Run members --set again with the node's own address"
    elif stands and before is not None:
        advice = ("The change has stalled, so check the other findings and the leader's log. To "
                  "cancel it, run members --set with the current members")
    yield Finding("target_not_reached", text, advice, bool(silent or aliases) or stands,
                  silent[0] if silent else None)


def _place(view: ClusterView) -> tuple:
    """What moves on the way to a target."""
    held = [(m.node_id, m.match_index, m.snapshot_bytes) for m in view.members if not m.voter]
    return view.leader.membership_index, held


def learners(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Learners that do not catch up, or have and are not promoted."""
    for member in now.members if now.leader else ():
        if member.voter or not member.reachable or member.snapshot_size or member in now.suspects:
            continue                            # silent ones: unheard(); and installs()
        behind = now.leader.last_index - member.match_index
        earlier = _earlier(before, member, now)
        grown = member.match_index - earlier.match_index if earlier else None
        held = held_text(member, now.leader)
        if _has_no_room(member, now):
            continue                            # full_disks()
        was_behind = earlier is not None and earlier.match_index < before.leader.last_index
        if behind > 0 and (before is None or (was_behind and grown <= 0)):
            yield Finding("learner_stuck", f"the learner {member.address} has stopped catching up: "
                          f"it {held}", _CHECK_LOG, address=member.address)
        elif behind > BEHIND_ENTRIES:
            rate = f" ({grown:,} more than about a second ago)" if grown else ""
            yield Finding("learner_behind", f"the learner {member.address} is catching up: it "
                          f"{held}{rate}", wrong=False, address=member.address)
        elif behind <= 0 and not member.stays and (
                before is None or earlier is not None and not earlier.voter):
            yield Finding("not_promoted", f"the learner {member.address} has caught up but is not "
                          "a voter yet", "Either another membership change is in progress, or too "
                          f"few voters are reachable ({len(now.heard_voters)} of "
                          f"{len(now.voters)})", address=member.address)


def behind(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Voters that are heard and lag behind the leader."""
    for member in now.voters if now.leader else ():
        if (not member.reachable or member.node_id == now.leader.node_id or member.snapshot_size
                or _has_no_room(member, now) or member in now.suspects):
            continue
        missing = now.leader.commit_index - member.match_index
        earlier = _earlier(before, member, now)
        grown = member.match_index - earlier.match_index if earlier else None
        was_behind = earlier is not None and earlier.match_index < before.leader.commit_index
        if missing > 0 and (before is None or (was_behind and grown <= 0)):
            yield Finding("voter_stuck", f"{member.address} is reachable, but is {missing:,} "
                          "entries behind and not catching up: it "
                          f"{held_text(member, now.leader)}", _CHECK_LOG, address=member.address)
        elif missing > BEHIND_ENTRIES:
            yield Finding("voter_behind", f"{member.address} is catching up: it "
                          f"{held_text(member, now.leader)}", wrong=False, address=member.address)


def slow_nodes(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Nodes whose disk, or whose applying, does not follow their own log."""
    for node_id, status in now.nodes.items():
        earlier = before.nodes.get(node_id) if before is not None else None
        first = before is None
        waiting = status.last_index - status.stable_index
        if waiting > 0 and not status.disk_full and (
                first or earlier and earlier.stable_index == status.stable_index
                            and earlier.last_index > earlier.stable_index):
            yield Finding("disk_stands", f"the disk of {status.address} has stalled: {waiting:,} "
                          "entries are waiting to be synced", "Check whether the disk is full, "
                          "failing or overloaded", address=status.address)
        if status.address in nodes_with(now, "damaged_pages"):
            continue        # the repair explains why it applies nothing
        waiting = status.commit_index - status.applied_index
        if waiting > 0 and (first or earlier and earlier.applied_index == status.applied_index
                            and earlier.commit_index > earlier.applied_index):
            yield Finding("apply_stands", f"{status.address} has stopped applying committed "
                          f"entries: {waiting:,} entries are waiting", "Check that node's log, and "
                          "whether its machine is overloaded", address=status.address)
        elif waiting > BEHIND_ENTRIES:
            yield Finding("apply_behind", f"{status.address} is {waiting:,} entries behind in "
                          "applying committed entries", wrong=False, address=status.address)


def outsiders(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Nodes that run and belong to no cluster, or no longer to this one."""
    for address, status in now.outside.items():
        if status.role == "removed":
            advice = "Stop the node"
            if now.leader is not None and now.member_at(status.address) is None:
                advice += (". To add it again, start it as a new node: "
                           + new_node_command(status.address, now.contact, has_data=True,
                                              is_secured=now.look.has_credential))
            yield Finding("removed_runs", f"{address} was removed from the cluster but is still "
                          "running", advice, False, address)
        elif now.member_at(address) is not None:
            continue                            # why.py: another node at a member's address
        elif status.heals:
            continue                            # heal()
        elif status.role in ("joining", "founding"):
            said = now.look.said.get(address)
            if before is None or address in before.outside:
                yield Finding("not_taken_in", f"{address} is running but has not joined a cluster"
                              + (f" ({said})" if said else ""), "Add the node: "
                              + with_secret(add_node_command(address, now.server), now.look),
                              address=address)
        elif now.leader is not None:
            yield Finding("no_member", f"{address} (node {status.node_id:016x}) has this "
                          "cluster's ID but is not a member: it was removed, or is joining right "
                          "now", "If the node was removed, stop it", False, address)


def tolerance(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """A quorum that needs every voter."""
    count = len(now.voters)
    if now.view is None or count - now.needed > 0 or now.split_text:
        return
    rule = now.view.quorum_rule
    enough = next(n for n in range(count + 1, count + 5) if n - quorum(n, rule) > 0)
    name = f"the quorum rule {QUORUM_RULE_NAMES[rule]} requires {now.needed} of {count} voters"
    if rule != QuorumRule.MAJORITY and count > 2:
        name += " (half of them, rounded up, plus one)"
    command = new_node_command(NEW_ADDRESS, now.contact, is_secured=now.look.has_credential)
    yield Finding("tolerates_nothing", f"{name}, so any failure stops the cluster",
                  f"With {enough} voters, the cluster tolerates 1 failure. Start each new node on "
                  f"its own machine: {command}", False)


def unanswered(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Nodes that this client cannot reach, although the leader has not given them up."""
    if now.view is None:
        return
    members = {member.address for member in now.members}
    for member in now.missed_from_here:
        text = f"{member.address} does not respond to this client ({now.reason(member.address)})"
        if now.is_vouched_for(member):
            yield Finding("not_reached_from_here", f"{text}, but it responded to the leader "
                          f"{duration(member.silent_ms)} ago", "If this persists, check the "
                          "network between this machine and the node", False, member.address)
        else:
            yield Finding("may_have_failed", f"{text}, and the leader has not heard from it since",
                          "Check whether the node is running", address=member.address)
    if ",".join(now.look.servers) == SERVERS_DEFAULT:       # the user has no list to correct
        return
    for address in now.look.servers:
        found = now.look.found.get(address)
        if (isinstance(found, str) and not now.refuses(address)
                and address not in members | set(now.view.target)):
            yield Finding("server_unknown", f"{address} is in the server list, but is not a member "
                          f"and does not respond ({now.reason(address)})",
                          "Remove it from the server list", False, address)


RULES = (full_disks, short_disk, short_memory, refusals_in_note, limits, heal, unheard, installs,
         stuck_change, target_not_reached, learners, behind, slow_nodes, outsiders, tolerance,
         unanswered)
