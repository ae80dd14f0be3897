"""Random work on queues and keys, the same on the machine and on the naive model of the simulator
(tools/simulation/reference.py): after every entry equal replies, equal contents, equal counters
and the same next deadline. So no message is ever lost, there twice, or out of order; and an aborted
list leaves no trace."""

import copy
import random
import unittest
from collections import Counter
from unittest import mock

from raftnet.config import MachineConfig, WireConfig
from raftnet.machine.machine import Applied, Machine
from raftnet.machine.snapshot.state import encode_state
from raftnet.raft.entry import Entry, EntryKind, encode_entry
from raftnet.wire import commands, queuecommands, receives, requests
from raftnet.wire.commands import Status
from raftnet.wire.operations import STATE_VERSION
from raftnet.wire.queuecommands import Setting
from raftnet.wire.queueresults import Reason
from raftnet.wire.throttle import Allowance, encode_throttle
from raftnet.wire.transactions import decode_aborted_result
from tests.machine.driver import A, B, C, contents_of
from tests.machine.histories import NEVER_MS, HistoryCase, Seen, Work
from tests.machine.jobhistories import JobHistoryCase
from tests.machine.receivehistories import ReceiveHistoryCase
from tests.machine.snapshot.test_state import copy_of
from tests.thorough import only_thorough, runs
from tools.simulation.jobinvariants import JobInvariants
from tools.simulation.messagepicks import Target
from tools.simulation.reference import Reference
from tools.simulation.referencequeues import Message


def fields_of(message: Message) -> tuple:
    """As driver.fields_of tells of a machine's."""
    return (message.place, message.id, message.body, message.priority, message.deliveries,
            message.expires_ms, message.origin, message.history, message.sent_ms,
            message.tags, message.receipt, message.turn)


def contents_of_model(model: Reference) -> tuple:
    """As driver.contents_of tells of a machine."""
    state, queues = model.state, []
    for name, queue in sorted(state.queues.items()):
        ready, leases = state.in_order(name), state.leased(name)
        late = sorted(queue.delayed, key=lambda one: (one[0], one[1].place))
        queues.append((
            name, list(map(fields_of, ready)), [(due, fields_of(m), m.waiting) for due, m in late],
            [((lease.delivery, lease.deadline_ms, lease.taken_ms, lease.consumer),
              fields_of(lease.message)) for lease in leases],
            None if queue.settings is None else tuple(
                state.setting(name, setting) for setting in Setting),
            sorted((key, *value[:2]) for key, value in queue.dedup.items()),
            [wait.session for wait in state.waiting(name)], sum(len(m.body) for m in ready),
            sum(len(m.body) for m in state.held(name)) - sum(len(m.body) for m in ready),
            [fields_of(m) for m in sorted(queue.behind, key=lambda m: (m.group, m.rank))],
            Counter(state.groups(name)), queue.free_ns, tuple(state.subscribers(name))))
    return (queues, sorted((key, item.value, item.version, item.expires_ms)
                           for key, item in state.keys.items()), state.version,
            state.next_number, state.next_delivery,
            sum(queue.settings is not None for queue in state.queues.values()),
            (sum(len(queue.dedup) for queue in state.queues.values()), state.allowance,
             state.credits),
            sorted(state.tokens.items()), state.token_serial, sorted(state.subscriptions),
            sorted((name, topic) for topic, name in state.subscriptions),
            sorted(state.schedules.items()), sorted(state.schedules),
            sorted((one.next_s, one.version, key) for key, one in state.schedules.items()))


def deadline_of(model: Reference) -> int | None:
    """When something is due next, but for sessions."""
    state = model.state
    times = [wait.deadline_ms for wait in state.waits]
    times += [lease.deadline_ms for lease in state.leases.values()]
    times += [item.expires_ms for item in state.keys.values() if item.expires_ms]
    times += [time_ms for time_ms, _ in state.wake_times()]
    for name, queue in state.queues.items():
        times += [due_ms for due_ms, _ in queue.delayed]
        times += [message.expires_ms for message in queue.ready + queue.behind
                  if message.expires_ms and (state.credit(name) or not state.buries_expired(name))]
        times += [one.expires_ms for one in queue.dedup.values()]
    return min(times, default=None)


