"""Random requests of a few sessions, the same on the machine and on the naive model of the
simulator: retries, late copies, waits, leases that end, closed sessions, and limits that are
reached. Now and then the machine is one that was loaded from a snapshot of the last."""

import random
import unittest

from raftnet.config import MachineConfig, WireConfig
from raftnet.errors import ErrorCode
from raftnet.machine.machine import Machine
from raftnet.raft.entry import EntryKind, encode_entry
from raftnet.raft.membership import Member, Membership, encode_membership
from raftnet.wire import commands, digests, queuecommands, requests
from raftnet.wire.commands import Status
from raftnet.wire.operations import STATE_VERSION
from tests.machine.driver import MachineCase
from tests.machine.snapshot.test_state import copy_of
from tests.thorough import runs
from tools.simulation.reference import Reference
from tools.simulation.workhistory import _results

SESSIONS = [bytes((65 + number,)) * 16 for number in range(9)]
DIGESTS = (0, digests.digest_from(b"one kind"), digests.digest_from(b"another kind"))
QUEUES = (b"a", b"b", b"w")
LIMITS = {
    "session_expiry_ms": 150,
    "sessions_max": 4,
    "waiters_max": 1,
    "closed_sessions_max": 3,
    "kept_reply_bytes_max": 900,
    "expiries_per_entry_max": 2,
}


