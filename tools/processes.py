"""Node processes for tools, tests and programs of others: see raftnet/localcluster/processes.py."""

from raftnet.localcluster.processes import (
    HOST, HOST_PORT, NODE_PROGRAM, READY_S, ROOT, STATUS_S, STOP_S, LocalCluster, NodeProcess,
    check_digests, data_directory, die_with_parent, free_ports, port_is_taken, wait_until)

__all__ = ["HOST", "HOST_PORT", "NODE_PROGRAM", "READY_S", "ROOT", "STATUS_S", "STOP_S",
           "LocalCluster", "NodeProcess", "check_digests", "data_directory", "die_with_parent",
           "free_ports", "port_is_taken", "wait_until"]
