"""The findings of `why` about secrets: nodes that refuse this client, and what is left to do while
security is turned on or the secret is changed (docs/security.md). Both take two rounds of restarts.
"""

from collections.abc import Iterator
from typing import NamedTuple

from raftnet.client.values.advice import SECRET_FILE
from raftnet.report.clockfindings import has_expired_on
from raftnet.report.clusterview import ClusterView, Finding, Look
from raftnet.report.statusview import Refusal, duration
from raftnet.wire.statistics import OUTDATED_CALLERS
from raftnet.wire.text.describevalues import describe_name

CALLERS_SHOWN_MAX = 10
_MANUAL = "raftnet/docs/security.md"


class _Change(NamedTuple):
    """One of the two procedures."""

    kind: str  # of its finding
    plain: int  # the column of its outdated callers
    accepted: str  # what nodes accept between the rounds
    way: str  # how an outdated caller connects
    round_1: str  # the options of a node
    round_2: str
    new_url: str  # the command that prints a URL for a caller


_TURNING_ON = _Change(
    "accepts_plain",
    1,
    "connections without TLS and token are",
    "without TLS",
    "--secret FILE --insecure",
    "--secret FILE but without --insecure",
    "token create NAME --secret FILE",
)
_NEW_SECRET = _Change(
    "accepts_old_secret",
    0,
    "the old secret is",
    "with the old secret",
    "--secret NEW --secret OLD",
    "only --secret NEW",
    "token url NAME --secret NEW",
)


def with_secret(command: str, look: Look) -> str:
    """Return an advised command with the option that it needs if the cluster has a secret."""
    if not look.has_credential:
        return command
    return f"{command.removesuffix(' --insecure')} --secret {SECRET_FILE}"


def refusals(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report nodes that refuse this client's credential, while others accept it."""
    for address, found in now.look.found.items():
        if not isinstance(found, Refusal) or has_expired_on(address, now):
            continue
        member = now.member_at(address)
        if member is None:
            state, advice = "it is not a member", "Check the node's address and its --secret"
        elif now.runs(member) or now.leader is None:  # only a leader knows whom it reaches
            state = "it is a member" if now.leader is None else "the other members can reach it"
            advice = (
                "If you are enabling security or rotating the secret, finish restarting the "
                f"nodes (see {_MANUAL})"
            )
        else:
            state = "the other members cannot reach it"
            advice = "Restart the node with its data directory and the same --secret as the others"
        reason = found.removeprefix(f"{address}: ").partition(": ")[0]  # without its advice
        yield Finding(
            "credential_refused",
            f"{address} is running but rejects this client's credential ({reason}); {state}",
            advice,
            address=address,
        )


def rounds(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report a procedure of which the second round is not finished."""
    numbers = {
        status.address: now.look.statistics[asked].numbers
        for asked, status in now.look.answered.items()
        if asked in now.look.statistics and status.node_id in now.nodes
    }
    if accepting := [address for address, each in numbers.items() if each.get("accepts_plain")]:
        unsecured = [address for address, each in numbers.items() if not each.get("secrets")]
        yield _next_step(now, _TURNING_ON, accepting, unsecured)
    if accepting := [address for address, each in numbers.items() if each.get("secrets", 0) > 1]:
        yield _next_step(now, _NEW_SECRET, accepting, [])


def _next_step(
    now: ClusterView, change: _Change, accepting: list[str], unsecured: list[str]
) -> Finding:
    """Return the finding for nodes that are between the rounds."""
    text = f"{change.accepted} still accepted by {', '.join(accepting)}"
    connected, gone = _callers(now, change)
    # Any other node has either not begun or finished. In the first case it is an outdated caller.
    not_begun = [
        member.address
        for member in now.members
        if member.address in unsecured
        or member.address in connected
        and member.address not in accepting
    ]
    if not_begun:
        return Finding(
            change.kind,
            f"{text}; the first round of restarts is not finished",
            f"Restart {', '.join(not_begun)} with {change.round_1}, one node at a time",
        )
    if connected:
        text += f"; currently connected {change.way}: {_listed(connected)}"
    if gone:
        text += f"; recently connected {change.way}: {_listed(gone)}"
    if not connected and not gone:
        text += f"; no other client or node has connected {change.way} in the last hour"
    if not now.look.has_credential:
        text += " (to include other clients on this host, run why again with --secret FILE)"
    round_2 = f"restart the listed nodes one at a time with {change.round_2}"
    if len(now.nodes) < len(now.members):
        advice = f"Check that the unreachable members have had their first restart. Then {round_2}"
    elif connected:
        advice = f"Give each of these clients a new URL (`{change.new_url}`). Then {round_2}"
    elif gone:
        advice = f"If these clients have their new URLs, {round_2}"
    else:
        advice = f"You can start the second round: {round_2}"
    return Finding(change.kind, text, advice)


def _callers(now: ClusterView, change: _Change) -> tuple[list[str], list[str]]:
    """Return the outdated callers that are connected, and those that were, with the time since."""
    members = {member.address for member in now.members}
    silent_ms: dict[str, int | None] = {}  # None: connected
    for statistics in now.look.statistics.values():
        rows = {
            describe_name(name): row
            for name, row in statistics.rows(OUTDATED_CALLERS).items()
            if row.get("plain") == change.plain
        }
        open_ = [name for name, row in rows.items() if row.get("connections")]
        own = [name for name in open_ if name not in members]
        if (
            change.plain
            and not now.look.has_credential
            and len(own) == 1
            and rows[own[0]]["connections"] == 1
        ):
            del rows[own[0]]  # the connection that asked for these statistics
        for name, row in rows.items():
            since = row.get("silent_ms") or 0
            if name in open_:
                silent_ms[name] = None
            elif name not in members and (known := silent_ms.get(name, since)) is not None:
                silent_ms[name] = min(known, since)
    return (
        [name for name, ms in silent_ms.items() if ms is None],
        [f"{name} ({duration(ms)} ago)" for name, ms in silent_ms.items() if ms is not None],
    )


def _listed(names: list[str]) -> str:
    more = len(names) - CALLERS_SHOWN_MAX
    return ", ".join(names[:CALLERS_SHOWN_MAX]) + (f" and {more} more" if more > 0 else "")
