"""The memory of this process: how much it may use, and how much it uses.

By default, a node may use half of the memory that the system allows it. The other half is for the
process that makes a snapshot, which holds the same queues and keys, and for a received snapshot
that is built beside the old state. Only Linux reports the usage; on other systems nothing is
measured, and nothing is refused.

The usage is the resident memory. But much of that may be free, and Python does not return it to the
system by itself:

- The C library keeps the memory of freed large objects. malloc_trim returns it, and blocks the node
  for 0.2 ms per free MB. So it is called only near the limit or when the state shrinks. Then it is
  called often, returning a little each time, for as long as queues are being drained.
- Small objects (512 bytes at most) lie in arenas of 1 MiB. One that stays, such as a dead letter,
  keeps its whole arena. New objects find room there, so the memory of freed small objects counts as
  free.
"""

import functools
import os
import re
import resource
import sys
import time
from collections.abc import Iterator

from raftnet.config import Config

_SYSTEM_DIVISOR = 2  # a node uses this fraction of the available memory
_SMALL_OBJECT_BYTES = 64  # a low estimate of the average size of a small object
_FREE_DIVISOR = 4  # at most this fraction of the resident memory may count as free
_DRAINING_DIVISOR = 50  # if a trim returns this fraction of the resident memory, more will follow
_PAUSE_FACTOR = 50  # the pause after a trim is this many times as long as the trim
_M_ARENA_MAX = -8  # the parameter of mallopt for the number of arenas
_STATM_BYTES = 200


