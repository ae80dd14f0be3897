"""Node processes for tools, tests and programs of others: see raftnet/localcluster/processes.py."""

import os

from raftnet.client.core.endpoint import SECRET_VARIABLE, SERVERS_VARIABLE, URL_VARIABLE
from raftnet.localcluster.processes import (
    HOST, HOST_PORT, NODE_PROGRAM, READY_S, ROOT, STATUS_S, STOP_S, LocalCluster, NodeProcess,
    check_digests, data_directory, die_with_parent, free_ports, port_is_taken, wait_until)

__all__ = ["HOST", "HOST_PORT", "NODE_PROGRAM", "READY_S", "ROOT", "STATUS_S", "STOP_S",
           "LocalCluster", "NodeProcess", "check_digests", "data_directory", "die_with_parent",
           "free_ports", "own_environment", "port_is_taken", "wait_until"]


def own_environment() -> dict[str, str]:
    """Return the environment for a client of a tool's own cluster: this process's, without the
    user's addresses and credential."""
    return {name: value for name, value in os.environ.items()
            if name not in (SECRET_VARIABLE, SERVERS_VARIABLE, URL_VARIABLE)}
