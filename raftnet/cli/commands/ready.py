"""`ready`: whether a node can be relied on, so that the next node may be restarted.

The leader's view of the node is not enough. Each node sends only on the connections that it has
opened itself. After a restart with a new IP address, the node can send to the others at once, so
the leader reports it as reachable. But the others cannot send to it until their DNS has the new
address. So the node itself must have heard from the leader, and the other running members must have
connected to it.

`own` is the status that the checked node reports, and `leader` the status that its leader reports.
"""

import argparse
import time

from raftnet.cli import arguments as kinds
from raftnet.cli.commands import Commands, Section, argument
from raftnet.cli.exitstatus import DONE, REFUSED
from raftnet.cli.output import Output
from raftnet.client.blocking.link import ask_node
from raftnet.client.client import Client
from raftnet.client.core.clocks import clock
from raftnet.client.core.endpoint import Endpoint
from raftnet.errors import RaftnetError, RefusedError
from raftnet.raft.membership import quorum
from raftnet.wire.frames import Kind
from raftnet.wire.requests import NodeStatus, decode_status
from raftnet.wire.statistics import decode_statistics_reply, encode_statistics

COMMANDS = Commands()
TIMEOUT_S = 3.0
_FIRST_PAUSE_S = 0.02


@COMMANDS.add(
    "ready",
    # The section of `help all`, the position in that section, and the summary.
    (Section.CLUSTER, 11, "check that a node has a leader and has caught up"),
    "Check that a node is a member, has a leader and has caught up. Use it as a readiness probe, "
    "and between the steps of a rolling restart. If the node is not ready or does not respond, the "
    "command prints the reason and exits with status 1. It also contacts the node's leader, and "
    f"its --timeout is {TIMEOUT_S:g}s by default.",
    argument(
        "address",
        metavar="ADDRESS",
        type=kinds.node_address,
        help="the node's address, as host:port",
    ),
    stray_word="port",  # the error for `HOST PORT` suggests HOST:PORT
    shows_progress=False,
    examples=("ready 127.0.0.1:5001", "ready 127.0.0.1:5001 --secret cluster.secret"),
)
def ready(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Print whether the node is ready, and if not, why."""
    address = arguments.address
    # The client may extend its default `timeout_s` up to `longest_s`. It never extends a timeout
    # that was given with --timeout. This command has its own, shorter default.
    has_default_timeout = client.longest_s > client.timeout_s
    limit_s = client.timeout_s
    if has_default_timeout:
        limit_s = TIMEOUT_S
    try:
        reason = why_not_ready(client.endpoint.only(address), clock() + limit_s)
    except RaftnetError as error:
        reason = str(error).removeprefix(f"{address}: ")
    if output.as_json:
        output.document({"address": address, "ready": not reason, "reason": reason or None})
    elif not reason:
        output.line(f"{address} is ready")
    if reason:
        output.say(f"{address} is not ready: {reason}")
        return REFUSED
    return DONE


def why_not_ready(node: Endpoint, deadline: float) -> str:
    """Return why the node is not ready, or "" if it is. Raise RaftnetError if it does not respond.

    If the node only lags behind its leader, it has until about `deadline` to catch up.
    """
    own = _status(node, deadline)
    reason = _why_not_ready_by_own_status(own)
    if reason:
        return reason
    leader = own
    if own.role != "leader":
        try:
            # `only` returns an endpoint for that one address, with the same credentials.
            leader = _status(node.only(own.leader), deadline)
        except RaftnetError as error:
            return f"its leader cannot be checked ({error})"
    reason = _leaders_reason(own, leader) or _connections_reason(node, leader, deadline)
    if reason:
        return reason
    # Wait until the node has applied the entries that the leader had above. The leader is not asked
    # again, because on a busy cluster the node is always a little behind.
    pause_s = _FIRST_PAUSE_S
    while own.applied_index < leader.last_index:
        if clock() + 2 * pause_s > deadline:  # too late for a pause and another request
            return (
                f"it is catching up, and has applied {own.applied_index:,} of "
                f"{leader.last_index:,} entries"
            )
        time.sleep(pause_s)
        pause_s *= 2
        own = _status(node, deadline)
        reason = _why_not_ready_by_own_status(own)
        if reason:
            return reason
    return ""


def _status(node: Endpoint, deadline: float) -> NodeStatus:
    """Ask one node for its status. Raise RaftnetError if it does not answer by `deadline`."""
    return decode_status(ask_node(node, Kind.STATUS, b"", Kind.STATUS_REPLY, deadline))


def _why_not_ready_by_own_status(own: NodeStatus) -> str:
    """Return why the node is not ready according to its own status, or "" if nothing is wrong."""
    is_recovering_from_damage = own.heals
    if is_recovering_from_damage:
        return "it has set its damaged files aside, and has not rejoined yet"
    if own.role in ("founding", "joining"):
        if own.note:
            return f"it is not a member yet ({own.note})"
        return "it is not a member yet"
    if own.role == "removed":
        return "it was removed from the cluster"
    if own.snapshot_size:  # the size of the snapshot that it is receiving, or 0
        return (
            f"it is installing a snapshot, and has received {own.snapshot_bytes:,} of "
            f"{own.snapshot_size:,} bytes"
        )
    if own.disk_full:
        return "its disk is full"
    if not own.leader:
        return "it has no leader: too few nodes are running, or they cannot reach this node yet"
    if any(member.address == own.leader and not member.reachable for member in own.members):
        return f"it no longer hears from its leader {own.leader}"
    return ""


def _leaders_reason(own: NodeStatus, leader: NodeStatus) -> str:
    """Return why the node is not ready according to its leader, or "" if nothing is wrong."""
    # The node that `own` names as its leader must still lead the same cluster in the same term.
    if (leader.role, leader.cluster_id, leader.term) != ("leader", own.cluster_id, own.term):
        return f"{own.leader} is no longer its leader"
    voters = [member for member in leader.members if member.voter]
    reached = len([voter for voter in voters if voter.reachable])
    if reached < quorum(len(voters), leader.quorum_rule):
        return f"the leader {own.leader} reaches only {reached} of {len(voters)} voters"
    member = next((listed for listed in leader.members if listed.node_id == own.node_id), None)
    if member is None:
        return f"the leader {own.leader} does not list it as a member"
    if not member.reachable:
        return f"the leader {own.leader} does not hear from it"
    if not member.voter and not member.stays:  # `stays`: it is meant to remain a learner
        return "it is catching up as a learner, and does not vote yet"
    return ""


def _connections_reason(node: Endpoint, leader: NodeStatus, deadline: float) -> str:
    """Return why the node is not ready if a running member has not connected to it, or else "".

    Without a connection, that member could not send to the node. If the leader then failed, the two
    could not elect a new one. The check is skipped if the node refuses its statistics.
    """
    try:
        reply = ask_node(
            node, Kind.STATISTICS, encode_statistics(), Kind.STATISTICS_REPLY, deadline
        )
    except RefusedError:  # the access token is restricted, or the node is busy
        return ""
    running = [member for member in leader.members if member.reachable]
    others = len(running) - 1  # without the node itself
    connected = decode_statistics_reply(reply).numbers["peer_connections"]
    if connected >= others:
        return ""
    return f"only {connected} of the {others} other running members can reach it"
