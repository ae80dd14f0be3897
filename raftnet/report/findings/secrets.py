"""The findings of `why` about secrets: nodes that refuse this client, and what is left to do while
security is turned on or the secret is changed (docs/operating/security.md).

Both procedures take two *rounds* of restarts. After the first round, the nodes accept the old and
the new way to connect. After the second, they accept only the new way. An *outdated caller* is a
client or node that still connects in the old way.

`now` is the polled cluster, and `now.look` has each node's answers by the address that was asked.
`now.nodes` has the members that answered. `before`, an earlier poll, is not needed here.
"""

from collections.abc import Iterator
from typing import NamedTuple

from raftnet.client.values.advice import SECRET_FILE
from raftnet.manual import page_path
from raftnet.report.clusterview import ClusterView, Finding, Look
from raftnet.report.findings.clocks import has_expired_on
from raftnet.report.statusview import Refusal, duration
from raftnet.wire.statistics import OUTDATED_CALLERS
from raftnet.wire.text.describevalues import describe_name

CALLERS_SHOWN_MAX = 10
_MANUAL = page_path("operating/security.md")


class _Change(NamedTuple):
    """One of the two procedures."""

    kind: str  # the kind of its finding
    plain: int  # the value that its outdated callers have in the statistics' column `plain`
    accepted_subject: str  # what nodes accept between the rounds
    old_way: str  # how an outdated caller connects
    round_1_options: str  # a node's options after the first round
    round_2_options: str  # a node's options after the second round
    url_command: str  # the command that prints a URL for a caller


_TURNING_ON = _Change(
    kind="accepts_plain",
    plain=1,
    accepted_subject="connections without TLS and token are",
    old_way="without TLS",
    round_1_options="--secret FILE --insecure",
    round_2_options="--secret FILE but without --insecure",
    url_command="token create NAME --secret FILE",
)
_NEW_SECRET = _Change(
    kind="accepts_old_secret",
    plain=0,
    accepted_subject="the old secret is",
    old_way="with the old secret",
    round_1_options="--secret NEW --secret OLD",
    round_2_options="only --secret NEW",
    url_command="token url NAME --secret NEW",
)


def with_secret(command: str, look: Look) -> str:
    """Return an advised command with the option that it needs if the cluster has a secret."""
    if not look.has_credential:
        return command
    return f"{command.removesuffix(' --insecure')} --secret {SECRET_FILE}"


