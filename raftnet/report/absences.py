"""Absences: for how long each member has not responded to this client.

A leader counts a dead member as reachable until an election timeout has passed. So its word about a
member that does not respond here counts only if it has heard that member since (clusterview.py).
"""

from raftnet.client.core.clocks import clock
from raftnet.report.clusterview import ClusterView, Look


class Absences:
    """The members of one cluster that did not respond in the latest looks."""

    def __init__(self) -> None:
        self._since: dict[int, float] = {}  # the end of the first look that missed it, by node id

    def add_to(self, look: Look, began: float) -> Look:
        """Return a look that has just ended, with its `absent_ms`. It began at the time `began`."""
        cluster = ClusterView(look)
        ended = clock()
        self._since = {
            member.node_id: self._since.get(member.node_id, ended)
            for member in cluster.members
            if member.node_id not in cluster.nodes
        }
        absent_ms = {node: max(0.0, 1000 * (began - since)) for node, since in self._since.items()}
        return look._replace(absent_ms=absent_ms)
