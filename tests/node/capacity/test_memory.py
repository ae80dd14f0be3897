"""Nodes with little memory: what would make queues and keys hold more is refused, and all else goes
on."""

from unittest import mock

from raftnet.config import Config, MemoryConfig
from raftnet.errors import ErrorCode
from raftnet.report.clusterview import Look
from raftnet.report.why import explain
from raftnet.wire import (
    commands,
    jobs,
    kvcommands,
    messagecommands,
    queuecommands,
    queueresults,
    receives,
    requests,
    schedules,
    topics,
)
from raftnet.wire.commands import Status
from raftnet.wire.frames import Kind
from raftnet.wire.memory import MemoryUse, decode_memory_reply
from raftnet.wire.operations import Operation
from tests.support.replicas import Node, Nodes, ReplicaCase

A, B, C = "a:1", "b:1", "c:1"
SESSION = b"s" * 16
LIMIT = 1_000_000_000
MESSAGE = b"m" * 1_000
LARGE = 2 * MESSAGE  # too large for the reserve


def limited(limit_bytes: int = LIMIT) -> Config:
    return Config(memory=MemoryConfig(limit_bytes=limit_bytes))


class MemoryCase(ReplicaCase):
    """Three voters; a test says how much memory each uses."""

    limit = LIMIT
    addresses = (A, B, C)

    def setUp(self):
        self.nodes = Nodes(config=limited(self.limit))
        self.founded = self.nodes.founders(*self.addresses)
        self.nodes.run_until(self.nodes.settled)
        self.leader = self.nodes.serving()
        self.others = [node for node in self.founded if node is not self.leader]
        self.sequence = 0

    def use(self, percent: int, *nodes: Node) -> None:
        """That part of the limit is in use from now on, and everybody has heard of it."""
        for node in nodes or self.founded:
            node.memory_bytes = self.limit * percent // 100
        self.look()

    def look(self) -> None:
        for _ in range(2 * self.nodes.config.memory.look_ms // 20):
            self.nodes.step()

    def execute(self, *pieces: bytes) -> list[tuple[int, bytes]]:
        """The results of a request that must be accepted."""
        kind, body = self.request(*pieces)
        self.assertEqual(kind, Kind.REPLY, body)
        return requests.decode_reply(body).results

    def request(self, *pieces: bytes) -> tuple[int, bytes]:
        """Its commands are the next ones of the session."""
        first = self.sequence + 1
        answer = self.nodes.answer_to(
            self.leader,
            Kind.REQUEST,
            requests.encode_request(SESSION, first, self.sequence, list(pieces)),
        )
        if answer[0] == Kind.REPLY:
            self.sequence += len(pieces)
        return answer

    def assert_full(self, *pieces: bytes) -> None:
        """It is refused, and was never proposed."""
        log = self.leader.state.raft.log
        first = log.last_index + 1
        self.assert_error(self.request(*pieces), ErrorCode.FULL)
        proposed = {
            body[:16]
            for entry in log.entries(first, log.last_index, 1 << 30)
            for body in commands.decode_batch(entry.payload)
        }
        self.assertLessEqual(proposed, {requests.INTERNAL_SESSION})  # a THROTTLE


class RefusalTest(MemoryCase):
    """What is refused while memory is full and no reserve is left."""

    def setUp(self):
        super().setUp()
        self.execute(commands.encode_enqueue(b"a", [MESSAGE] * 3))
        self.execute(kvcommands.encode_kv_put(b"key", b"value"))
        ((_, lease),) = self.execute(queuecommands.encode_lease(b"a", 60_000))
        self.receipt = 1, 1
        self.assertIn(MESSAGE, lease)
        self.use(100)

    def test_what_grows_is_refused_and_never_proposed(self):
        enqueue = commands.encode_enqueue(b"b", [b"x"])
        for pieces in (
            [enqueue],
            [queuecommands.encode_enqueue_with(b"b", [b"x"], 1)],
            [kvcommands.encode_kv_put(b"new", b"")],
            [kvcommands.encode_kv_put(b"key", MESSAGE)],
            [commands.encode_execute([enqueue])],
            [commands.encode_dequeue(b"none"), enqueue],
        ):
            with self.subTest(pieces):
                self.assert_full(*pieces)

    def test_what_makes_room_goes_on(self):
        ack = queuecommands.encode_ack([self.receipt])
        for piece in (
            ack,
            commands.encode_dequeue(b"a"),
            queuecommands.encode_lease(b"a", 9_000),
            kvcommands.encode_kv_put(b"key", b"other"),
            kvcommands.encode_kv_delete(b"key"),
            queuecommands.encode_purge(b"a", 9),
        ):
            with self.subTest(piece):
                ((status, _),) = self.execute(piece)
                self.assertEqual(status, Status.OK)

    def test_a_late_receipt_can_be_used(self):
        self.use(10)
        self.execute(commands.encode_enqueue(b"late", [MESSAGE]))
        self.use(100)
        ((_, payload),) = self.execute(receives.encode_receive(b"late", 1, 0, 9_000, b"", 1))
        receipts = [each[:2] for each in queueresults.decode_lease_with_result(payload)[1]]
        for lease_ms in (0, 9_000, 0, None):
            self.assertEqual(
                self.execute(receives.encode_settle(receives.Settle(b"late", receipts, lease_ms))),
                [(Status.OK, b"\0\0\0\1\0")],
            )

    def test_single_messages_can_be_cancelled_and_promoted(self):
        self.use(10)
        self.execute(jobs.encode_send(jobs.Send(b"j", [MESSAGE], delay_ms=60_000, keep_ms=9_000)))
        self.use(100)
        self.assertEqual(
            self.execute(
                messagecommands.encode_promote(b"j", [4]),
                messagecommands.encode_cancel_messages(b"j", [4]),
            ),
            [(Status.OK, b"\0\0\0\1\0")] * 2,
        )

    def test_deeply_nested_lists_do_not_stop_the_leader(self):
        nested = enqueue = commands.encode_enqueue(b"b", [b"x"])
        for _ in range(2_000):
            nested = commands.encode_execute([nested])
        self.assertEqual(self.execute(nested), [(Status.UNKNOWN, b"")])
        self.assert_full(nested, enqueue)

    def test_a_malformed_command_does_not_let_the_others_through(self):
        malformed = commands.encode_command(Operation.KV_PUT, b"\x05k")
        enqueue = commands.encode_enqueue(b"b", [b"x"])
        self.assertEqual(self.execute(malformed), [(Status.MALFORMED, b"")])
        self.assert_full(enqueue, malformed)
        self.assert_full(malformed, enqueue)
        self.assertEqual(
            self.execute(commands.encode_execute([enqueue, malformed])), [(Status.MALFORMED, b"")]
        )

    def test_a_worker_moves_messages_on(self):
        ack = queuecommands.encode_ack([self.receipt])
        larger = commands.encode_enqueue(b"b", [2 * MESSAGE])
        self.assert_full(commands.encode_execute([ack, larger]))
        ((status, _),) = self.execute(
            commands.encode_execute([ack, commands.encode_enqueue(b"b", [MESSAGE])])
        )
        self.assertEqual(status, Status.OK)

    def test_results_and_schedules_may_replace_as_much_as_they_free(self):
        daily = schedules.Schedule(b"b", b"daily", b"0 0 * * *", b"UTC", message=MESSAGE)
        self.use(10)
        self.execute(
            schedules.encode_schedule(daily),
            jobs.encode_send(jobs.Send(b"j", [MESSAGE], keep_ms=9_000)),
            queuecommands.encode_lease(b"j", 60_000),
        )
        self.use(100)
        self.assert_full(jobs.encode_ack_with((4, 2), 2 * MESSAGE))
        self.assert_full(schedules.encode_schedule(daily._replace(name=b"other")))
        for piece in (
            jobs.encode_ack_with((4, 2), MESSAGE),
            jobs.encode_ack_with(self.receipt, 2 * MESSAGE),  # no job: it is dropped
            schedules.encode_schedule(daily._replace(rule=b"0 1 * * *")),
            schedules.encode_schedule(schedules.Schedule(b"b", b"daily")),
        ):
            self.assertEqual(self.execute(piece)[0][0], Status.OK)

    def test_only_a_new_subscription_is_refused(self):
        self.use(10)
        self.execute(topics.encode_subscribe(b"b", b"t"))
        self.use(100)
        self.assert_full(topics.encode_subscribe(b"c", b"t"))
        self.assertEqual(
            [
                self.execute(topics.encode_subscribe(b"b", b"t", subscribed))[0][0]
                for subscribed in (True, False)
            ],
            [Status.EMPTY, Status.OK],
        )

    def test_a_repeated_request_gets_its_answer(self):
        self.use(10)
        body = requests.encode_request(b"t" * 16, 1, 0, [commands.encode_enqueue(b"b", [b"x"])])
        answer = self.nodes.answer_to(self.leader, Kind.REQUEST, body)
        self.use(100)
        self.assertEqual(self.nodes.answer_to(self.leader, Kind.REQUEST, body), answer)

    def test_what_would_not_be_admitted_is_told_so(self):
        enqueue = commands.encode_enqueue(b"b", [b"x"])
        for first, acknowledged, code in (
            (5, 4, ErrorCode.SESSION_EXPIRED),
            (2, 0, ErrorCode.OUT_OF_ORDER),
            (1, 0, ErrorCode.FULL),
        ):
            with self.subTest(code.name):
                self.assert_error(
                    self.nodes.answer_to(
                        self.leader,
                        Kind.REQUEST,
                        requests.encode_request(b"u" * 16, first, acknowledged, [enqueue]),
                    ),
                    code,
                )

    def test_members_come_and_go(self):
        self.nodes.add("d:1", join=self.leader.begin.address)
        self.nodes.run_until(lambda: len(self.leader.state.raft.membership.voters) == 4)


class LimitTest(MemoryCase):
    """When memory is full."""

    def assert_refuses(self, refuses: bool) -> None:
        answer = self.nodes.enqueue(self.leader, LARGE)
        if refuses:
            self.assert_error(answer, ErrorCode.FULL)
        else:
            self.assert_enqueued(answer)

    def test_it_ends_clearly_below_where_it_began(self):
        for percent, refuses in (
            (89, False),
            (90, True),
            (85, True),
            (80, True),
            (79, False),
            (89, False),
            (90, True),
        ):
            with self.subTest(percent):
                self.use(percent)
                self.assert_refuses(refuses)

    def test_the_fullest_voter_counts(self):
        self.use(92, self.others[0])
        self.assert_refuses(True)
        self.use(50, self.others[0])
        self.assert_refuses(False)

    def test_the_smallest_voter_counts_while_it_is_down(self):
        small = self.others[0]
        small.replica.memory._config = MemoryConfig(limit_bytes=LIMIT // 10)
        self.use(1)
        self.assert_refuses(False)
        self.nodes.kill(small.begin.address)
        self.use(10, self.leader)
        self.assert_refuses(True)

    def test_a_full_voter_that_lost_its_data_is_asked_again(self):
        lost = self.others[0]
        self.use(95, lost)
        self.assert_refuses(True)
        self.nodes.kill(lost.begin.address)
        for _ in range(100):
            self.nodes.step()
        self.nodes.down.discard(lost.begin.address)
        lost.memory_bytes = LIMIT // 10
        lost.wipe()
        # Its former self stays a voter until the new one has replaced it.
        raft = self.leader.state.raft
        with mock.patch("raftnet.raft.changes.maintain"):
            self.nodes.run_until(lambda: len(raft.membership.members) == 4)
            self.look()
            self.assert_refuses(False)

    def test_a_new_leader_knows(self):
        self.use(95)
        self.nodes.kill(self.leader.begin.address)
        self.nodes.run_until(lambda: self.nodes.serving() is not None)
        self.leader = self.nodes.serving()
        self.assert_refuses(True)

    def test_status_warns_in_time_and_says_what_to_do(self):
        for percent, expected in (
            (74, ""),
            (75, "will soon be refused"),
            (95, "puts are refused"),
            (76, "will soon be refused"),
            (60, ""),
        ):
            with self.subTest(percent):
                self.use(percent)
                for node in self.founded:
                    note = node.replica.reads.status().note
                    self.assertIn(expected, note)
                    self.assertEqual("--memory" in note, bool(expected), note)

    def test_why_finds_full_memory_in_the_status_alone_as_for_a_token_with_a_prefix(self):
        for percent, expected in ((80, []), (95, ["memory_full"])):
            self.use(percent)
            told = {node.state.address: node.replica.reads.status() for node in self.founded}
            found = [each for each in explain(Look(list(told), told)) if each.wrong]
            self.assertEqual([each.kind for each in found], expected)
        self.assertRegex(found[0].line, r"^memory is full \(950 MB .* refused.*\. Consume or ")

    def test_it_is_looked_at_more_often_where_it_could_be_full_soon(self):
        waits = []
        for percent in (10, 86, 89):
            self.leader.memory_bytes = LIMIT * percent // 100
            waits.append(self.leader.replica.memory.look())
        self.assertEqual(waits, sorted(waits, reverse=True))
        self.assertEqual((waits[0], waits[2]), (500, 50))

    def test_a_node_that_cannot_tell_refuses_nothing(self):
        nodes = Nodes()
        node = nodes.add(A)
        nodes.run_until(nodes.settled)
        node.memory_bytes = 1 << 60
        self.nodes, self.leader = nodes, node
        self.look()
        self.assert_refuses(False)
        kind, body = nodes.answer_to(node, Kind.MEMORY, b"")
        self.assertEqual(
            (kind, decode_memory_reply(body)), (Kind.MEMORY_REPLY, MemoryUse(0, 0, False))
        )


class QuestionTest(MemoryCase):
    """MEMORY, and nodes that do not know it."""

    def test_each_node_answers_for_itself(self):
        self.use(20)
        self.use(95, self.leader)
        for node in self.founded:
            _, body = self.nodes.answer_to(node, Kind.MEMORY, b"")
            leads = node is self.leader
            self.assertEqual(
                decode_memory_reply(body),
                MemoryUse(LIMIT * (95 if leads else 20) // 100, LIMIT, leads),
            )

    def test_a_body_is_refused(self):
        self.assert_error(
            self.nodes.answer_to(self.leader, Kind.MEMORY, b"x"), ErrorCode.BAD_REQUEST
        )
