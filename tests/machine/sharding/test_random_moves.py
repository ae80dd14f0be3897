"""After a move of random slots in a random state, two shards act like one machine that never moved.

Times are compared relative to each machine's own clock. The counters of the three machines are made
equal before each command, so that ids and receipts mean the same in all of them.
"""

import dataclasses
import unittest
from collections import Counter

from raftnet.config import MachineConfig, PagingConfig
from raftnet.machine.paging.pager import Pager
from raftnet.machine.snapshot.state import encode_state
from raftnet.wire import (
    commands,
    kvcommands,
    messagecommands,
    queuecommands,
    requests,
    schedules,
    transactions,
)
from raftnet.wire.commands import Status
from raftnet.wire.moves import INSTALLED, Reason
from raftnet.wire.operations import LISTS, Operation
from raftnet.wire.requests import INTERNAL_SESSION, NO_SESSION
from raftnet.wire.shards import set_of
from raftnet.wire.slots import (
    EVERY_SLOT,
    slot_of,
    slot_of_session,
    slot_session,
    subjects_of,
)
from tests.machine.driver import contents_of
from tests.machine.histories import KEYS, NEVER_MS, QUEUES
from tests.machine.jobhistories import JOB_LIMITS, TOPIC, JobHistoryCase
from tests.machine.receivehistories import ReceiveHistoryCase
from tests.machine.sharding.shardcase import (
    EMPTY_PARCEL_BYTES,
    apply,
    join,
    move,
    new_shard,
    pack,
    reloaded,
    send_chunk,
    sizes_of,
)
from tests.thorough import runs
from tools.simulation.disk import SimulatedDisk
from tools.simulation.pagefiles import SimulatedPageFiles

NAMES = (*QUEUES, b"w", TOPIC, *KEYS, b"x" * 9)
OWN = b"the target's own"
# Totals, and the work of one entry, are limits of each shard, so they must not be reached.
LATER = MachineConfig(
    session_expiry_ms=NEVER_MS,
    **{
        name: JOB_LIMITS[name]
        for name in (
            "history_max",
            "history_text_bytes_max",
            "purge_count_max",
            "overflow_extra_max",
            "overflow_extra_bytes",
            "subscribers_max",
            "schedule_message_bytes_max",
        )
    },
)
# Their results contain times, log indexes or places. The comparison of the states covers those.
WITH_TIMES = {
    Operation.LEASE_WITH,
    Operation.LEASES,
    Operation.INSPECT,
    Operation.INSPECT_WITH,
    Operation.KV_GET,
    Operation.WAITERS,
    Operation.SCHEDULES,
    Operation.REDRIVE_WITH,
    Operation.RECEIVE,
}


def pieces_of(command):
    piece = command[4:]
    return transactions.decode_list(piece)[1] if piece[0] in LISTS else [piece]


def comparable(piece, status, payload):
    if piece[0] in LISTS and status == Status.OK:
        return [
            comparable(inner, *result)
            for inner, result in zip(
                transactions.decode_list(piece)[1],
                commands.decode_execute_result(payload),
                strict=True,
            )
        ]
    if piece[0] == Operation.LIST_MESSAGES:  # its cursor may be a time
        return status
    return status, len(payload) if piece[0] in WITH_TIMES else payload


