"""The commands about the cluster: status, members, add, remove, transfer, snapshot, backup, why.

Progress of what is waited for goes to stderr, a line about once a second.
"""

import argparse
import time

import raftnet
from raftnet.cli import arguments as kinds
from raftnet.cli.commands import Commands, Section, argument, local_option, stats
from raftnet.cli.exitstatus import DONE, NO_ANSWER, REFUSED
from raftnet.cli.output import Output
from raftnet.client.admin.backup import HeldSnapshot
from raftnet.client.admin.changes import Changed
from raftnet.client.client import Client
from raftnet.client.core.clocks import clock
from raftnet.errors import MalformedError, NoAnswerError, RaftnetError
from raftnet.report import statusview, why as reasons
from raftnet.report.clusterview import ClusterView, Look
from raftnet.wire.requests import NodeStatus

COMMANDS = Commands()
STATUS_TIMEOUT_S = 5.0
SECOND_LOOK_S = 1.0         # what moves within it does not stand still
LOOK_PARTS = 4              # of the time limit: two looks, of two rounds of questions mostly
_NO_WAIT = argument("--no-wait", action="store_true",
                    help="return at once; the change goes on by itself")


@COMMANDS.add(
    "status", (Section.CLUSTER, 2, "each node's role and log"),
    "ask each node for its role, term and indexes",
    argument("address", metavar="ADDRESS", nargs="*", type=kinds.node_address,
             help="these nodes alone (default: the servers and all members)"),
    asks_all_nodes=True)
