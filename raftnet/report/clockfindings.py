"""The findings of `why` about the wall clock: nodes whose clocks differ, and tokens that expire.

Both come from the nodes' statistics. Older nodes do not report them, and are left out.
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
    found = now.look.found.get(address)
    return now.leader is not None and isinstance(found, str) and auth.EXPIRED_HERE in found


def _offsets_ms(now: ClusterView) -> dict[str, int]:
    """Return by how much each member's clock is ahead of this process's monotonic clock."""
    return {
        status.address: unix_ms - round(1000 * told.received_s)
        for asked, status in now.look.answered.items()
        if status.node_id in now.nodes
        and (told := now.look.statistics.get(asked))
        and told.received_s is not None
        and (unix_ms := told.numbers.get("unix_ms"))
    }


def differing_clocks(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report the nodes whose clocks differ from those of most nodes. In a tie, the leader's clock
    counts as right."""
    offsets = _offsets_ms(now)

    def support(address: str) -> tuple[int, bool]:
        return (
            sum(abs(ms - offsets[address]) <= TOLERANCE_MS for ms in offsets.values()),
            address == now.contact,
        )

    usual = max(offsets, key=support, default="")
    for address, ms in offsets.items():
        if abs(ahead_ms := ms - offsets[usual]) > TOLERANCE_MS:
            side = "ahead of" if ahead_ms > 0 else "behind"
            yield Finding(
                "clock_differs",
                f"the clock of {address} is "
                f"{duration(round(abs(ahead_ms), -3))} {side} the clock of {usual}",
                _ADVICE,
                address=address,
            )
    for address in now.look.found:
        if has_expired_on(address, now):  # so it gives no statistics
            yield Finding(
                "clock_differs",
                f"the clock of {address} is ahead of the leader's: it "
                "refuses this client's token as expired",
                _ADVICE,
                address=address,
            )


def expiring_tokens(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report the tokens in use that expire within a week, by the leader's clock if it is known."""
    leader_ms = _offsets_ms(now).get(now.leader.address) if now.leader else None
    left_ms: dict[str, int] = {}
    count = 0
    for told in now.look.statistics.values():
        unix_ms = (
            told.numbers.get("unix_ms", 0)
            if leader_ms is None or told.received_s is None
            else leader_ms + round(1000 * told.received_s)
        )
        for name, row in told.rows(statistics.EXPIRING_TOKENS).items():
            if 0 < (ms := (row.get("expires_ms") or 0) - unix_ms) <= statistics.EXPIRING_MS:
                left_ms[name.decode(errors="replace")] = ms
                count = max(count, row.get("count") or 0, len(left_ms))
    more = f"; at least {count:,} tokens in use expire within a week" * (count > _NAMED_MAX)
    for token in sorted(left_ms, key=left_ms.__getitem__)[:_NAMED_MAX]:
        yield Finding(
            "token_expires",
            f"the token {token} is in use and expires in {duration(left_ms[token])}{more}",
            "Create a token with `token create`, "
            "give its URL to the clients, and revoke the old token",
            False,
        )
