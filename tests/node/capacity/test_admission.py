"""The leader admits a request only if it fits beside all that it has admitted before."""

from unittest import mock

from raftnet.errors import ErrorCode
from raftnet.wire import (
    commands,
    kvcommands,
    queuecommands,
    requests,
    schedules,
    topics,
)
from raftnet.wire.commands import Status
from raftnet.wire.frames import Kind
from raftnet.wire.queuecommands import Setting
from tests.node.capacity.test_memory import MemoryCase

MB = 1_000_000
SUBSCRIBERS = [b"subscriber-%d" % number for number in range(100)]
SUBSCRIBE = [
    piece
    for name in SUBSCRIBERS
    for piece in (
        queuecommands.encode_configure(name, {Setting.TTL_MS: 3_600_000}),
        topics.encode_subscribe(name, b"sales"),
    )
]


def stream(lines):
    """Return the commands of a stream. With SUBSCRIBE, each is estimated at about 54 kB."""
    return [commands.encode_enqueue(b"sales", [b"order %d" % number]) for number in range(lines)]


class AdmissionCase(MemoryCase):
    """The limit is 100 MB. The use is `base_bytes`, and 500 bytes for each message."""

    limit = 100 * MB
    addresses = MemoryCase.addresses[:1]

    def setUp(self):
        super().setUp()
        self.base_bytes, self.sent = 60 * MB, 0
        for node in self.founded:
            node.replica.memory._measure = lambda _, node=node: (
                self.base_bytes + node.memory_bytes + 500 * self.held(node)
            )
        self.look()

    def held(self, node=None):
        queues = (node or self.leader).state.machine.executor.queues.by_name.values()
        return sum(queue.held() for queue in queues)

    def send(self, *pieces, session=b"p" * 16, first=None):
        """Send a request without waiting for its answer, and return the client's name."""
        first = self.sent + 1 if first is None else first
        self.sent += len(pieces) * (session == b"p" * 16)
        client = session, first
        self.nodes.ask(
            self.leader,
            Kind.REQUEST,
            requests.encode_request(session, first, 0, list(pieces)),
            client,
        )
        return client

    def outcomes(self, *clients):
        """Return "done" or the error code for each request, when all are answered."""

        def answers():
            return {
                client: "done" if kind == Kind.REPLY else requests.decode_error(body)[0]
                for client, _, kind, body in self.nodes.answers
            }

        self.nodes.run_until(lambda: set(clients) <= set(answers()))
        return [answers()[client] for client in clients]