def refusals(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report each node that refuses this client's credential, although other nodes accept it."""
    for address, answer in now.look.found.items():
        # If a node finds the token expired although the leader accepts it, its clock is wrong.
        # clocks.py reports that.
        if not isinstance(answer, Refusal) or has_expired_on(address, now):
            continue
        member = now.member_at(address)
        if member is None:
            state = "it is not a member"
            advice = "Check the node's address and its --secret"
        elif now.runs(member) or now.leader is None:  # `runs`: the cluster still hears from it
            state = "the other members can reach it"
            if now.leader is None:  # only a leader knows whom it reaches
                state = "it is a member"
            advice = (
                "If you are enabling security or rotating the secret, finish restarting the "
                f"nodes (see {_MANUAL})"
            )
        else:
            state = "the other members cannot reach it"
            advice = "Restart the node with its data directory and the same --secret as the others"
        reason, _, _ = answer.removeprefix(f"{address}: ").partition(": ")  # without its advice
        yield Finding(
            "credential_refused",
            f"{address} is running but rejects this client's credential ({reason}); {state}",
            advice,
            address=address,
        )


def rounds(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report that security is being turned on, or the secret changed, if some member still accepts
    the old way to connect. In a node's statistics, `secrets` is the number of secrets that it
    accepts, and `accepts_plain` is 1 if it accepts connections without TLS."""
    members = {  # the numbers in each member's statistics, by address
        status.address: now.look.statistics[asked].numbers
        for asked, status in now.look.answered.items()
        if asked in now.look.statistics and status.node_id in now.nodes
    }
    accept_plain = [node for node, numbers in members.items() if numbers.get("accepts_plain")]
    if accept_plain:
        unsecured = [node for node, numbers in members.items() if not numbers.get("secrets")]
        yield _next_step(now, _TURNING_ON, accept_plain, unsecured)
    accept_old = [node for node, numbers in members.items() if numbers.get("secrets", 0) > 1]
    if accept_old:
        yield _next_step(now, _NEW_SECRET, accept_old, unsecured=[])


def _next_step(
    now: ClusterView, change: _Change, accepting: list[str], unsecured: list[str]
) -> Finding:
    """Return the finding that says how to continue a procedure. `accepting` has the addresses of
    the nodes that are between the rounds, and `unsecured` those of the nodes without a secret."""
    text = f"{change.accepted_subject} still accepted by {', '.join(accepting)}"
    connected, disconnected = _callers(now, change)  # the outdated callers
    # A node that is not in `accepting` has had either no restart or both. If it has had none, it
    # still connects to the other nodes in the old way.
    not_begun = []
    for member in now.members:
        is_outdated_caller = member.address in connected and member.address not in accepting
        if member.address in unsecured or is_outdated_caller:
            not_begun.append(member.address)
    if not_begun:
        return Finding(
            change.kind,
            f"{text}; the first round of restarts is not finished",
            f"Restart {', '.join(not_begun)} with {change.round_1_options}, one node at a time",
        )
    if connected:
        text += f"; currently connected {change.old_way}: {_listed(connected)}"
    if disconnected:
        text += f"; recently connected {change.old_way}: {_listed(disconnected)}"
    if not connected and not disconnected:
        text += f"; no other client or node has connected {change.old_way} in the last hour"
    if not now.look.has_credential:
        text += " (to include other clients on this host, run why again with --secret FILE)"
    round_2 = f"restart the listed nodes one at a time with {change.round_2_options}"
    if len(now.nodes) < len(now.members):
        advice = f"Check that the unreachable members have had their first restart. Then {round_2}"
    elif connected:
        advice = f"Give each of these clients a new URL (`{change.url_command}`). Then {round_2}"
    elif disconnected:
        advice = f"If these clients have their new URLs, {round_2}"
    else:
        advice = f"You can start the second round: {round_2}"
    return Finding(change.kind, text, advice)


def _callers(now: ClusterView, change: _Change) -> tuple[list[str], list[str]]:
    """Return two lists of outdated callers: those that are connected, and those that were connected
    recently. An entry of the second list also says how long ago that was."""
    members = {member.address for member in now.members}
    # By caller: the time since its last connection closed, or None if it is connected to any node.
    silent_ms: dict[str, int | None] = {}
    for statistics in now.look.statistics.values():
        rows = {
            describe_name(name): row
            for name, row in statistics.rows(OUTDATED_CALLERS).items()
            if row.get("plain") == change.plain  # 1: without TLS; 0: with the old secret
        }
        # If this client has no credential, it has no TLS, so the node lists it as outdated too. If
        # the node lists just one client connection, that must be this one, so leave it out.
        if change.plain and not now.look.has_credential:
            clients = [
                name for name, row in rows.items() if row.get("connections") and name not in members
            ]
            if len(clients) == 1 and rows[clients[0]]["connections"] == 1:
                del rows[clients[0]]

        for name, row in rows.items():
            if row.get("connections"):
                silent_ms[name] = None
            elif name not in members:
                on_this_node_ms = row.get("silent_ms") or 0
                on_other_nodes_ms = silent_ms.get(name, on_this_node_ms)
                if on_other_nodes_ms is not None:
                    silent_ms[name] = min(on_other_nodes_ms, on_this_node_ms)

    connected = [name for name, ms in silent_ms.items() if ms is None]
    recent = [f"{name} ({duration(ms)} ago)" for name, ms in silent_ms.items() if ms is not None]
    return connected, recent


def _listed(names: list[str]) -> str:
    """Join the first CALLERS_SHOWN_MAX names, and count any others."""
    text = ", ".join(names[:CALLERS_SHOWN_MAX])
    omitted = len(names) - CALLERS_SHOWN_MAX
    if omitted > 0:
        text += f" and {omitted} more"
    return text