def status(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Ask each node how it is. Fail if the servers belong to several clusters."""
    endpoint = client.endpoint.at(arguments.address or client.known_nodes)
    found = statusview.ask_all(endpoint, min(client.timeout_s, STATUS_TIMEOUT_S),
                               not arguments.address, clock() + client.longest_s)
    statusview.check_credential(found)
    answered = [status for status in found.values() if isinstance(status, NodeStatus)]
    if answered:
        client.learn(max(answered, key=lambda status: status.membership_index))
    split = ClusterView(Look(arguments.address or client.servers, found)).split_text
    view = statusview.status_object(found, split)
    if output.as_json:
        output.document(view)
    else:
        output.lines(statusview.status_lines(view))
    for node in view["nodes"]:
        if not node["reachable"]:
            output.say(node["error"])
    if split:
        output.say(split)
        return REFUSED
    return DONE if any(node["reachable"] for node in view["nodes"]) else NO_ANSWER


COMMANDS += stats.COMMANDS      # Tab and tools/encode.py list it here


@COMMANDS.add(
    "members", (Section.CLUSTER, 4, "who belongs to it"),
    "print who belongs to the cluster, as the leader sees it; with --set: change it, one step "
    "after the other. Columns that do not fit the terminal are left out; a pipe and --json get all",
    argument("--set", metavar="ADDRESS,...", type=kinds.member_list, help="make exactly these "
             "nodes the members, all of them voters, and wait until it is done; the leader goes on "
             "by itself, also after a fail-over. Nodes that are no members yet must run, and be "
             "empty"), _NO_WAIT)
def members(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Show who belongs to the cluster, as the leader sees it; with --set, change it."""
    if arguments.set is not None:
        return _tell(client.set_members(arguments.set, not arguments.no_wait, output.say), output)
    if arguments.no_wait:
        raise MalformedError("--no-wait needs --set")
    leader = client.leader_status()
    found = statusview.members_object(leader.members)
    under_way = statusview.changes_lines(leader, bool(client.endpoint.credentials))
    if output.as_json:
        output.document(found)
        for line in under_way:
            output.say(line)
    else:
        from raftnet.cli.display import membertable     # slow to load, seldom needed
        found.sort(key=lambda member: membertable.address_order(member["address"]))
        table = statusview.members_lines(found, leader.address)
        notes = [*under_way, statusview.quorum_line(leader)]
        limit = output.terminal_width
        output.lines(membertable.fit(table, notes, limit) if limit else table + notes)
    return DONE


@COMMANDS.add(
    "add", (Section.CLUSTER, 5, "take a node in"),
    "add a node and wait until it is a voter. It must run, and be empty: "
    f"{raftnet.NODE_COMMAND} ADDRESS --join LEADER starts one that joins by itself",
    argument("address", metavar="ADDRESS", type=kinds.node_address,
             help="where it runs, host:port"),
    argument("--learner", action="store_true", help="as a permanent learner: it receives "
             "everything and has no vote (start it without --join)"),
    _NO_WAIT, stray_word="port")
def add(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Have a running, empty node taken in."""
    return _tell(client.add(arguments.address, arguments.learner, not arguments.no_wait,
                            output.say), output)


class _MemberInWords(argparse.Action):
    """One member, as one word or two."""

    def __call__(self, parser, namespace, values, option_string=None):
        try:
            setattr(namespace, self.dest, kinds.member_in_words(values))
        except argparse.ArgumentTypeError as error:
            raise argparse.ArgumentError(self, str(error)) from error


@COMMANDS.add(
    "remove", (Section.CLUSTER, 6, "remove a node for ever"),
    "remove a member for ever; its process runs until you stop it",
    argument("member", metavar="ADDRESS|NODE_ID", type=kinds.member,
             help="host:port, or the 16 hexadecimal digits that members shows"), stray_word="port")
@COMMANDS.add(
    "remove_server_from_list", None,
    "other words for remove; ADDRESS may be two words, host and port",
    argument("member", metavar="ADDRESS", nargs="+", action=_MemberInWords,
             help="host:port, or host port"))
def remove(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Remove a member."""
    return _tell(client.remove(arguments.member), output)


@COMMANDS.add(
    "transfer", (Section.CLUSTER, 7, "choose another leader"),
    "hand the leadership over to a voter",
    argument("address", metavar="ADDRESS", type=kinds.node_address, help="the new leader"),
    stray_word="port")
def transfer(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Hand the leadership over."""
    return _tell(client.transfer(arguments.address), output)


def _tell(changed: Changed, output: Output) -> int:
    try:
        _print_changed(changed, output)
    except OSError:
        output.say(changed.text)        # it must not be told as if nothing had been done
        raise
    return DONE


def _print_changed(changed: Changed, output: Output) -> None:
    if output.as_json:
        output.document({"done": changed.done, "text": changed.text, "index": changed.index,
                         "node_id": f"{changed.node_id:016x}" if changed.node_id else None,
                         "members": list(changed.members)})
    else:
        output.line(changed.text)


@COMMANDS.add(
    "snapshot", (Section.FILES, 2, "have nodes save theirs"),
    "make a snapshot of everything acknowledged so far; prints a line each. (Nodes make them by "
    "themselves, whenever their logs have grown.) With addresses, one node after the other",
    argument("address", metavar="ADDRESS", nargs="*", type=kinds.node_address,
             help="these nodes, each of what it has applied (default: the leader)"))
def snapshot(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Have the leader, or each of the named nodes in turn, make a snapshot."""
    found, result = [], DONE
    for address in arguments.address or [None]:
        try:
            held = client.snapshot(address, output.say)
        except RaftnetError as error:
            if len(arguments.address) < 2:
                raise
            output.say(str(error))          # the other nodes are asked all the same
            result = NO_ANSWER if isinstance(error, NoAnswerError) else REFUSED
            continue
        found.append(_snapshot_object(held))
        if not output.as_json:
            output.line(f"{held.address}: {held.text}")
    if output.as_json:
        output.document(found)
    return result


@COMMANDS.add(
    "backup", (Section.FILES, 1, "save all into a file"),
    "read a consistent snapshot of the running cluster into a file: everything acknowledged so "
    "far. The time limit counts from the last byte; it follows a change of leader by itself. Exit "
    "status 1 where the file cannot be written: then there is none",
    argument("path", metavar="FILE", type=kinds.file_name, help="must not exist; it is written as "
             "FILE.partial beside it, and renamed when it is whole"),
    local_option("from this node, whoever leads: what it has applied, which may be old. For when a "
                 "majority is lost"),
    argument("--force", action="store_true", help="replace FILE where it exists"))
def backup(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Read a snapshot of the running cluster into a file."""
    path, local = arguments.path, arguments.local
    if output.stderr.isatty():
        output.say(f"asking {local or 'the leader'} for a snapshot")
    try:
        held = client.backup(path, local, arguments.force, output.say)
    except NoAnswerError as error:
        if local is not None:
            raise
        raise NoAnswerError(f"{error}; --local ADDRESS saves what that one node has applied",
                            error.known) from error
    if output.as_json:
        output.document({"file": path} | _snapshot_object(held))
    else:
        output.line(f"{path}: {held.text}, of {held.address}")
    return DONE


def _snapshot_object(held: HeldSnapshot) -> dict:
    return {"address": held.address, "index": held.index, "term": held.term, "bytes": held.size,
            "checksum": f"{held.checksum:08x}", "digest": f"{held.digest:08x}"}


@COMMANDS.add(
    "why", (Section.CLUSTER, 1, "faults, and what to do"),
    "ask all nodes what is wrong and what to do: a finding a line, the most important first. Exit "
    "status: 0 all is well, 1 something is wrong, 4 no node answers", asks_all_nodes=True)
def why(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Say why something stands still. Where it seems so, a second look tells what moves. A member
    that has just stopped answering is looked at until the leader hears it, or gives it up."""
    deadline = clock() + client.longest_s
    halftime = deadline - client.longest_s / 2
    each_s = min(client.timeout_s / LOOK_PARTS, STATUS_TIMEOUT_S)
    known = client.known_nodes
    first = look = reasons.look_around(client.endpoint, each_s, halftime, known)
    statusview.check_credential(look.found)
    first_at = clock()
    has_run = known != client.servers or bool(look.answered)
    findings = reasons.explain(look, None, has_run)
    again = bool(look.answered) and (any(finding.wrong for finding in findings)
                                     or reasons.may_have_died(look, 0.0))
    while again:
        time.sleep(max(0.0, min(SECOND_LOOK_S, (deadline - clock()) / 2)))
        since_s = clock() - first_at
        look = reasons.look_around(client.endpoint, each_s, deadline, known)
        findings = reasons.explain(look, first, has_run)
        again = clock() < halftime and reasons.may_have_died(look, since_s)
    if output.as_json:
        output.document([finding.as_object() for finding in findings])
    else:
        output.lines([finding.line for finding in findings])
    if not look.answered:
        return NO_ANSWER
    return REFUSED if any(finding.wrong for finding in findings) else DONE
