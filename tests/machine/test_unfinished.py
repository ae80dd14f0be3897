"""An entry that is applied in two parts has the effect that it has in one."""

import random
import unittest

from raftnet.machine.machine import Applied, Machine
from raftnet.raft.entry import Entry, EntryKind, encode_entry
from raftnet.wire import commands, requests
from tests.machine.driver import MachineCase, state_of
from tests.machine.histories import HistoryCase
from tests.thorough import runs


def entry_of(machine: Machine, bodies: list[bytes], at: int | None = None) -> Entry:
    """The next one, with these requests."""
    payload = commands.encode_batch(machine.time_ms if at is None else at, bodies)
    return encode_entry(machine.applied_index + 1, 1, EntryKind.BATCH, payload)


class TestParts(MachineCase):
    """Where the first part ends."""

    def test_quick_requests_are_applied_and_the_rest_is_left(self) -> None:
        self.start()
        plain = requests.encode_request(
            requests.NO_SESSION, 1, 0, [commands.encode_enqueue(b"q", [b"m"])]
        )
        much = requests.encode_request(
            requests.NO_SESSION,
            1,
            0,
            [commands.encode_execute([commands.encode_enqueue(b"q", [b"m"])] * 1_000)],
        )
        machine, entry = self.machine, entry_of(self.machine, [plain, much, plain])
        before = machine.applied_index, machine.digest
        self.assertIsNone(machine.apply(entry, 10_000))
        assert machine.unfinished is not None
        self.assertEqual(len(machine.unfinished.replies), 1)
        self.assertEqual((machine.applied_index, machine.digest), before)
        machine.go_on()
        self.assertEqual((machine.applied_index, machine.digest), before)
        applied = machine.apply(entry, 10_000)
        assert applied is not None
        self.assertEqual(len(applied.replies), 3)
        self.assertIsNone(machine.unfinished)
        self.assertEqual(machine.applied_index, entry.index)


class TestHistories(HistoryCase):
    """Random work on two machines: the other one does it in parts."""

    single_messages = True
    other: Machine | None = None
    chance = random.Random(1)
    cut = 0

    def apply(self, *bodies: bytes, at: int | None = None) -> Applied:
        entry = entry_of(self.machine, list(bodies), at)
        applied = self.machine.apply(entry)
        if self.other is not None:
            work_max = self.chance.choice((0, 300, 1_000))
            found = self.other.apply(entry, work_max)
            if found is None:
                self.cut += 1
                self.other.go_on()
                found = self.other.apply(entry, work_max)
            self.assertEqual(found, applied)
        return applied

    def test_equal_to_the_last_bit(self) -> None:
        for seed in range(runs(20, 200, longest=2_000)):
            self.begin(seed)
            self.other = self.machine
            work = self.begin(seed)
            for _ in range(60):
                self.step(work)
            self.assertEqual(state_of(self.other), state_of(self.machine))
        self.assertGreater(self.cut, 100)


if __name__ == "__main__":
    unittest.main()
