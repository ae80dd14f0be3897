"""Places: where an installed node keeps its data directory when nobody names one.

From a checkout it is `raftnet-data` beside node.py. Somebody who changes from there to the
installed program must not find an empty cluster, so a history in the current folder is used where
it is.
"""

import os
from collections.abc import Iterable

from raftnet.storage.metafile import IDENTITY_NAME
from raftnet.wire.address import parse_address

PARENT_NAME = "raftnet-data"


def directory_name(address: str) -> str:
    """Of the data directory of the node at that address, within its parent."""
    host, port = parse_address(address)
    return f"{host.replace(':', '_')}-{port}"


def installed_parent(addresses: Iterable[str]) -> str:
    """The folder for the data directories of these nodes."""
    here = os.path.join(os.getcwd(), PARENT_NAME)
    for address in addresses:
        if os.path.exists(os.path.join(here, directory_name(address), IDENTITY_NAME)):
            return here
    base = os.environ.get("XDG_DATA_HOME") or os.path.join("~", ".local", "share")
    return os.path.join(os.path.expanduser(base), "raftnet")
