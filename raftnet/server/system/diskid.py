"""The number by which nodes recognise that they share a disk, and therefore its free space."""

import os
import socket
import zlib


def disk_id(directory: str) -> int:
    """Return a number that identifies the directory's file system and this machine.

    It is the same in different containers. Return 0 if the directory cannot be examined.
    """
    try:
        device = os.stat(directory).st_dev
    except OSError:
        return 0
    return zlib.crc32(_machine()) << 32 | zlib.crc32(b"%d" % device)


def _machine() -> bytes:
    """Return an id of this machine: the boot id, which containers share, or else the host name."""
    try:
        with open("/proc/sys/kernel/random/boot_id", "rb") as file:
            return file.read().strip()
    except OSError:
        return os.fsencode(socket.gethostname())
