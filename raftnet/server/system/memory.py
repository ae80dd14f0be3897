"""The memory of this process: how much it may use, and how much it does.

A node should use half of what the system gives, by default: the other half is for the process that
makes a snapshot, which holds the same queues and keys, and for a received snapshot that is built
beside the old state. Linux tells what is in use; elsewhere nobody is asked, and nothing is refused.

In use is what is resident. But much of that may be free, and Python does not return it by itself:
- The C library keeps what large objects had. malloc_trim returns it. The node stands still
  meanwhile, 0.2 ms for each MB that was free. So that is done near the limit or when the state
  shrinks, and then often, a little each time, for as long as queues are being drained.
- Small objects (512 bytes at most) lie in arenas of 1 MiB. One that stays, such as a dead letter,
  holds its whole arena. New objects find room there. So what such objects had counts as free.
"""

import functools
import os
import re
import resource
import sys
import time
from collections.abc import Iterator

from raftnet.config import Config

_SYSTEM_SHARE = 2  # a node uses one part in so many
_BLOCK_BYTES = 64  # that a small object takes at least, on average
_FREE_PARTS = 4  # one part in so many of what is resident may count as free, no more
_MUCH_PARTS = 50  # one part in so many of what is resident is much to return at once
_REST = 50  # returning memory takes time: so many times as long, none is
_M_ARENA_MAX = -8  # of mallopt
_STATM_BYTES = 200


class ProcessMemory:
    """What this process has in use."""

    def __init__(self) -> None:
        self._statm = os.open("/proc/self/statm", os.O_RDONLY)  # open as long as the process
        self._page_bytes = os.sysconf("SC_PAGE_SIZE")
        self._most_blocks = 0  # small objects, since little was in use
        self._return_s = 0.0  # when memory may be returned again
        self._is_draining = False  # much was free, the last time

    def in_use(self, near_bytes: int) -> int:
        """Bytes. From `near_bytes` on it returns to the system what is free, and looks closely."""
        resident = self._resident()
        if resident < near_bytes and not self._is_draining:
            self._most_blocks = 0
            return resident
        began_s = time.monotonic()
        if began_s >= self._return_s:
            _call_c("malloc_trim", 0)
            ended_s = time.monotonic()
            self._return_s = ended_s + _REST * (ended_s - began_s)
            before, resident = resident, self._resident()
            self._is_draining = (before - resident) * _MUCH_PARTS >= before
        elif not near_bytes:
            self._is_draining = True  # the caller has freed much: return it after the rest
        blocks = sys.getallocatedblocks()
        self._most_blocks = max(self._most_blocks, blocks)
        free = (self._most_blocks - blocks) * _BLOCK_BYTES
        return resident - min(free, resident // _FREE_PARTS)

    def _resident(self) -> int:
        return int(os.pread(self._statm, _STATM_BYTES, 0).split()[1]) * self._page_bytes


def process_memory() -> ProcessMemory | None:
    """None where the system does not tell."""
    return ProcessMemory() if os.path.exists("/proc/self/statm") else None


def _call_c(name: str, *arguments: int) -> None:
    """A function of the C library, where that has it: only glibc does."""
    try:
        function = getattr(_c_library(), name, None)
    except OSError:  # no descriptor is left to import ctypes; the next call tries again
        return
    if function is not None:
        function(*arguments)


@functools.cache  # each CDLL is a reference cycle, and nodes run without the cyclic collector
def _c_library() -> object:
    import ctypes  # slow to load, seldom needed

    return ctypes.CDLL(None)


# --- limits


def limit_memory(config: Config, wanted_bytes: int | None) -> None:
    """Give the node that limit, or its share of what the system gives, and fit what else takes much
    memory to it."""
    memory, raft, gateway, net = config.memory, config.raft, config.gateway, config.net
    memory.limit_bytes = wanted_bytes or available_bytes() // _SYSTEM_SHARE
    most = max(memory.limit_bytes // memory.buffers_divisor, memory.buffers_bytes_min)
    raft.log_memory_bytes_max = min(raft.log_memory_bytes_max, most)
    raft.uncommitted_bytes_max = min(raft.uncommitted_bytes_max, most)
    gateway.waiting_bytes_max = min(gateway.waiting_bytes_max, most)
    paging = config.paging
    paging.share_bytes = min(paging.share_bytes, memory.limit_bytes // paging.limit_divisor)
    # Large frames may have half of it, and each that is allowed must find room.
    net.buffer_bytes_max = min(
        net.buffer_bytes_max,
        max(memory.limit_bytes // memory.clients_divisor, 2 * config.wire.frame_bytes_max),
    )
    if resource.getrlimit(resource.RLIMIT_AS)[0] != resource.RLIM_INFINITY:
        # Each thread would reserve 64 MiB of addresses, and most of it is never used.
        _call_c("mallopt", _M_ARENA_MAX, 1)


def available_bytes(root: str = "/") -> int:
    """The least of what the machine has, and of what its container and `ulimit` leave to this
    process. `root`: where /proc and /sys are."""
    found = [os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")]
    # In LXC only /proc/meminfo shows the container's limit; sysconf reports the host's memory.
    found += [
        int(total[1]) * 1024
        for line in _lines(os.path.join(root, "proc/meminfo"))
        if (total := re.fullmatch(r"MemTotal:\s*([1-9]\d*) kB", line))
    ]
    for kind in (resource.RLIMIT_AS, resource.RLIMIT_DATA):
        limit = resource.getrlimit(kind)[0]
        if limit != resource.RLIM_INFINITY:
            found.append(limit)
    return min(found + list(_container_limits(root)))


def _container_limits(root: str) -> Iterator[int]:
    """Those of this process's control group and of all above it, in version 1 and 2."""
    mounted = os.path.join(root, "sys/fs/cgroup")
    for line in _lines(os.path.join(root, "proc/self/cgroup")):
        number, controllers, path = line.split(":", 2)
        if "memory" in controllers.split(","):
            top, names = os.path.join(mounted, "memory"), ["memory.limit_in_bytes"]
        elif number == "0":
            top, names = mounted, ["memory.max", "memory.high"]
        else:
            continue
        # A container may see its own group as the topmost one, whatever the path says.
        parts = [part for part in path.split("/") if part]
        for depth in range(len(parts) + 1):
            for name in names:
                for limit in _lines(os.path.join(top, *parts[:depth], name)):
                    if limit.isdigit():  # else "max"
                        yield int(limit)


def _lines(path: str) -> list[str]:
    try:
        with open(path, encoding="utf-8", errors="replace") as file:
            return file.read().splitlines()
    except OSError:
        return []