class ProcessMemory:
    """Measures the memory that this process uses."""

    def __init__(self) -> None:
        self._statm = os.open("/proc/self/statm", os.O_RDONLY)  # open as long as the process
        self._page_bytes = os.sysconf("SC_PAGE_SIZE")
        self._peak_objects = 0  # the highest number of small objects since the usage was last low
        self._return_s = 0.0  # the earliest `time.monotonic()` of the next malloc_trim
        self._is_draining = False  # whether the next trim will probably return much

    def in_use(self, near_bytes: int) -> int:
        """Return the bytes that this process uses.

        `near_bytes` is the usage that counts as near the limit. Below it, return the resident
        memory as it is. Otherwise measure precisely: *trim* (return free memory to the system), and
        subtract the freed small objects. A caller that has freed much passes 0 to force this.

        After a trim that returned much, the process is *draining*: more is likely to follow, so the
        next call measures precisely too.
        """
        resident = self._resident()
        if resident < near_bytes and not self._is_draining:
            self._peak_objects = 0  # the peak is tracked only while the measurements are precise
            return resident

        began_s = time.monotonic()
        # A trim blocks the node, so trims are spaced out. `_return_s` is the time of the next one.
        if began_s >= self._return_s:
            _call_c("malloc_trim", 0)
            ended_s = time.monotonic()
            self._return_s = ended_s + _PAUSE_FACTOR * (ended_s - began_s)
            before_trim = resident
            resident = self._resident()
            self._is_draining = (before_trim - resident) * _DRAINING_DIVISOR >= before_trim
        elif not near_bytes:
            self._is_draining = True  # the caller has freed much: return it after the pause

        # Estimate the freed small objects by how far their number is below its peak.
        objects = sys.getallocatedblocks()
        self._peak_objects = max(self._peak_objects, objects)
        free_bytes = (self._peak_objects - objects) * _SMALL_OBJECT_BYTES
        # That is only a guess, so it may lower the result only by a limited share.
        return resident - min(free_bytes, resident // _FREE_DIVISOR)

    def _resident(self) -> int:
        """Return the resident bytes. The second field of /proc/self/statm has them in pages."""
        return int(os.pread(self._statm, _STATM_BYTES, 0).split()[1]) * self._page_bytes


def process_memory() -> ProcessMemory | None:
    """Return a ProcessMemory, or None if the system does not report the usage."""
    if os.path.exists("/proc/self/statm"):
        return ProcessMemory()
    return None


def _call_c(name: str, *arguments: int) -> None:
    """Call a function of the C library, if the library has it. Only glibc has those used here."""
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
    """Set the node's memory limit in `config`, and lower the limits of large buffers to fit it.

    Without `wanted_bytes`, the limit is the node's share of the available memory.
    """
    memory = config.memory
    memory.limit_bytes = wanted_bytes or available_bytes() // _SYSTEM_DIVISOR

    buffer_bytes = max(memory.limit_bytes // memory.buffers_divisor, memory.buffers_bytes_min)
    config.raft.log_memory_bytes_max = min(config.raft.log_memory_bytes_max, buffer_bytes)
    config.raft.uncommitted_bytes_max = min(config.raft.uncommitted_bytes_max, buffer_bytes)
    config.gateway.waiting_bytes_max = min(config.gateway.waiting_bytes_max, buffer_bytes)
    # `share_bytes` is a quarter of the memory budget for message bodies. A backlog goes to disk.
    paging = config.paging
    paging.share_bytes = min(paging.share_bytes, memory.limit_bytes // paging.limit_divisor)
    # Incoming frames may use half of the clients' buffers, and the largest allowed one must fit.
    client_bytes = max(
        memory.limit_bytes // memory.clients_divisor, 2 * config.wire.frame_bytes_max
    )
    config.net.buffer_bytes_max = min(config.net.buffer_bytes_max, client_bytes)

    address_space_limit, _ = resource.getrlimit(resource.RLIMIT_AS)
    if address_space_limit != resource.RLIM_INFINITY:
        # Allow only one malloc arena. Otherwise each thread would reserve 64 MiB of the limited
        # address space for its own, and never use most of it.
        _call_c("mallopt", _M_ARENA_MAX, 1)


def available_bytes(root: str = "/") -> int:
    """Return the machine's memory, or less if a container or `ulimit` limits this process.

    `root` is the directory that contains /proc and /sys.
    """
    limits = [os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")]
    # In LXC only /proc/meminfo shows the container's limit; sysconf reports the host's memory.
    for line in _lines(os.path.join(root, "proc/meminfo")):
        match = re.fullmatch(r"MemTotal:\s*([1-9]\d*) kB", line)
        if match:
            limits.append(int(match[1]) * 1024)
    for kind in (resource.RLIMIT_AS, resource.RLIMIT_DATA):
        soft_limit, _ = resource.getrlimit(kind)
        if soft_limit != resource.RLIM_INFINITY:
            limits.append(soft_limit)
    limits.extend(_container_limits(root))
    return min(limits)


def _container_limits(root: str) -> Iterator[int]:
    """Yield the memory limits of this process's control group and of all groups above it."""
    mounted = os.path.join(root, "sys/fs/cgroup")
    for line in _lines(os.path.join(root, "proc/self/cgroup")):
        hierarchy, controllers, path = line.split(":", 2)
        if "memory" in controllers.split(","):  # cgroup version 1
            top = os.path.join(mounted, "memory")
            names = ["memory.limit_in_bytes"]
        elif hierarchy == "0":  # cgroup version 2
            top = mounted
            names = ["memory.max", "memory.high"]
        else:
            continue
        # Try each directory from the top down to `path`. Some may not exist, because a container
        # may see its own group as the topmost one, whatever the path says.
        parts = [part for part in path.split("/") if part]
        for depth in range(len(parts) + 1):
            for name in names:
                for limit in _lines(os.path.join(top, *parts[:depth], name)):
                    if limit.isdigit():  # else "max"
                        yield int(limit)


def _lines(path: str) -> list[str]:
    """Return the lines of a file, or an empty list if it cannot be read."""
    try:
        with open(path, encoding="utf-8", errors="replace") as file:
            return file.read().splitlines()
    except OSError:
        return []
