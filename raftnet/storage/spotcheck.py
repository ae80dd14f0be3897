"""A quick check of the open files for damage, which the disk's thread runs once a second.

It reads `meta` and `identity`, and writes them again at once if they are bad. Of the log and the
snapshot it reads only a few bytes, which show whether the file was shortened or overwritten. If one
of these two is damaged, it is only marked, and the node replaces it later (node/repair/files.py).
"""

from collections.abc import Callable
from functools import partial

from raftnet.errors import DiskFullError
from raftnet.storage.disk import BAD_FILE_ERRORS, Disk
from raftnet.storage.metafile import (
    IDENTITY_BYTES,
    IDENTITY_NAME,
    META_NAME,
    Identity,
    encode_identity,
    write_identity,
)
from raftnet.storage.store import Store


def spot_check(store: Store) -> None:
    """Check the store's files for damage: mark a damaged log or snapshot, and rewrite a damaged
    `meta` or `identity`. Call this in the disk's thread, between two writes. Raises StorageError if
    a write fails."""
    with store.exchanging:  # the lock that keeps the main loop from replacing files
        meta, log, snapshot = store.files
        for file in (log, snapshot):
            if file is None or file.damage:
                continue
            error = _error_of(file.path, file.is_unchanged)
            if error:
                store.mark_damaged(file, error)
        _keep_intact(store, META_NAME, meta.is_unchanged, meta.rewrite)
        if store.cluster_id is not None:
            identity = Identity(store.cluster_id, store.node_id)
            _keep_intact(
                store,
                IDENTITY_NAME,
                partial(_has_identity, store.disk, identity),
                partial(write_identity, store.disk, identity),
            )


def _keep_intact(
    store: Store, name: str, is_unchanged: Callable[[], bool], rewrite: Callable[[], None]
) -> None:
    """Rewrite the file `name` if it is damaged, and then record the damage in the store."""
    error = _error_of(store.disk.path(name), is_unchanged)
    if not error:
        return
    try:
        rewrite()
    except DiskFullError:
        return  # the next check tries again
    store.found_damage.append(error)


def _error_of(path: str, is_unchanged: Callable[[], bool]) -> str:
    """Return a description of the file's damage, or "" if it has none."""
    try:
        if is_unchanged():
            return ""
    except BAD_FILE_ERRORS as error:
        return str(error)
    return f"{path}: the file was damaged or overwritten while this node was running"


def _has_identity(disk: Disk, identity: Identity) -> bool:
    """Return whether the identity file has the expected contents, or True if it cannot be
    opened."""
    data = disk.read_file(IDENTITY_NAME, IDENTITY_BYTES + 1)
    if data is None:  # no descriptor is free; filecheck.py notices a deleted file
        return True
    return data == encode_identity(identity)
