"""Findings about damaged pages and files: a repair that runs, cannot finish, or has finished.

A *page* is a block on disk with the bodies of up to 256 messages. `now` is the polled cluster,
and `before`, an earlier poll, is not needed here. A finding with `wrong=False` is only a note.
"""

from collections.abc import Iterator

from raftnet.client.values.advice import AS_BEFORE
from raftnet.manual import page_path
from raftnet.report.clusterview import ClusterView, Finding

_MANUAL = f'See "Disk failures" in {page_path("troubleshooting/recovery.md")}'


def nodes_with(now: ClusterView, name: str) -> dict[str, int]:
    """Return each member's value of the statistic `name`, by address. Values of 0 are left out."""
    members = {status.address for status in now.nodes.values()}
    # The poll has the statistics of every node that answered, even of one that is not a member.
    return {
        node.address: node.numbers[name]
        for node in now.look.statistics.values()
        if node.numbers.get(name) and node.address in members
    }


def damaged_pages(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report each member that has found damaged pages since its start."""
    stuck = nodes_with(now, "repair_stuck")
    damaged = nodes_with(now, "damaged_pages")  # the pages that are not repaired yet
    for address in stuck:
        yield Finding(
            "repair_stuck",
            f"{address} cannot repair its damaged pages, because no "
            "member that it reaches has a good copy of some messages",
            _stuck_advice(now),
            address=address,
        )
    for address, count in nodes_with(now, "damaged_pages_found").items():
        if address not in damaged:
            yield Finding(
                "repaired",
                f"{address} has repaired {count:,} damaged page(s) since its "
                "start, and nothing was lost",
                "Check its disk",
                wrong=False,
                address=address,
            )
        elif address not in stuck:
            yield Finding(
                "repairing",
                f"{address} is repairing {damaged[address]:,} damaged page(s)",
                "Keep all members running and keep their data directories. "
                "If this persists, check that node's log and free disk space",
                address=address,
            )


def damaged_files(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report each member that has found a damaged file, such as a log or snapshot, since its start.
    Damaged pages are reported separately."""
    damaged = nodes_with(now, "damaged_files")  # the files that are not replaced yet
    for address, count in nodes_with(now, "damaged_files_found").items():
        if address in damaged:
            yield Finding(
                "rewriting",
                f"{address} has a damaged log or snapshot, and is writing it again from memory",
                "Do not stop that node. If this persists, check its log and free disk space",
                address=address,
            )
        else:
            yield Finding(
                "rewritten",
                f"{address} has replaced {count:,} damaged file(s) since "
                "its start, and nothing was lost",
                "Check its disk",
                wrong=False,
                address=address,
            )


def _stuck_advice(now: ClusterView) -> str:
    """Return the advice for a node whose repair finds no good copy of some messages. The text calls
    that node "this node"."""
    most_advanced = max(
        now.nodes.values(), key=lambda status: (status.applied_index, status.last_index)
    )
    if most_advanced.address not in nodes_with(now, "damaged_pages"):
        return (
            f"Check the network between this node and {most_advanced.address}, which has the data"
        )

    # A restore may lose data, so advise it only if a harmless first step fails.
    absent = [member.address for member in now.members if not now.runs(member)]
    if absent:
        # AS_BEFORE is "with its original command and data directory".
        first_step_and_condition = f"Start {', '.join(absent)} {AS_BEFORE}. If that data is gone"
    else:
        first_step_and_condition = (
            "Check that the nodes can reach each other. If this persists for several minutes"
        )
    return (
        f"{first_step_and_condition}, stop all nodes, and restore a new cluster from the data "
        f"directory of {most_advanced.address} with --restore DIR --accept-loss. {_MANUAL}"
    )
