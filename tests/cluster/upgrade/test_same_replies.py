"""A state of a release's version is the same under today's program and under that release: equal
digests, and so equal replies, entry by entry."""

import json
import subprocess
import sys
import tempfile
import unittest

from raftnet.raft.entry import Entry
from tests.machine.clients import test_random_sessions as sessions
from tests.machine.histories import LIMITS, HistoryCase
from tests.support import releases
from tests.thorough import runs

# Histories as JSON on stdin, each with its limits; the digests after each entry come back.
OLD_MACHINE = """
import json, sys
sys.path.insert(0, sys.argv[1])
from raftnet.config import MachineConfig, WireConfig
from raftnet.machine.machine import Machine
from raftnet.raft.entry import decode_entry
found = []
for machine_limits, wire_limits, entries in json.load(sys.stdin):
    known = {name: limit for name, limit in machine_limits.items() if hasattr(MachineConfig, name)}
    machine = Machine(MachineConfig(**known), WireConfig(**wire_limits))
    machine.state_version = int(sys.argv[2])
    found.append([])
    for data in entries:
        machine.apply(decode_entry(bytes.fromhex(data)))
        found[-1].append(machine.digest)
json.dump(found, sys.stdout)
"""


@releases.for_each(releases.ONE_OF_EACH_STATE_VERSION)
class SameRepliesTest(unittest.TestCase):
    def setUp(self):
        self.histories: list[tuple[dict, dict, list[str]]] = []
        self.digests: list[list[int]] = []

    def record(self, case: HistoryCase | sessions.RandomSessionsTest, limits: dict) -> None:
        """From now on, what this case's machine applies."""
        machine, entries, digests = case.machine, [], []
        apply = machine.apply

        def recorded(entry: Entry):
            applied = apply(entry)
            entries.append(entry.data.hex())
            digests.append(machine.digest)
            return applied

        machine.apply = recorded
        wire = {
            "result_bytes_max": machine.executor.result_bytes_max,
            "message_bytes_max": machine.executor.message_bytes_max,
        }
        self.histories.append((limits, wire, entries))
        self.digests.append(digests)

    def test_random_histories(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        releases.unpack(self.release, folder)
        version = self.release.state_version
        for seed in range(runs(2, 16, longest=40)):
            work = HistoryCase()
            random = work.begin(seed)
            work.machine.state_version = version
            self.record(work, LIMITS)
            clients = sessions.RandomSessionsTest()
            clients.begin(seed, version)
            self.record(clients, sessions.LIMITS)
            for _ in range(200):
                work.step(random)
                clients.step()
        done = subprocess.run(
            [sys.executable, "-P", "-c", OLD_MACHINE, folder, str(version)],
            input=json.dumps(self.histories),
            stdout=subprocess.PIPE,
            text=True,
            check=True,
        )
        for mine, old in zip(self.digests, json.loads(done.stdout), strict=True):
            self.assertEqual(mine, old)


if __name__ == "__main__":
    unittest.main()
