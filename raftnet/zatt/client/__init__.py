"""The replacement for the package `zatt.client`, with the same names."""

from raftnet.zatt.client.distributedDict import DistributedDict

__all__ = ["DistributedDict"]
