"""The warning and the advice for a client that reaches no node."""

from raftnet import CLUSTER_COMMAND
from raftnet.client.core import logs
from raftnet.client.core.endpoint import SERVERS_DEFAULT, SERVERS_VARIABLE
from raftnet.client.core.nodes import Nodes

CHECK_ADDRESSES = "check the addresses, and that the nodes are running"
START_CLUSTER = f"start a local cluster with `{CLUSTER_COMMAND}`"


class NoClusterWarning:
    """The default for a client's `nobody` callback, which is called when no node is reachable.

    It warns once, and only if the client has never reached a node, because its advice does not fit
    a later outage.
    """

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._has_warned = False

    def __call__(self, problem: str) -> None:
        if self._has_warned or self._nodes.was_reached:
            return
        self._has_warned = True
        if ",".join(self._nodes.servers) == SERVERS_DEFAULT:
            advice = f"{START_CLUSTER}, or set {SERVERS_VARIABLE} to your cluster's addresses"
        else:
            advice = CHECK_ADDRESSES
        logs.warn(f"{problem}; {advice}")


def stay_silent(problem: str) -> None:
    """Ignore the report that no node is reachable. A program that reports outages in its own way
    passes this as the client's `nobody` callback."""
