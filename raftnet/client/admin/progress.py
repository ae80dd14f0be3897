"""Texts that say how far a member has caught up, and how far `members --set` is."""

from raftnet.client.values.advice import new_node_command
from raftnet.client.values.units import size_text
from raftnet.wire.requests import MemberStatus, NodeStatus


def share_text(part: int, whole: int) -> str:
    """`40.0 of 112.0 MB`."""
    part_text, whole_text = size_text(part), size_text(whole)
    if part_text.split()[1] == whole_text.split()[1]:
        part_text = part_text.split()[0]
    return f"{part_text} of {whole_text}"


def sending_text(member: MemberStatus) -> str:
    """How far a member is with the snapshot that the leader sends it."""
    if member.snapshot_bytes >= member.snapshot_size:
        return (f"has received the whole snapshot ({size_text(member.snapshot_size)}) and is "
                "verifying it")
    return ("is catching up from a snapshot: "
            f"{share_text(member.snapshot_bytes, member.snapshot_size)} received")


def held_text(member: MemberStatus, leader: NodeStatus) -> str:
    """How many of the leader's entries a member holds."""
    text = f"has {member.match_index:,} of {leader.last_index:,} entries"
    if member.snapshot_size:
        text += f", {sending_text(member)}"
    return text if member.reachable else f"{text}, and is unreachable"


def target_text(leader: NodeStatus, is_secured: bool = False,
                reasons: dict[str, str] | None = None) -> str:
    """How far `members --set` is; "" where it is reached, or nothing was asked for.

    `reasons` says why a new node is unreachable, and replaces the advice on starting it.
    """
    if not leader.target:
        return ""
    parts = []
    for address in leader.target:
        members = [member for member in leader.members if member.address == address]
        if not members and reasons and address in reasons:
            parts.append(f"{address} has not joined yet ({reasons[address]})")
        elif not members:
            parts.append(f"{address} has not joined yet (if it is not running, start it: "
                         f"{new_node_command(address, leader.address, is_secured=is_secured)})")
        elif not any(member.voter for member in members):
            parts.append(f"{address}: learner, {held_text(members[0], leader)}")
    leaving = [m.address for m in leader.members if m.address not in leader.target]
    if leaving:
        parts.append(f"to be removed{' afterwards' if parts else ''}: {', '.join(leaving)}")
    return "; ".join(parts) or "the last membership change is not committed yet"
