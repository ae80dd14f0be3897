"""What programs import from `zatt.client`, under the same names."""

from raftnet.zatt.client.distributedDict import DistributedDict

__all__ = ["DistributedDict"]
