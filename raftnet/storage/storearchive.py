"""The backup of a sharded store: an uncompressed tar archive with the backup of each shard."""

import os
import shlex
import time

from raftnet.errors import StorageError

MAGIC = b"shard-"  # an archive begins with the name of its first member
_BLOCK_BYTES = 512
END = bytes(2 * _BLOCK_BYTES)


def member_name(shard: int) -> str:
    """Return the name of a shard's backup in the archive."""
    return f"shard-{shard}.backup"


def header(shard: int, size: int) -> bytes:
    """Return the bytes before a shard's backup of this size."""
    import tarfile  # slow to import, and seldom needed

    member = tarfile.TarInfo(member_name(shard))
    member.size = size
    member.mode = 0o600
    member.mtime = int(time.time())  # a restore checks its clock against this
    return member.tobuf(tarfile.GNU_FORMAT)  # this format allows more than 8 GiB


def padding(size: int) -> bytes:
    """Return the bytes after a shard's backup of this size."""
    return bytes(-size % _BLOCK_BYTES)


def refuse_store_archive(path: str) -> None:
    """Raise a helpful StorageError if `path` is the backup of a store. Call this when a file that
    the user named could not be read."""
    if not os.path.isfile(path) or not os.access(path, os.R_OK):
        return
    with open(path, "rb") as file:
        is_archive = file.read(len(MAGIC)) == MAGIC
    if is_archive:
        raise StorageError(
            f"{path} has the backups of all shards of a store: unpack it with "
            f"`tar xf {shlex.quote(path)}`, and use the file shard-N.backup for shard N"
        )
