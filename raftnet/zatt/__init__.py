"""zatt's interface on a raftnet cluster: a replicated dictionary, for programs written for zatt.
docs/switching/zatt.md says what to change.

    from raftnet.zatt import DistributedDict

    d = DistributedDict("127.0.0.1", 5254)
    d["colour"] = "blue"

`zattd` (zattd.py) starts a node, which serves zatt's own clients too (helper.py).
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from raftnet.zatt.client import refresh_policies
    from raftnet.zatt.client.distributedDict import DistributedDict

__all__ = ["DistributedDict", "refresh_policies"]


def __getattr__(name: str) -> object:
    """Import the names in `__all__` on first use, because a node needs neither of them."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from raftnet.zatt.client import distributedDict, refresh_policies

    if name == "refresh_policies":
        return refresh_policies
    return distributedDict.DistributedDict


def __dir__() -> list[str]:
    return __all__