def seen_in_model(model: Reference) -> Seen:
    state = model.state
    return Seen([(lease.message.id, delivery) for delivery, lease in sorted(state.leases.items())],
                (state.next_number, state.next_delivery), state.version,
                lambda: [Target(name, one.state, one.message.id)
                         for name in state.queues for one in state.located(name)],
                lambda: ([(one.queue, one.message.id, one.delivery)
                          for one in state.leases.values()],
                         [(name, m.id, m.receipt) for name, queue in state.queues.items()
                          for m in queue.ready if m.receipt]))


class RandomWorkTest(HistoryCase):

    seeds = runs(8, 24, longest=60)
    single_messages = True

    def begin(self, seed: int, result_bytes_max: int = 4_000) -> Work:
        work = super().begin(seed, result_bytes_max)
        self.model = Reference(MachineConfig(**self.limits), WireConfig(
            result_bytes_max=result_bytes_max, message_bytes_max=29 + seed % 3))
        self.model.version = STATE_VERSION
        for queue, settings in ((b"a", {4: 6, 6: 1}), (b"b", {1: b"c", 2: 3, 3: 60}),
                                (b"c", {7: 8})):
            self.do(queuecommands.encode_configure(queue, settings))
        return work

    def apply(self, *bodies: bytes, at: int | None = None) -> Applied:
        """On both, which must be the same afterwards."""
        payload = commands.encode_batch(self.machine.time_ms if at is None else at, list(bodies))
        entry = encode_entry(self.machine.applied_index + 1, 1, EntryKind.BATCH, payload)
        applied = self.machine.apply(entry)
        completed = [session for session, _, _ in applied.completions]
        self.told = [(requests.decode_request_head(body)[0], self.results(reply, body))
                     for body, reply in zip(bodies, applied.replies) if reply is not None]
        self.told += [(session, self.results(reply)) for session, _, reply in applied.completions]
        internal = [[status for status, _ in results] for session, results in self.told
                    if session == requests.INTERNAL_SESSION]
        self.told = [one for one in self.told if one[0] != requests.INTERNAL_SESSION]
        self.model.state.changes = []
        expected = self.model.apply(entry)
        expected.sort(key=lambda answered: answered.session in completed)
        self.assertEqual(internal, self.model.internal)
        self.assertEqual(list(applied.changes), self.model.state.changes)
        self.assertEqual(self.told, [(answered.session, answered.told) for answered in expected])
        self.assertEqual(contents_of(self.machine), contents_of_model(self.model))
        self.after_entry(entry, applied)
        return applied

    def after_entry(self, entry: Entry, applied: Applied) -> None:
        """Run the further checks of a subclass."""

    def results(self, reply: bytes, body: bytes = b"") -> list[tuple[int, bytes]]:
        """Of each command in that request; a reply to enqueues alone has only their first id."""
        reply = requests.decode_reply(reply)
        if reply.first_message_id is None:
            return reply.results
        results, next_id = [], reply.first_message_id
        for piece in commands.split_commands(body, requests.REQUEST_HEAD_BYTES):
            results.append((Status.OK, commands.encode_enqueue_result(next_id)))
            next_id += len(commands.decode_enqueue(piece)[1])
        return results

    def deadline(self) -> int | None:
        """Of the machine, but for sessions."""
        deadline_ms = self.machine.next_deadline_ms()
        return deadline_ms if deadline_ms is not None and deadline_ms < NEVER_MS else None

    def compare_listings(self, work: Work) -> None:
        """Read a page and some waiters from both. Later commands continue from the page."""
        waiters = work.picks.waiters([wait.queue for wait in self.model.state.waits])
        listing = work.picks.listing()
        self.assertEqual(self.machine.read(waiters), self.model.read(waiters))
        status, payload = self.model.read(listing)
        self.assertEqual(self.machine.read(listing), (status, payload))
        if status == Status.OK:
            work.picks.listed(listing[4:], payload)

    def test_random_work(self):
        seen = Counter()
        seeds = self.seeds
        for seed in range(seeds):
            with self.subTest(seed=seed):
                work = self.begin(seed, (4_000, 4_000, 130, 60, 4_000, 600, 130, 60)[seed % 8])
                for number in range(350):
                    self.step(work)
                    for _, results in self.told:
                        seen.update(status for status, _ in results)
                        seen.update(decode_aborted_result(payload)[1] for status, payload in results
                                    if status == Status.ABORTED)
                    if work.random.random() < 0.5:  # also without, so that none are tidied up
                        self.assertEqual(self.deadline(), deadline_of(self.model))
                    if number % 3 == 0:
                        self.compare_listings(work)
                    if number % 20 == 0:
                        self.check_invariants()
        for status in (set(Status) - {Status.MALFORMED, Status.UNKNOWN, Status.STALE,
                                      Status.CANCELLED, Status.MOVED}):
            self.assertGreater(seen.get(status, 0), seeds - 1, status)

    def test_aborted_lists_leave_no_trace(self):
        """Each list with an end that undoes it, after which all is as before."""
        stale = queuecommands.encode_ack([(10**9, 10**9)])
        for seed in range(runs(1, 4)):
            work = self.begin(1000 + seed)
            for _ in range(80):
                self.step(work)
                while self.deadline() is not None and self.deadline() <= self.machine.time_ms:
                    self.apply()
                operations = self.possible(work, 12)
                before = contents_of(self.machine), self.machine.next_deadline_ms()
                ((status, payload),) = self.do(commands.encode_execute([*operations, stale]))
                self.assertEqual((status, payload[:4]), (Status.ABORTED, b"\0\0\0\x0c"))
                self.assertEqual((contents_of(self.machine), self.machine.next_deadline_ms()),
                                 before)

    def possible(self, work: Work, count: int) -> list[bytes]:
        """So many random operations, of which none undoes a list; some on what others did."""
        model = copy.copy(self.model)
        model.state = self.model.state.copy()
        model.state.begin_request()
        look, work.look = work.look, lambda: seen_in_model(model)
        operations = []
        while len(operations) < count:
            operation, before = work.command(listed=True), model.state.copy()
            # In lists of one: what they do stays, and what they use up is used up for all.
            if model._perform_list(commands.encode_execute([operation])[4:])[0] == Status.OK:
                operations.append(operation)
            else:
                model.state = before
        work.look = look
        return operations

    def test_every_event_has_its_place_in_the_history(self):
        """That the work above gets so far at all: every reason of a history is met."""
        work, reasons = self.begin(1), set()
        for _ in range(2_000):
            self.step(work)
            for queue in self.model.state.queues:
                for message in self.model.state.held(queue):
                    reasons.update(event.reason for event in message.history)
            if reasons == set(Reason):
                break
        self.assertEqual(reasons, set(Reason))