def relative_state(machine, slots, earliest_ms):
    """Return the contents of these slots, without indexes, places and versions. Times are counted
    from now, and those before `earliest_ms` are equal."""

    def time(ms):
        return max(ms - machine.time_ms, earliest_ms) if ms else None

    def message(fields):
        _, *same, expires_ms, origin, history, sent_ms, tags, receipt, turn = fields
        return (
            *same,
            time(expires_ms),
            origin,
            time(sent_ms),
            tags,
            receipt,
            bool(turn),
            [(time(event[0]), time(event[1]), *event[3:]) for event in history],
        )

    queues, keys, *_, subscriptions, _, plans, _, _ = contents_of(machine)
    return (
        [
            (
                name,
                list(map(message, ready)),
                sorted((time(due_ms), message(fields), waits) for due_ms, fields, waits in delayed),
                [
                    (delivery, time(until_ms), time(taken_ms), consumer, message(fields))
                    for (delivery, until_ms, taken_ms, consumer), fields in leased
                ],
                settings,
                [(key, number, time(until_ms)) for key, number, until_ms in dedup],
                list(map(message, behind)),
                max(free_ns - machine.time_ms * 10**6, 0),
                waiters,
                size_bytes,
                away_bytes,
                inside,
                subscribers,
            )
            for (
                name,
                ready,
                delayed,
                leased,
                settings,
                dedup,
                waiters,
                size_bytes,
                away_bytes,
                behind,
                inside,
                free_ns,
                subscribers,
            ) in queues
            if slots >> slot_of(name) & 1
        ],
        [
            (key, value, time(until_ms))
            for key, value, _, until_ms in keys
            if slots >> slot_of(key) & 1
        ],
        [pair for pair in subscriptions if slots >> slot_of(pair[0]) & 1],
        [plan._replace(version=0) for (name, _), plan in plans if slots >> slot_of(name) & 1],
    )


def paging(machine, seed):
    """Return a copy of the machine that pages all bodies."""
    return reloaded(
        machine,
        pager=Pager(
            PagingConfig(share_bytes=0, body_bytes_min=1, page_bytes=40),
            SimulatedPageFiles(str(seed), SimulatedDisk(), Counter(), lambda: False),
        ),
    )


def counters_of(machine):
    executor = machine.executor
    return executor.next_message_id, executor.leases.next_delivery, executor.kv.version


def equalize_counters(machines):
    highest = list(map(max, *map(counters_of, machines)))
    for executor in (machine.executor for machine in machines):
        executor.next_message_id, executor.leases.next_delivery, executor.kv.version = highest


