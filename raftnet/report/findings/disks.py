"""The finding of `why` about a disk that has little free space, whichever program has filled it.

findings.py reports the disks that are full, or too small for a snapshot of the cluster's data.

`now` is the polled cluster, and `now.look` has each node's answers by the address that was asked.
`before`, an earlier poll, is not needed here.
"""

import math
from collections.abc import Iterator

from raftnet.report.clusterview import ClusterView, Finding
from raftnet.wire.statistics import Statistics
from raftnet.wire.text.describevalues import readable_size
from raftnet.wire.text.limits import DISK, SHORT_DISK, near_limits

# A disk is low on space if less than this share of it is free, and less than _AMPLE_BYTES.
_WANTED_SHARE = 0.1
_AMPLE_BYTES = 1 << 30
_WANTED_BYTES_WITHOUT_SIZE = 64 << 20  # if the system does not report the disk's size
# Deleting less than this share of the free space that a disk should have is pointless.
_HELPFUL_SHARE = 0.05


def nodes_low_on_disk(now: ClusterView) -> dict[str, Statistics]:
    """Return the statistics of the nodes whose disk is low on space, by their own addresses."""
    return {
        node.address: node
        for node in now.look.statistics.values()
        if node.numbers.get("disk_free_bytes", math.inf) < _wanted_free_bytes(node)
    }


def _wanted_free_bytes(node: Statistics) -> float:
    """Return the free space below which a node's disk counts as low on space."""
    if "disk_size_bytes" not in node.numbers:
        return _WANTED_BYTES_WITHOUT_SIZE
    return min(_WANTED_SHARE * node.numbers["disk_size_bytes"], _AMPLE_BYTES)


def low_disks(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report each disk that is low on space, unless another finding covers it."""
    covered = {status.address for status in now.look.answered.values() if status.disk_full}
    covered |= set(_snapshot_needs(now))
    for address, node in nodes_low_on_disk(now).items():
        if address not in covered:
            yield Finding(
                "disk_short",
                _low_disk_text(node),
                "Free some space on that disk, or enlarge it. "
                "A node whose disk is full cannot store writes",
                wrong=False,
                address=address,
            )


def _low_disk_text(node: Statistics) -> str:
    numbers = node.numbers
    text = f"the disk of {node.address} has only {readable_size(numbers['disk_free_bytes'])} free"
    if "disk_size_bytes" in numbers:
        text += f", of {readable_size(numbers['disk_size_bytes'])}"
    return text


def helpful_bytes(now: ClusterView) -> float | None:
    """Return how many bytes must be deleted at least to help a disk that is low on space. Return
    None if no disk is low.

    Each such disk gives a reference size. The result is a small share of the smallest of these."""
    # Normally the reference is the free space that the disk should have.
    reference_sizes: list[float] = list(_snapshot_needs(now).values())
    reference_sizes += [_wanted_free_bytes(node) for node in nodes_low_on_disk(now).values()]
    for limits in now.look.limits.values():
        # These two arguments keep `near_limits` from hiding the disk limit of any node.
        near = near_limits(limits, leads=True, is_disk_full=False)
        # If a node's own files take nearly all of its space, their size is the reference.
        reference_sizes += [limit.used for limit in near if limit.name == DISK]
    if reference_sizes:
        return _HELPFUL_SHARE * min(reference_sizes)
    if any(status.disk_full for status in now.look.answered.values()):
        return 0  # the full disk's size is not known
    return None


def _snapshot_needs(now: ClusterView) -> dict[str, int]:
    """Return {address: bytes that snapshots need} for a node whose disk has too little room for
    them, according to the leader. The result is empty if there is no such node, or no leader."""
    if now.leader is None:
        return {}
    leader = now.look.statistics.get(now.server)  # `server` is the leader's address
    if leader is None:
        return {}
    return {
        name.decode(errors="replace"): row.get("needed") or 0
        for name, row in leader.rows(SHORT_DISK).items()
    }
