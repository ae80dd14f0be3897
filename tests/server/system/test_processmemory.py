"""What a process has in use, and how much it may use."""

import os
import resource
import subprocess
import sys
import tempfile
import unittest
from unittest import mock

from raftnet.config import Config
from raftnet.server.system import memory
from raftnet.server.system.memory import available_bytes, limit_memory, process_memory
from raftnet.wire.frames import FRAME_BYTES_MAX
from tools.processes import ROOT

MIB = 1024 * 1024
# Takes 60 MiB in objects of that size, and frees all of them but one in a thousand.
TAKE_AND_FREE = """
from raftnet.server.system.memory import process_memory
use = process_memory()
before = use.in_use(1 << 60)
held = [bytes({size}) for _ in range({count})]
full = use.in_use(0)
held = held[::1000]
use._return_s = 0.0         # else it would rest for a moment
print(full - before, use._resident() - before, use.in_use(0) - before)
"""


@unittest.skipIf(process_memory() is None, "this system does not tell")
class UseTest(unittest.TestCase):
    """What is free does not count, though the process has it still."""

    def take_and_free(self, size: int) -> list[float]:
        """MiB in use: with all objects; later, as the system sees it; when looked at closely."""
        code = TAKE_AND_FREE.format(size=size, count=60 * MIB // (size + 33))
        done = subprocess.run(
            [sys.executable, "-c", code], cwd=ROOT, capture_output=True, text=True, check=True
        )
        return [int(word) / MIB for word in done.stdout.split()]

    def test_large_objects_are_given_back(self):
        full, kept, used = self.take_and_free(2_000)
        self.assertGreater(full, 50)
        if kept < 40:
            self.skipTest("this C library gives back by itself")
        self.assertLess(used, 10)

    def test_returning_memory_needs_no_descriptor_and_leaves_no_cycles(self):
        code = """
import gc, resource
from raftnet.server.system.memory import _call_c
limits = resource.getrlimit(resource.RLIMIT_NOFILE)
for soft in (0, limits[0]):
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, limits[1]))
    _call_c("malloc_trim", 0)
gc.collect()
_call_c("malloc_trim", 0)
print(gc.collect())
"""
        done = subprocess.run(
            [sys.executable, "-c", code], cwd=ROOT, capture_output=True, text=True, check=False
        )
        self.assertEqual((done.stderr, done.stdout), ("", "0\n"))

    def test_while_it_is_drained_it_goes_on_below_the_limit(self):
        code = """
from raftnet.server.system.memory import process_memory
use = process_memory()
held = [bytes(2_000) for _ in range(45_000)]
for left, near in ((30_000, 0), (15_000, 1 << 60), (1, 1 << 60)):
    del held[:-left]
    use._return_s = 0.0
    print(use.in_use(near))
"""
        done = subprocess.run(
            [sys.executable, "-c", code], cwd=ROOT, capture_output=True, text=True, check=True
        )
        first, second, third = (int(word) / MIB for word in done.stdout.split())
        self.assertLess(second, first - 20)
        self.assertLess(third, second - 20)

    def test_room_between_small_objects_is_free(self):
        full, kept, used = self.take_and_free(100)
        self.assertGreater(full, 50)
        self.assertGreater(kept, 50)
        self.assertLess(used, 0.85 * kept)


class LimitTest(unittest.TestCase):
    """The least of all that limits a process."""

    def available(self, groups: str, meminfo: str = "", **files: str) -> int:
        """With these control groups, and these limits by path below /sys/fs/cgroup."""
        with tempfile.TemporaryDirectory() as root:
            found = {"proc/self/cgroup": groups, "proc/meminfo": meminfo}
            found |= {f"sys/fs/cgroup/{path}": text for path, text in files.items()}
            for path, text in found.items():
                os.makedirs(os.path.dirname(os.path.join(root, path)), exist_ok=True)
                with open(os.path.join(root, path), "w", encoding="ascii") as file:
                    file.write(text)
            return available_bytes(root)

    def test_containers(self):
        machine = self.available("")
        two, one = "0::/a/b", "9:name=systemd:/\n4:memory:/a\n0::/"
        for groups, files, expected in (
            (two, {"a/b/memory.max": "600000000", "a/memory.max": "max"}, 600_000_000),
            (two, {"a/b/memory.max": "max", "a/memory.max": "500000000"}, 500_000_000),
            (two, {"a/b/memory.high": "400000000", "a/b/memory.max": "max"}, 400_000_000),
            (two, {"memory.max": "300000000"}, 300_000_000),  # as seen from inside
            (one, {"memory/a/memory.limit_in_bytes": "200000000"}, 200_000_000),
            (one, {"memory/memory.limit_in_bytes": "100000000"}, 100_000_000),
            (one, {"memory/a/memory.limit_in_bytes": str(2**63 - 4096)}, machine),
            (two, {}, machine),
        ):
            with self.subTest(groups, files=files):
                self.assertEqual(self.available(groups, **files), expected)

    def test_lxc_shows_its_limit_only_in_meminfo(self):
        meminfo = "MemTotal:         262144 kB\nMemFree:          200000 kB\n"
        for limit, expected in (("max", 256 * MIB), (str(100 * MIB), 100 * MIB)):
            self.assertEqual(self.available("0::/", meminfo, **{"memory.max": limit}), expected)
        for useless in ("MemTotal: 0 kB", "MemTotal:", f"MemTotal: {2**53} kB"):
            self.assertEqual(self.available("", useless), self.available(""))

    def test_ulimit(self):
        def of(kind: int) -> tuple[int, int]:
            return (
                (777_000_000, 777_000_000)
                if kind == resource.RLIMIT_AS
                else (resource.RLIM_INFINITY, resource.RLIM_INFINITY)
            )

        with mock.patch.object(memory.resource, "getrlimit", of):
            self.assertEqual(self.available(""), 777_000_000)

    def test_a_node_has_half_of_it_and_smaller_buffers(self):
        config = Config()
        limit_memory(config, None)
        self.assertEqual(config.memory.limit_bytes, available_bytes() // 2)
        limit_memory(config, 160 * MIB)
        self.assertEqual(config.memory.limit_bytes, 160 * MIB)
        self.assertEqual(
            {
                config.raft.log_memory_bytes_max,
                config.raft.uncommitted_bytes_max,
                config.gateway.waiting_bytes_max,
            },
            {10 * MIB},
        )
        self.assertEqual(config.net.buffer_bytes_max, 20 * MIB)
        limit_memory(config, 100 * MIB)
        self.assertEqual(config.net.buffer_bytes_max, 2 * FRAME_BYTES_MAX)


if __name__ == "__main__":
    unittest.main()