class RandomJobsTest(JobHistoryCase, RandomWorkTest):
    """The same with groups, limits, results, topics and schedules, and their invariants. Another
    machine is loaded from a snapshot at random points, and must continue like the first."""

    seeds = runs(5, 12, longest=30)
    test_every_event_has_its_place_in_the_history = None        # the base class shows that

    @only_thorough
    def test_aborted_lists_leave_no_trace(self):
        super().test_aborted_lists_leave_no_trace()

    def begin(self, seed: int, result_bytes_max: int = 4_000) -> Work:
        self.loaded, self.loading = None, random.Random(f"loading {seed}")
        self.invariants = None
        return super().begin(seed, result_bytes_max)

    def after_entry(self, entry: Entry, applied: Applied) -> None:
        if self.invariants is None:
            machine = Machine(self.model.state.config, WireConfig(
                result_bytes_max=self.model.state.result_bytes_max,
                message_bytes_max=self.model.state.message_bytes_max))
            machine.state_version = STATE_VERSION
            self.invariants = JobInvariants(machine)
        self.assertEqual(self.invariants.apply(entry), applied)
        if self.loaded is not None:
            self.assertEqual(self.loaded.apply(entry), applied)
        if self.loading.random() < 0.05:
            if self.loaded is not None:
                self.assertEqual(list(encode_state(self.loaded)), list(encode_state(self.machine)))
            self.loaded = copy_of(self.machine)
            describe = queuecommands.newest_form(queuecommands.encode_describe(b"a"))
            self.assertEqual(self.loaded.read(describe), self.model.read(describe))

    def test_a_removed_rate_does_not_change_the_order_in_which_queues_are_served(self):
        self.begin(0)
        self.do(queuecommands.encode_configure(b"x", {Setting.RATE_PER_DAY: 86_400}),
                commands.encode_enqueue(b"x", [b"1", b"2", b"3"]), commands.encode_dequeue(b"x", 1),
                commands.encode_enqueue(b"y", [b"4"]))
        self.ask(A, 1, commands.encode_dequeue(b"x", 1, 9_000))
        self.do(queuecommands.encode_configure(b"x", {Setting.RATE_PER_DAY: 0}))
        self.do(*(queuecommands.encode_lease(name, 2_000) for name in (b"y", b"x")))
        self.ask(B, 1, queuecommands.encode_lease(b"x", 50, 1, 9_000))
        self.ask(C, 1, queuecommands.encode_lease(b"y", 50, 1, 9_000))
        self.loaded = copy_of(self.machine)
        self.apply(at=2_000)
        self.assertEqual([session for session, _ in self.told], [C, B])


