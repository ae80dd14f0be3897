"""A stored log of each state version replays as it did in a release of that version, to the last
byte of the replies, digests and snapshots. The logs are random, and have newer commands too."""

import json
import subprocess
import sys
import tempfile
from zlib import crc32

from raftnet.machine.machine import Applied
from raftnet.machine.snapshot.state import encode_state
from raftnet.raft.entry import EntryKind, encode_entry
from raftnet.wire import commands
from tests.machine.histories import LIMITS, HistoryCase
from tests.support import releases
from tests.thorough import runs

ENTRIES = 250
# What the older program does: limits and entries come as JSON, a line each history.
OLDER = """
import importlib, json, sys
from zlib import crc32
sys.path.insert(0, sys.argv[1])
from raftnet.config import MachineConfig, WireConfig
from raftnet.machine.machine import Machine
from raftnet.raft.entry import EntryKind, encode_entry
encode_state = importlib.import_module(sys.argv[2]).encode_state
for line in sys.stdin:
    limits, wire, version, payloads = json.loads(line)
    limits = {name: limit for name, limit in limits.items() if hasattr(MachineConfig, name)}
    machine = Machine(MachineConfig(**limits), WireConfig(**wire))
    machine.state_version = version
    digests = []
    for index, payload in enumerate(payloads, 1):
        machine.apply(encode_entry(index, 1, EntryKind.BATCH, bytes.fromhex(payload)))
        digests.append(machine.digest)
    print(json.dumps([digests, crc32(b"".join(encode_state(machine)))]))
"""


@releases.for_each(releases.ONE_OF_EACH_STATE_VERSION)
class OlderMachineTest(HistoryCase):
    def apply(self, *bodies: bytes, at: int | None = None) -> Applied:
        """Noted, with the digest of today's program."""
        payload = commands.encode_batch(self.machine.time_ms if at is None else at, list(bodies))
        applied = self.machine.apply(
            encode_entry(self.machine.applied_index + 1, 1, EntryKind.BATCH, payload)
        )
        self.payloads.append(payload.hex())
        self.digests.append(self.machine.digest)
        return applied

    def test_random_work(self) -> None:
        version = self.release.state_version
        asked, expected = [], []
        for seed in range(runs(3, 40)):
            self.payloads, self.digests = [], []
            work = self.begin(seed, (4_000, 300)[seed % 2])
            self.machine.state_version = version
            for _ in range(ENTRIES):
                self.step(work)
            executor = self.machine.executor
            wire = {
                "result_bytes_max": executor.result_bytes_max,
                "message_bytes_max": executor.message_bytes_max,
            }
            asked.append(json.dumps([LIMITS, wire, version, self.payloads]))
            expected.append([self.digests, crc32(b"".join(encode_state(self.machine)))])
        with tempfile.TemporaryDirectory() as folder:
            releases.unpack(self.release, folder)
            done = subprocess.run(
                [sys.executable, "-P", "-c", OLDER, folder, self.release.state],
                input="\n".join(asked),
                text=True,
                capture_output=True,
                check=False,
            )
        self.assertEqual(done.returncode, 0, done.stderr)
        for found, (digests, state) in zip(done.stdout.splitlines(), expected, strict=True):
            theirs, their_state = json.loads(found)
            differing = [
                at
                for at, pair in enumerate(zip(theirs, digests, strict=True), 1)
                if pair[0] != pair[1]
            ]
            self.assertEqual(differing[:1], [])
            self.assertEqual(their_state, state)
