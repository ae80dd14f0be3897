"""The default data directory of an installed node.

From a checkout the default is `raftnet-data` beside node.py. A user who switches to the installed
program must not find an empty cluster, so existing data in the current folder is used in place.
"""

import os
import shlex
from collections.abc import Callable, Iterable

from raftnet.storage.metafile import IDENTITY_NAME, META_NAME
from raftnet.wire.address import parse_address

PARENT_NAME = "raftnet-data"
_DATA_HOME = os.path.join("~", ".local", "share")


def directory_name(address: str) -> str:
    """Return the name of the data directory for the node at this address."""
    host, port = parse_address(address)
    return f"{host.replace(':', '_')}-{port}"


def installed_parent(addresses: Iterable[str], warn: Callable[[str], None] | None = None) -> str:
    """Return the absolute path of the folder for the data directories of the nodes at these
    addresses.

    That is `./raftnet-data` if one of the nodes has data there, and otherwise `raftnet` in the
    user's data home. If XDG_DATA_HOME or the home directory is relative, the result may depend on
    the current folder. In that case, `warn` is called with the result.
    """
    names = [directory_name(address) for address in addresses]
    here = os.path.join(os.getcwd(), PARENT_NAME)
    # Data in the current folder counts only if it has an identity file.
    if _has_any_file(here, names, IDENTITY_NAME):
        return here
    base = os.path.expanduser(os.environ.get("XDG_DATA_HOME") or _DATA_HOME)
    parent = os.path.join(base, "raftnet")
    # The XDG specification says to ignore a relative path, but existing data must stay in use. Here
    # a `meta` file alone also counts as data.
    if not os.path.isabs(parent) and not _has_any_file(parent, names, IDENTITY_NAME, META_NAME):
        parent = os.path.join(os.path.expanduser(_DATA_HOME), "raftnet")
    if not os.path.isabs(parent):
        parent = os.path.abspath(parent)
        if warn is not None:
            warn(parent)
    return parent


def relative_path_warning(data: str) -> str:
    """Return the warning for a default directory that depends on the current folder. `data` is the
    value of --data that names the same place."""
    return (
        "warning: XDG_DATA_HOME or HOME is not an absolute path, so this data will not be "
        f"found if you start from another directory: add --data {shlex.quote(data)}"
    )


def _has_any_file(parent: str, directories: list[str], *files: str) -> bool:
    """Return whether any of these directories in `parent` contains any of these files."""
    for directory in directories:
        for file in files:
            if os.path.exists(os.path.join(parent, directory, file)):
                return True
    return False
