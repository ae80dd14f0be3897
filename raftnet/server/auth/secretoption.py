"""A node's option --secret, and the mark that a data directory has run with one."""

import os
from typing import TYPE_CHECKING

from raftnet.errors import RaftnetError
from raftnet.security import SECRET_VARIABLE
from raftnet.storage.disk import Disk

if TYPE_CHECKING:
    from raftnet.server.network.security import Security

SECURED_NAME = "secured"  # an empty file


def secret_paths(given: list[str] | None) -> list[str]:
    """Return the given paths, or else the one in the environment, or else an empty list."""
    if given:
        return given
    path = os.environ.get(SECRET_VARIABLE)
    if path:
        return [path]
    return []


def load_security(paths: list[str], is_insecure: bool, directory: str) -> Security | None:
    """Read the secret files, and return the node's Security, or None if there are no files.

    Raises RaftnetError if a file cannot be used, or if there is none and the directory needs one.
    """
    if not paths:
        if not is_insecure and os.path.exists(os.path.join(directory, SECURED_NAME)):
            raise RaftnetError(
                f"{directory} was previously used with a secret: add --secret FILE, "
                "or add --insecure to allow access without authentication"
            )
        return None
    from raftnet.security.secret import read_secret
    from raftnet.server.network.security import Security

    # The pin is a secret's fingerprint, so a secret that is given twice counts once.
    secrets = {secret.pin: secret for secret in map(read_secret, paths)}
    return Security(list(secrets.values()), is_insecure)


def mark_secured(disk: Disk) -> None:
    """Record durably that this directory runs with a secret. Raises StorageError."""
    if not disk.exists(SECURED_NAME):
        disk.close(disk.open(SECURED_NAME))  # creates the empty file
        disk.sync_directory()