class FittingTest(AdmissionCase):
    def test_a_stream_to_a_topic_ends_before_the_limit_although_it_arrives_at_once(self):
        self.execute(*SUBSCRIBE)
        outcomes = self.outcomes(*[self.send(*stream(100)) for _ in range(20)])
        self.assertEqual(outcomes, ["done"] * 6 + [ErrorCode.FULL] + [ErrorCode.OUT_OF_ORDER] * 13)
        self.assertEqual(self.held(), 6 * 100 * 100)

    def test_a_leader_measures_while_it_verifies_its_snapshot(self):
        self.execute(*SUBSCRIBE)
        with mock.patch.object(type(self.leader.replica.snapshots), "is_busy", True):
            outcomes = [self.outcomes(self.send(*stream(300)))[0] for _ in range(3)]
        self.assertEqual(outcomes, ["done", "done", ErrorCode.FULL])

    def test_subscriptions_count_before_they_are_applied(self):
        large = commands.encode_enqueue(b"sales", [b"x"] * 800)
        self.assertEqual(
            self.outcomes(self.send(*SUBSCRIBE), self.send(large)), ["done", ErrorCode.FULL]
        )
        self.assertEqual(self.held(), 0)

    def test_subscriptions_count_inside_the_same_request(self):
        large = commands.encode_enqueue(b"sales", [b"x"] * 800)
        self.assert_full(commands.encode_enqueue(b"first", [b"x"]), *SUBSCRIBE, large)
        self.assert_full(commands.encode_execute([*SUBSCRIBE, large]))

    def test_a_request_that_can_never_fit_gets_a_final_error(self):
        self.execute(*SUBSCRIBE)
        for lines, code, text in (
            (1_000, ErrorCode.TOO_LARGE, "about 5. MB .* of 100 MB never .* fewer messages"),
            (700, ErrorCode.FULL, r"^memory is full .*\(60 MB in use, .* about 3. MB"),
        ):
            answer = self.request(*stream(lines))
            self.assert_error(answer, code)
            self.assertRegex(requests.decode_error(answer[1])[2], text)
        self.base_bytes = 0
        self.look()
        self.execute(*stream(1_000))  # the guess about empty nodes refuses nothing that fits

    def test_only_a_new_queue_cannot_be_configured_while_memory_is_full(self):
        self.execute(commands.encode_enqueue(b"old", [b"x"]))
        self.base_bytes = 100 * MB
        self.look()
        self.assert_full(queuecommands.encode_configure(b"new", {Setting.DELIVERY_LIMIT: 3}))
        self.assertEqual(
            self.execute(queuecommands.encode_configure(b"old", {Setting.TTL_MS: 9})),
            [(Status.OK, b"")],
        )

    def test_exchanges_that_need_more_memory_end_a_tenth_above_the_limit(self):
        self.execute(
            commands.encode_enqueue(b"q", [b"x"] * 9),
            kvcommands.encode_kv_put(b"k", b"1"),
            queuecommands.encode_lease(b"q", 60_000, 3),
        )

        def move_on(number, queue):
            return commands.encode_execute(
                [
                    queuecommands.encode_ack([(number, number)]),
                    commands.encode_enqueue(queue, [b"x"]),
                ]
            )

        for percent in (100, 109):
            self.base_bytes = percent * MB
            self.look()
            self.execute(queuecommands.encode_redrive(b"q", b"other", 1))
        self.execute(move_on(1, b"new"))
        self.base_bytes = 110 * MB
        self.look()
        self.assert_full(move_on(2, b"newer"))
        self.assert_full(kvcommands.encode_kv_put(b"k", b"12"))
        self.assert_full(queuecommands.encode_redrive(b"q", b"other", 1))
        for piece in (
            move_on(2, b"q"),
            kvcommands.encode_kv_put(b"k", b"2"),
            queuecommands.encode_ack([(3, 3)]),
        ):
            self.assertEqual(self.execute(piece)[0][0], Status.OK)

    def test_large_replies_do_not_share_an_entry_wherever_their_command_is(self):
        self.execute(kvcommands.encode_kv_put(b"k", bytes(1_000_000)))
        first = self.leader.state.raft.log.last_index
        self.outcomes(
            *[
                self.send(commands.encode_size(b"q"), kvcommands.encode_kv_get(b"k"))
                for _ in range(12)
            ]
        )
        self.assertGreaterEqual(self.leader.state.raft.log.last_index - first, 3)

    def test_ticks_are_admitted_like_enqueues(self):
        self.execute(
            *SUBSCRIBE,
            *[
                schedules.encode_schedule(
                    schedules.Schedule(b"sales", b"%d" % number, b"every 1s", b"UTC")
                )
                for number in range(1_000)
            ],
        )
        self.base_bytes = 85 * MB
        self.look()
        self.leader.state.calendar.now_s = lambda: self.leader.clock_ms / 1_000
        for _ in range(4):
            self.look()
        self.assertIn(self.held(), range(5_000, 16_000))


class VotersTest(AdmissionCase):
    addresses = MemoryCase.addresses

    def test_it_must_fit_on_the_fullest_voter_even_before_that_reports_again(self):
        self.execute(*SUBSCRIBE)
        self.others[0].memory_bytes = 20 * MB
        self.look()
        self.nodes.kill(self.others[0].begin.address)
        self.assertEqual(
            self.outcomes(*[self.send(*stream(100)) for _ in range(3)]),
            ["done", "done", ErrorCode.FULL],
        )

    def test_a_new_leader_counts_the_entries_that_it_inherits(self):
        self.execute(*SUBSCRIBE)
        self.send(*stream(500))
        self.nodes.turn(self.leader)
        self.nodes.kill(self.leader.begin.address)
        self.assertEqual([self.held(node) for node in self.others], [0, 0])
        self.nodes.run_until(lambda: self.nodes.serving() is not None)
        self.leader = self.nodes.serving()
        self.assert_full(*stream(200))
        self.assertEqual(self.held(), 500 * 100)


