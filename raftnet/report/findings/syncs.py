"""The finding of the command `why` about slow disk syncs.

A node counts its syncs since its start, so on a node that has run for long, the old syncs hide new
slow ones. The web process therefore subtracts a *baseline*, the node's statistics of a few minutes
ago. The command has no baseline, so it also compares its two polls of the nodes: `now`, and
`before` from a moment earlier. Their `look` has the nodes' answers, by the address that was asked.
"""

from collections.abc import Iterator
from typing import NamedTuple

from raftnet.report.clusterview import ClusterView, Finding
from raftnet.report.statusview import duration
from raftnet.wire.statistics import DURATIONS, Statistics

# The thresholds of the alert RaftnetSlowSyncs.
SLOW_MS = 500
QUICK_PERCENT_MIN = 99
WINDOW_S = 300
_SLOW_SYNCS_MIN = 3  # like the alert's `for`, this ignores a single stall
_ADVICE = (
    "Writes wait for the syncs of a quorum. Check whether the disk is overloaded, throttled "
    "or failing, or move the node's data directory to a faster disk"
)


class _Syncs(NamedTuple):
    """The syncs of one node in a span of time."""

    total: int
    slow: int
    span_ms: int


def slow_syncs(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report each member on which too many syncs have been slow."""
    unchecked = {status.address for status in now.nodes.values()}
    for asked_address, node in now.look.statistics.items():
        if node.address not in unchecked:  # not a member, or already checked at another address
            continue
        unchecked.remove(node.address)
        syncs = _syncs_if_too_slow(asked_address, now, before)
        if syncs is None:
            continue
        yield Finding(
            "slow_syncs",
            f"the disk of {node.address} is slow: {syncs.slow:,} of "
            f"{syncs.total:,} syncs in the last {duration(syncs.span_ms)} took longer "
            f"than {SLOW_MS / 1000:g} s",
            _ADVICE,
            wrong=False,  # only a warning, because the cluster still works
            address=node.address,
        )


def _syncs_if_too_slow(
    asked_address: str, now: ClusterView, before: ClusterView | None
) -> _Syncs | None:
    """Return a node's counts of syncs if too many of them were slow, or else None.

    With a baseline, only the syncs since then are checked. Without one, all syncs since the node's
    start are checked first, and then those since the poll `before`."""
    current = now.look.statistics[asked_address]
    baseline = now.look.baselines.get(asked_address)
    syncs = _syncs_since(baseline, current)
    slow_percent_max = 100 - QUICK_PERCENT_MIN
    if syncs.slow >= _SLOW_SYNCS_MIN and 100 * syncs.slow > slow_percent_max * syncs.total:
        return syncs
    if baseline is None and before is not None and asked_address in before.look.statistics:
        syncs = _syncs_since(before.look.statistics[asked_address], current)
        # The two polls are only a moment apart, so require that most of these syncs were slow.
        if 2 * syncs.slow > syncs.total:
            return syncs
    return None


def _syncs_since(baseline: Statistics | None, current: Statistics) -> _Syncs:
    """Return the syncs since the baseline. If there is none, or if the node has restarted since,
    return the syncs since its start. `starts` counts a node's starts."""
    syncs = _syncs_since_start(current)
    if baseline is None or baseline.numbers.get("starts") != current.numbers.get("starts"):
        return syncs
    earlier = _syncs_since_start(baseline)
    return _Syncs(
        syncs.total - earlier.total, syncs.slow - earlier.slow, syncs.span_ms - earlier.span_ms
    )


def _syncs_since_start(current: Statistics) -> _Syncs:
    row = current.rows(DURATIONS).get(b"disk_sync", {})  # a cumulative histogram
    total = row.get("count") or 0
    quick = row.get(f"up_to_{SLOW_MS}_ms") or 0
    return _Syncs(total, total - quick, current.numbers.get("uptime_ms", 0))