class RandomMovesTest(JobHistoryCase):
    single_messages = True
    seeds = runs(12, 150, longest=1_000)

    def more_requests(self, work):
        """Add requests in sessions of both kinds, whose replies are kept."""
        chance, bodies = work.random, super().more_requests(work)
        if chance.random() < 0.3:
            self.sessions += 1
            queue, rest = chance.choice(QUEUES), b"%010d" % self.sessions
            session = slot_session(slot_of(chance.choice((queue, queue, b"c"))), rest)
            bodies.append(
                requests.encode_request(
                    chance.choice((session, b"shard " + rest)),
                    1,
                    0,
                    [
                        chance.choice(
                            (work.waiting(queue), queuecommands.encode_lease(queue, 200, 2))
                        )
                    ],
                )
            )
        return bodies

    def test_two_shards_act_like_one_machine(self):
        self.seen = Counter()
        for seed in range(seeds := self.seeds):
            with self.subTest(seed=seed):
                self.one_move(seed)
        for what in ("link", "younger", "older", "moved lease", "moved session", "cancelled wait"):
            self.assertGreater(self.seen[what], 0, what)
        self.assertGreater(self.seen["at the target"], 5 * seeds)

    def one_move(self, seed):
        work = self.begin(seed)
        chance = work.random
        self.machine.time_ms = chance.choice((1, 10**6))
        join(self.machine, 1)
        target = self.new_target(chance)
        for _ in range(chance.randrange(20, 70)):
            self.step(work)
        source = self.machine
        paged, whole = paging(source, seed), reloaded(source)
        self.assertEqual(sizes_of(paged), sizes_of(source))
        self.assertEqual(self.pack_some(seed, paged), self.pack_some(seed, source))
        self.assertEqual(list(encode_state(paged)), list(encode_state(reloaded(source))))
        while whole.applied_index < source.applied_index:  # each entry does overdue work
            apply(whole)
        whole = reloaded(whole, LATER)
        apply(target, after_ms=chance.choice((0, 5)))
        paged = paging(target, seed)
        for machine in (target, paged):
            self.assertEqual(send_chunk(source.shards.parcel, machine), INSTALLED)
        self.assertEqual(list(encode_state(paged)), list(encode_state(target)))
        self.assertEqual(
            list(map(max, counters_of(source), counters_of(target))), list(counters_of(target))
        )
        self.shards = [reloaded(source, LATER), reloaded(target, LATER)]
        for shard, live in zip(self.shards, (source, target), strict=True):
            self.assertEqual(list(encode_state(shard)), list(encode_state(live)))
            self.machine = live
            self.check_invariants()
        self.machine = whole
        self.check_sessions(whole)
        for _ in range(40):
            self.later_step(work)

    def new_target(self, chance):
        """Return shard 2, with a clock and counters that are below or above those of the source."""
        target = new_shard(
            2,
            chance.choice((1, 30, 500, 10**6, 10**9)),
            self.machine.wire_config,
            **dataclasses.asdict(self.machine.executor.config),
        )
        move(self.machine, target, OWN)
        target.applied_index += chance.choice((1, 10**6))
        if chance.random() < 0.5:
            executor = target.executor
            executor.next_message_id = executor.leases.next_delivery = executor.kv.version = 5_000
        apply(
            target,
            requests.encode_request(
                NO_SESSION,
                1,
                0,
                [commands.encode_enqueue(OWN, [b"1", b"2"]), kvcommands.encode_kv_put(OWN, b"v")],
            ),
        )
        return target

    def pack_some(self, seed, machine):
        """Pack some names, and those that they are linked with."""
        names = [name for place, name in enumerate(NAMES) if (seed * 7_919 + 5) >> place & 1]
        while True:
            rows = sizes_of(machine, set_of(map(slot_of, names or [b"a"]))).slots
            packed = pack(machine, names or [b"a"], 2)
            self.assertLessEqual(
                packed.size, sum(row.load.data_size for row in rows) + EMPTY_PARCEL_BYTES
            )
            if not packed.obstacles:
                return packed
            self.assertEqual({each.reason for each in packed.obstacles}, {Reason.LINK})
            self.seen["link"] += 1
            names += [name for each in packed.obstacles for name in (each.name, each.other)]

    def check_sessions(self, whole):
        """End the waits that the move ended. Then each kept reply is on exactly one shard."""
        source, target = self.shards
        self.seen["younger" if target.time_ms < whole.time_ms else "older"] += 1
        self.seen["moved lease"] += len(target.executor.leases.by_delivery)
        self.earliest_ms = 1 - min(source.time_ms, target.time_ms)
        self.assertFalse(target.waits())
        ended = [wait[:2] for wait in whole.waits() if not source.is_waiting(*wait[:2])]
        self.seen["cancelled wait"] += len(ended)
        for session_id, session in whole.sessions.by_id.items():
            slot = slot_of_session(session_id)
            home, other = (
                (target, source)
                if slot is not None and target.shards.is_here[slot]
                else (source, target)
            )
            self.seen["moved session"] += home is target
            self.assertEqual(
                (home.last_sequence(session_id), other.last_sequence(session_id)),
                (session.last, None),
            )
            for first in session.firsts:
                expected = whole.kept_reply(session_id, first)
                if (session_id, first) in ended:
                    expected = requests.encode_reply_results(first, [(Status.CANCELLED, b"")])
                self.assertEqual(
                    len(home.kept_reply(session_id, first) or b""), len(expected or b"")
                )
        for wait in ended:
            whole.executor.end_wait(whole.executor.waits.pending[wait], Status.CANCELLED)

    def later_step(self, work):
        chance, whole = work.random, self.machine
        machines = (whole, *self.shards)
        after_ms = chance.choice((0, 0, 1, 3, 10, 40))
        equalize_counters(machines)
        for machine in machines:
            apply(machine, after_ms=after_ms)
        equalize_counters(machines)
        if whole.executor.schedules.by_key and chance.random() < 0.1:
            self.tick(chance.choice(sorted(whole.executor.schedules.by_key)))
        elif not self.needs_a_lost_time(command := work.command()):
            self.command(command)
        for shard in self.shards:
            slots = shard.shards.owned & ~(1 << slot_of(OWN))
            self.assertEqual(
                relative_state(shard, slots, self.earliest_ms),
                relative_state(whole, slots, self.earliest_ms),
            )
            for name in (*shard.executor.queues.by_name, *shard.executor.kv.by_key):
                self.assertTrue(shard.shards.owns(name), name)

    def needs_a_lost_time(self, command):
        """Return whether a delay counts from an enqueue, or a new rate from a delivery, before the
        start of the target's clock."""
        ids = set()
        for piece in pieces_of(command):
            if piece[0] == Operation.CONFIGURE and self.has_lost_its_last_delivery(piece):
                return True
            if piece[0] == Operation.PROMOTE_WITH:
                _, promoted, delay = messagecommands.decode_promote_with(piece)
                ids.update(promoted if delay.since_enqueue else ())
        return any(
            message.id in ids and message.sent_ms == 1
            for queue in self.shards[1].executor.queues.by_name.values()
            for _, _, message in queue.delayed or ()
        )

    def has_lost_its_last_delivery(self, configure):
        name, settings = queuecommands.decode_configure(configure)
        moved, whole = (
            each.executor.queues.by_name.get(name) for each in (self.shards[1], self.machine)
        )
        changes_rate = queuecommands.Setting.RATE_PER_DAY in settings
        return changes_rate and moved is not None and whole.free_ns and not moved.free_ns

    def tick(self, key):
        for machine in (self.machine, *self.shards):
            if plan := machine.executor.schedules.by_key.get(key):
                apply(
                    machine,
                    requests.encode_request(
                        INTERNAL_SESSION,
                        0,
                        0,
                        [
                            schedules.encode_tick(
                                schedules.Tick(*key, plan.version, plan.next_s, plan.next_s + 60, 0)
                            )
                        ],
                    ),
                )

    def command(self, command):
        if self.redrives_across_shards(command):
            return
        slots = set(map(slot_of, subjects_of(command[4:])))
        owners = [shard for shard in self.shards if all(shard.shards.is_here[s] for s in slots)]
        self.assertTrue(len(owners) <= 1 or not slots)
        for shard in self.shards:
            if shard not in owners:
                self.assertEqual(self.result(shard, command)[0], Status.MOVED)
        if owners:
            self.assertNotIn(EVERY_SLOT, slots)
            self.seen["at the target"] += owners[0] is self.shards[1]
            self.assertEqual(
                *(
                    comparable(command[4:], *self.result(machine, command))
                    for machine in (owners[0], self.machine)
                )
            )

    def redrives_across_shards(self, command):
        """REDRIVE skips a message whose original queue is elsewhere, so it may differ."""
        source = self.shards[0].shards
        return any(
            piece[0] in (Operation.REDRIVE, Operation.REDRIVE_WITH) for piece in pieces_of(command)
        ) and any(
            fields[6] and source.owns(fields[6]) != source.owns(name)
            for name, ready, delayed, leased, *_ in contents_of(self.machine)[0]
            for fields in (*ready, *(each[1] for each in (*delayed, *leased)))
        )

    def result(self, machine, command):
        (body,) = apply(machine, requests.encode_request(NO_SESSION, 1, 0, [command])).replies
        reply = requests.decode_reply(body)
        return reply.results[0] if reply.results else (Status.OK, reply.first_message_id)

    def tearDown(self):
        """Each seed has checked the invariants of both shards."""


class RandomMovesWithReceivesTest(ReceiveHistoryCase, RandomMovesTest):
    """The same with batches and late receipts."""

    seeds = runs(16, 30, longest=500)


if __name__ == "__main__":
    unittest.main()