class RandomSessionsTest(MachineCase):
    def begin(self, seed: int, version: int) -> None:
        self.random = random.Random(seed)
        self.start(result_bytes_max=2_000, **LIMITS)
        self.machine.state_version = version
        self.model = Reference(MachineConfig(**LIMITS), WireConfig(result_bytes_max=2_000))
        self.model.version = version
        self.sent: dict[tuple[bytes, int], bytes] = {}  # the newest at that sequence
        self.seen: dict[object, int] = {}

    def command(self, listed: bool = False) -> bytes:
        choose = self.random.choice
        queue, kind = choose(QUEUES), self.random.random()
        if kind < 0.35:
            return commands.encode_enqueue(queue, [b"m" * choose((1, 9, 150))] * choose((1, 2)))
        if kind < 0.7:
            return queuecommands.encode_lease(queue, choose((5, 60, 400)), choose((1, 3)))
        if kind < 0.8:
            return commands.encode_dequeue(queue, choose((1, 2)))
        if kind < 0.9 or listed:
            leases = list(self.machine.executor.leases.by_delivery.values())
            held = [(lease.message.id, lease.delivery) for lease in leases]
            return queuecommands.encode_ack([choose(held)]) if held else commands.encode_size(queue)
        return commands.encode_execute([self.command(listed=True) for _ in range(3)])

    def body(self, new: dict[tuple[bytes, int], bytes]) -> bytes:
        choose, chance = self.random.choice, self.random.random
        if self.sent and chance() < 0.35:
            # A retry, or a late copy. No client uses a sequence twice.
            (session, first), body = choose(list(self.sent.items())[-12:])
            if first == 1:  # another process may send it with another digest
                count = requests.decode_request_head(body)[-1]
                head = requests.REQUEST.pack(session, first, choose(DIGESTS), count)
                body = head + body[len(head) :]
            return new.setdefault((session, first), body)
        session = choose(SESSIONS)
        last = self.machine.last_sequence(session) or 0
        first = last + choose((1,) * 9 + (2,))
        if (session, first) in new:
            return new[session, first]
        if chance() < 0.2:
            pieces = [commands.encode_close()]
        elif chance() < 0.15:
            pieces = [
                choose(
                    (
                        commands.encode_dequeue(b"w", 1, 40),
                        queuecommands.encode_lease(b"w", 60, 2, 90),
                    )
                )
            ]
        else:
            pieces = [self.command() for _ in range(choose((1, 1, 1, 2)))]
        acknowledged = max(0, first - choose((1, 1, 2, 9)))
        if first == 1:
            acknowledged = choose(DIGESTS)
        body = requests.encode_request(session, first, acknowledged, pieces)
        new[session, first] = body
        return body

    def newest(self) -> list[bytes]:
        return list(self.sent.values())[-12:]

    def step(self) -> None:
        """One entry on both, which must be the same afterwards."""
        choose, machine = self.random.choice, self.machine
        new: dict[tuple[bytes, int], bytes] = {}
        bodies = [self.body(new) for _ in range(choose((0, 1, 1, 2)))]
        for request, body in new.items():
            self.sent.pop(request, None)
            self.sent[request] = body
        stamp_ms = machine.time_ms + choose((0, 0, 1, 5, 20, 50))
        entry = encode_entry(
            machine.applied_index + 1, 1, EntryKind.BATCH, commands.encode_batch(stamp_ms, bodies)
        )
        applied = machine.apply(entry)
        told = [
            self.told(body[:16], reply, body)
            for body, reply in zip(bodies, applied.replies, strict=True)
            if reply is not None
        ]
        told += [self.told(session, reply) for session, _, reply in applied.completions]
        expected = [
            (answered.session, answered.first, answered.told)
            for answered in self.model.apply(entry)
        ]
        self.assertEqual(sorted(told, key=repr), sorted(expected, key=repr))
        self.compare()

    def told(self, session: bytes, reply: bytes, body: bytes = b"") -> tuple:
        decoded = requests.decode_reply(reply)
        asked = (
            [
                len(piece).to_bytes(4, "big") + piece
                for piece in commands.split_commands(body, requests.REQUEST_HEAD_BYTES)
            ]
            if body
            else []
        )
        results = _results(decoded, asked)
        for status, _ in results:
            self.seen[status] = self.seen.get(status, 0) + 1
        return session, decoded.first_sequence, results

    def compare(self) -> None:
        """What is known of each session, and what a leader would tell to each retry."""
        machine, sessions = self.machine, self.model.sessions
        self.assertEqual(machine.sessions.kept_bytes, sessions.kept_bytes())
        self.assertEqual(
            (len(machine.sessions.by_id), len(machine.sessions.closed)),
            (len(sessions.open), len(sessions.closed)),
        )
        for session in SESSIONS:
            self.assertEqual(machine.last_sequence(session), sessions.last(session))
        for body in self.newest():
            session, first, _, _ = requests.decode_request_head(body)
            kept, again = machine.kept_reply(session, first), self.model.told_again(session, first)
            self.assertEqual(None if kept is None else self.told(session, kept, body)[2], again)

    def test_they_agree(self):
        seen: dict[object, int] = {}
        seeds = runs(12, 60)
        for seed in range(seeds):
            with self.subTest(seed=seed):
                self.begin(seed, 2 if seed % 4 == 0 else STATE_VERSION)
                for number in range(250):
                    self.step()
                    if number == 120 and self.machine.state_version < STATE_VERSION:
                        self.raise_version()
                    if self.random.random() < 0.1:
                        self.machine = self.copy()
                self.check_invariants()
            for status, count in self.seen.items():
                seen[status] = seen.get(status, 0) + count
        for status in (Status.OK, Status.EMPTY, Status.LIMIT, Status.CANCELLED, -4, -5, -6, -16):
            self.assertGreater(seen.get(status, 0), 2 * seeds, (status, seen))
        self.assertGreater(seen.get(-ErrorCode.DIFFERENT_REQUEST, 0), seeds, seen)

    def copy(self) -> Machine:
        copy = copy_of(self.machine)
        self.assertEqual(copy.next_deadline_ms(), self.machine.next_deadline_ms())
        return copy

    def raise_version(self) -> None:
        membership = Membership(b"c" * 16, (Member(1, "a:1", True),)).with_state_version(
            STATE_VERSION
        )
        entry = encode_entry(
            self.machine.applied_index + 1, 1, EntryKind.MEMBERSHIP, encode_membership(membership)
        )
        self.machine.apply(entry)
        self.model.apply(entry)


if __name__ == "__main__":
    unittest.main()