class WaitingTest(AdmissionCase):
    """The nodes use less than is estimated, so each request fits once the others are applied."""

    def held(self, node=None):
        return 0

    def setUp(self):
        super().setUp()
        self.execute(*SUBSCRIBE)

    def test_it_waits_and_holds_up_only_its_session(self):
        lease = queuecommands.encode_lease(SUBSCRIBERS[0], 60_000, 10_000)
        clients = [
            self.send(*stream(400)),
            self.send(*stream(400)),
            self.send(lease),
            self.send(kvcommands.encode_kv_put(b"k", b"v"), session=b"o" * 16, first=1),
        ]
        self.nodes.answers = []
        self.assertEqual(self.outcomes(*clients), ["done"] * 4)
        order = [client for client, *_ in self.nodes.answers]
        self.assertEqual([client for client in order if client != clients[3]], clients[:3])
        self.assertLess(order.index(clients[3]), order.index(clients[1]))
        self.assertEqual(len(self.leader.state.machine.executor.leases.by_delivery), 800)

    def test_a_request_of_very_many_commands_is_estimated_in_several_turns(self):
        sizes = [commands.encode_size(b"q")] * 9_000
        clients = [self.send(*sizes), self.send(*stream(1)), self.send(*sizes, *stream(700))]
        self.assertEqual(self.leader.replica.gateway.pending, 0)
        self.assertEqual(self.outcomes(*clients), ["done", "done", ErrorCode.FULL])

    def test_it_gets_busy_if_nothing_is_applied_for_two_seconds(self):
        self.leader.disk_slow = True
        self.send(*stream(400))
        began_ms = self.leader.clock_ms
        self.assertEqual(
            self.outcomes(self.send(*stream(400)), self.send(*stream(1))),
            [ErrorCode.BUSY, ErrorCode.OUT_OF_ORDER],
        )
        self.assertIn(self.leader.clock_ms - began_ms, range(2_000, 2_100))

    def test_it_was_not_executed_if_the_leader_steps_down(self):
        clients = [self.send(*stream(400)) for _ in range(3)]
        self.leader.replica.leadership.reset()
        self.assertEqual(self.outcomes(*clients), [ErrorCode.NOT_LEADER] * 3)

    def test_it_is_dropped_when_its_token_is_revoked(self):
        first, second = self.send(*stream(400)), self.send(*stream(400))
        self.leader.replica.gateway.dismiss({second})
        self.assertEqual(self.outcomes(first), ["done"])
        self.look()
        self.assertEqual(AdmissionCase.held(self), 400 * 100)


class SessionTest(AdmissionCase):
    def test_above_the_limit_only_removals_add_to_a_crowd_of_sessions(self):
        size, purge = commands.encode_size(b"q"), queuecommands.encode_purge(b"q", 1)
        self.execute(size)
        for number in range(4_000):
            self.send(
                commands.encode_dequeue(b"%d" % number, 1, 60_000),
                session=b"%016d" % number,
                first=1,
            )
        self.nodes.run_until(self.nodes.settled)
        for percent, outcome in ((99, "done"), (100, ErrorCode.SESSION_LIMIT)):
            self.base_bytes = percent * MB
            self.look()
            self.assertEqual(
                self.outcomes(
                    self.send(size, session=b"a%015d" % percent, first=1),
                    self.send(purge, session=b"b%015d" % percent, first=1),
                ),
                [outcome, "done"],
            )
        self.execute(size)

    def test_above_the_limit_a_session_must_acknowledge_its_replies(self):
        size = commands.encode_size(b"q")
        self.outcomes(*[self.send(size) for _ in range(100)])
        self.base_bytes = 100 * MB
        self.look()
        self.assertEqual(self.outcomes(self.send(size)), [ErrorCode.SESSION_LIMIT])
        self.assertEqual(
            self.nodes.answer_to(
                self.leader, Kind.REQUEST, requests.encode_request(b"p" * 16, 101, 100, [size])
            )[0],
            Kind.REPLY,
        )
