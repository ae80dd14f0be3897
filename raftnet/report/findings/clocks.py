"""The findings of `why` about the wall clock: nodes whose clocks differ, and tokens that expire.

Both come from the nodes' statistics.

`now` is the polled cluster, and `now.look` has each node's answers by the address that was asked.
`before`, an earlier poll, is not needed here. A node's `unix_ms` is its wall-clock time in its
statistics. `received_s` is when those arrived, by this process's monotonic clock.
"""

from collections.abc import Iterator

from raftnet.report.clusterview import ClusterView, Finding
from raftnet.report.statusview import duration
from raftnet.wire import auth, statistics

TOLERANCE_MS = 10_000  # well above the time that a reply takes to arrive
_NAMED_MAX = 5
_ADVICE = (
    "Synchronize the clocks of all nodes, for example with NTP. The leader's clock decides "
    "when schedules tick and tokens expire"
)


def has_expired_on(address: str, now: ClusterView) -> bool:
    """Return whether that node finds this client's token expired, while the leader accepts it."""
    answer = now.look.found.get(address)  # the node's status, or the text of an error
    return now.leader is not None and isinstance(answer, str) and auth.EXPIRED_HERE in answer


def _offsets_ms(now: ClusterView) -> dict[str, int]:
    """Return each member's wall clock minus this process's monotonic clock, by address. Only the
    differences between these offsets have a meaning: they say how far two nodes' clocks differ."""
    offsets = {}
    for asked_address, status in now.look.answered.items():
        node = now.look.statistics.get(asked_address)
        if status.node_id not in now.nodes or node is None or node.received_s is None:
            continue
        unix_ms = node.numbers.get("unix_ms")
        if unix_ms:
            offsets[status.address] = unix_ms - round(1000 * node.received_s)
    return offsets


def differing_clocks(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report the nodes whose clocks differ from those of most nodes. In a tie, the leader's clock
    counts as right.

    Also report a node that refuses this client's access token as expired, although the leader
    accepts it. That node's clock must be ahead."""
    offsets = _offsets_ms(now)

    def support(address: str) -> tuple[int, bool]:
        """Return how many clocks agree with this node's, and whether the node wins a tie."""
        agreeing = [ms for ms in offsets.values() if abs(ms - offsets[address]) <= TOLERANCE_MS]
        wins_tie = address == now.contact  # the leader, or without one the most advanced member
        return len(agreeing), wins_tie

    reference = max(offsets, key=support, default="")  # the node whose clock counts as right
    for address, offset_ms in offsets.items():
        ahead_ms = offset_ms - offsets[reference]
        if abs(ahead_ms) > TOLERANCE_MS:
            side = "behind"
            if ahead_ms > 0:
                side = "ahead of"
            rounded_ms = round(abs(ahead_ms), -3)  # to a multiple of 1,000
            difference = duration(rounded_ms)
            yield Finding(
                "clock_differs",
                f"the clock of {address} is {difference} {side} the clock of {reference}",
                _ADVICE,
                address=address,
            )
    for address in now.look.found:  # every address that was asked
        # A node that refuses the token returns no statistics, so it is missing from `offsets`.
        if has_expired_on(address, now):
            yield Finding(
                "clock_differs",
                f"the clock of {address} is ahead of the leader's: it "
                "refuses this client's token as expired",
                _ADVICE,
                address=address,
            )


def expiring_tokens(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report the tokens in use that expire within a week, by the leader's clock if it is known."""
    leader_offset_ms = None  # the leader's wall clock minus this process's monotonic clock
    if now.leader:
        leader_offset_ms = _offsets_ms(now).get(now.leader.address)

    left_ms: dict[str, int] = {}  # the time until each token expires, by name
    count = 0  # the number of expiring tokens, including those that the nodes do not name
    for node in now.look.statistics.values():
        # Find the time of this node's reply: by the leader's clock, or else by the node's own.
        if leader_offset_ms is None or node.received_s is None:
            unix_ms = node.numbers.get("unix_ms", 0)
        else:
            unix_ms = leader_offset_ms + round(1000 * node.received_s)
        for name, row in node.rows(statistics.EXPIRING_TOKENS).items():
            expires_in_ms = (row.get("expires_ms") or 0) - unix_ms
            if 0 < expires_in_ms <= statistics.EXPIRING_MS:
                left_ms[name.decode(errors="replace")] = expires_in_ms
                # A row's `count` is the number of all expiring tokens on that node. Several nodes
                # may count the same token, so take the maximum and not the sum.
                count = max(count, row.get("count") or 0, len(left_ms))

    more = ""
    if count > _NAMED_MAX:
        more = f"; at least {count:,} tokens in use expire within a week"
    for token in sorted(left_ms, key=left_ms.__getitem__)[:_NAMED_MAX]:
        yield Finding(
            "token_expires",
            f"the token {token} is in use and expires in {duration(left_ms[token])}{more}",
            "Create a token with `token create`, "
            "give its URL to the clients, and revoke the old token",
            wrong=False,
        )