class RandomThrottleTest(RandomJobsTest):
    """The same while memory is short: with a throttle that comes and goes, little room for stored
    replies, and deduplication windows that change all the time."""

    seeds = runs(1, 4, longest=40)
    limits = RandomJobsTest.limits | {"dedup_ids_max": 30}
    test_a_removed_rate_does_not_change_the_order_in_which_queues_are_served = None
    test_aborted_lists_leave_no_trace = None    # needs room for the results of twelve commands

    def begin(self, seed: int, result_bytes_max: int = 4_000) -> Work:
        self.enterContext(mock.patch("raftnet.machine.machinestate._ROOM_BYTES_MIN", 45))
        self.enterContext(mock.patch("tools.simulation.reference._ROOM_BYTES_MIN", 45))
        return super().begin(seed, result_bytes_max)

    def more_requests(self, work: Work) -> list[bytes]:
        chance, choose, bodies = work.random, work.random.choice, super().more_requests(work)
        if chance.random() < 0.1:
            bodies.append(requests.encode_request(requests.INTERNAL_SESSION, 0, 0, [
                encode_throttle(Allowance(choose((0, 9, 20)), choose((0, 1, 1, 2, 3)),
                                          choose((1, 2, 9)), choose((0, 1 << 30))))]))
        if chance.random() < 0.3:
            queue, dedup_id = choose((b"a", b"b")), b"%d" % choose(range(12))
            bodies.append(requests.encode_request(requests.NO_SESSION, 1, 0, [
                queuecommands.encode_configure(queue, {7: choose((0, 30, 300, 900, 900))}),
                queuecommands.encode_enqueue_with(queue, [b"m"], dedup_ids=[dedup_id])]))
        if chance.random() < 0.03:      # the other commands seldom find a queue full here
            bodies.append(requests.encode_request(requests.NO_SESSION, 1, 0, [
                queuecommands.encode_configure(b"a", {Setting.MESSAGES_MAX: 1}),
                commands.encode_enqueue(b"a", [b"m"] * 2),
                queuecommands.encode_configure(b"a", {Setting.MESSAGES_MAX: 0})]))
        return bodies


class RandomReceivesTest(ReceiveHistoryCase, RandomJobsTest):
    """The same with batches and late receipts."""

    seeds = runs(1, 4, longest=30)
    test_a_removed_rate_does_not_change_the_order_in_which_queues_are_served = None

    def test_a_new_dead_letter_is_served_after_the_queues_that_were_due(self):
        self.limits = self.limits | {"served_per_entry_max": 100}
        self.begin(0)
        names = (b"x", b"x.dead", b"y")
        for name in names:
            self.do(queuecommands.encode_configure(name, {Setting.RATE_PER_DAY: 86_400,
                                                          Setting.DELIVERY_LIMIT: 1}),
                    commands.encode_enqueue(name, [b"1", b"2"]))
        self.do(receives.encode_receive(b"x", 1, 0, 10, b"", receives.LATE),
                *map(commands.encode_dequeue, names[1:]))
        for session, name in zip((A, B, C), names, strict=True):
            self.ask(session, 1, receives.encode_receive(name, 1, 9_000, 50, b"", receives.LATE))
        self.apply(at=20)       # the lease expires before the rate allows a delivery
        self.do(queuecommands.encode_purge(b"x.dead", 1))
        self.loaded = copy_of(self.machine)
        self.apply(at=2_000)
        self.assertEqual([session for session, _ in self.told], [A, C, B])

    def test_the_commands_are_unknown_before_state_version_5(self):
        work = self.begin(2)
        self.invariants.machine.state_version = self.machine.state_version = self.model.version = 4
        self.loaded = None
        for _ in range(40):
            self.step(work)
        self.assertEqual(self.do(work._receive(b"a"), work._settle(b"a")),
                         [(Status.UNKNOWN, b"")] * 2)


class RandomThrottledReceivesTest(ReceiveHistoryCase, RandomThrottleTest):
    """The same with batches and late receipts, while memory is short."""

    seeds = runs(1, 2, longest=30)
    limits = ReceiveHistoryCase.limits | {"dedup_ids_max": 30, "page_work_max": 2}


if __name__ == "__main__":
    unittest.main()
