"""The reserve that lets workers make small writes while memory is full."""

from raftnet.errors import ErrorCode
from raftnet.wire import commands, jobs, queuecommands, topics, transactions
from raftnet.wire.commands import Status, encode_enqueue
from raftnet.wire.frames import Kind
from raftnet.wire.kvcommands import encode_kv_delete, encode_kv_put
from tests.node.capacity.test_memory import LARGE, MemoryCase

LOCK = encode_kv_put(b"lock", b"owner", 10_000)
UNLOCK = encode_kv_delete(b"lock")
RESULT = encode_enqueue(b"results", [b"ok"])
JOB = encode_enqueue(b"jobs", [b"x"])


class ReserveTest(MemoryCase):
    """The limit is 1 MB, and a backlog of small messages takes a fifth of it."""

    limit = 1_000_000

    def setUp(self):
        super().setUp()
        self.execute(encode_enqueue(b"jobs", [b"x"] * 2_000))

    def assert_done(self, *pieces):
        results = self.execute(*pieces) or []  # the short reply to an enqueue has none
        self.assertEqual([status for status, _ in results if status != Status.OK], [])

    def assert_only_workers_write(self):
        self.assert_full(JOB)
        for piece in (LOCK, UNLOCK, RESULT):
            self.assert_done(piece)

    def flood(self, piece_of):
        """Return how many writes are accepted before the first FULL, with no measurement."""
        self.leader.replica._look_ms += 3_600_000
        for count in range(500):
            answer = self.request(piece_of(b"%d" % count))
            if answer[0] != Kind.REPLY:
                self.assert_error(answer, ErrorCode.FULL)
                return count
        self.fail("the reserve has no end")

    def elect(self):
        self.nodes.kill(self.leader.begin.address)
        self.nodes.run_until(lambda: self.nodes.serving() is not None)
        self.leader = self.nodes.serving()

    def test_small_writes_are_accepted_alone_and_together(self):
        self.use(90)
        key = encode_kv_put(b"result", b"ok")
        self.assert_done(LOCK)
        self.assert_done(RESULT)
        self.assert_done(queuecommands.encode_enqueue_with(b"results", [b"ok"], 1))
        self.assert_done(commands.encode_execute([RESULT, RESULT]))
        self.assert_done(transactions.encode_transact([], [key, RESULT]))
        self.assert_done(*[encode_kv_put(b"%d" % number, bytes(100)) for number in range(20)])

    def test_a_topic_or_a_group_is_no_way_into_the_backlog(self):
        self.execute(
            topics.encode_subscribe(b"jobs", b"events"),
            topics.encode_subscribe(b"audit", b"events"),
            topics.encode_subscribe(b"audit", b"small"),
        )
        self.use(90)
        for name, check in (
            (b"events", self.assert_full),
            (b"jobs", self.assert_full),
            (b"small", self.assert_done),
            (b"audit", self.assert_done),
        ):
            check(encode_enqueue(name, [b"x"]))
            check(jobs.encode_send(jobs.Send(name, [b"x"], group=b"g")))

    def test_delayed_messages_count_more_than_plain_ones(self):
        self.use(90)
        self.assert_full(queuecommands.encode_enqueue_with(b"later", [b""] * 150, delay_ms=9_000))
        self.assert_done(queuecommands.encode_enqueue_with(b"later", [b""] * 150, priority=1))

    def test_large_writes_are_refused(self):
        self.use(90)
        for piece in (encode_kv_put(b"key", LARGE), encode_enqueue(b"results", [LARGE])):
            self.assert_full(piece)
            self.assert_full(LOCK, piece)
            self.assert_full(commands.encode_execute([RESULT, piece]))

    def test_the_backlogs_producer_uses_none_of_it(self):
        self.use(90)
        for _ in range(50):
            self.assert_full(JOB)
            self.assert_full(queuecommands.encode_enqueue_with(b"jobs", [b"x"], 1))
            self.assert_full(commands.encode_execute([JOB, RESULT]))
        self.assert_only_workers_write()

    def test_leased_and_delayed_messages_are_backlog_too(self):
        self.execute(queuecommands.encode_enqueue_with(b"later", [bytes(60_000)], 0, 60_000))
        self.execute(*[queuecommands.encode_lease(b"jobs", 60_000, 1_000)] * 2)
        self.use(90)
        self.assert_full(JOB)
        self.assert_full(encode_enqueue(b"later", [b"x"]))

    def test_a_flood_ends_before_the_next_measurement(self):
        self.use(90)
        count = self.flood(lambda name: encode_kv_put(name, bytes(600)))
        self.assertIn(count, range(25, 35))  # 50 kB, at about 1.6 kB each

    def test_enqueues_to_many_queues_leave_room_for_locks(self):
        self.use(90)
        self.assertGreater(self.flood(lambda name: encode_enqueue(name, [b"x"])), 0)
        self.assert_done(*[encode_kv_put(b"%d" % number, b"owner") for number in range(20)])

    def test_it_ends_five_percent_later_and_refills(self):
        self.use(90)
        self.use(95)
        self.assert_full(LOCK)
        self.use(93)
        self.assert_only_workers_write()

    def test_it_starts_after_an_overshoot_and_ends_below_the_limit(self):
        self.use(96)
        self.assert_only_workers_write()
        self.use(98)
        self.assert_full(LOCK)

    def test_released_locks_do_not_use_it_up(self):
        self.use(90)
        for _ in range(10):  # four times the reserve in all
            self.assert_done(*[LOCK] * 45, UNLOCK)
            self.look()

    def test_the_fullest_voter_decides(self):
        self.use(90, self.others[0])
        self.assert_only_workers_write()
        self.use(95, self.others[0])
        self.assert_full(LOCK)

    def test_a_new_leader_has_it_after_an_overshoot(self):
        self.use(90, *self.others)
        self.use(96)
        self.elect()
        self.assert_only_workers_write()

    def test_a_new_leader_asks_the_followers_at_once(self):
        for node, other in (self.others, self.others[::-1]):  # only the loser will be full
            node.replica.memory._measure = lambda _, other=other: (
                900_000 if other.state.serving_term else 0
            )
        self.elect()
        self.assert_only_workers_write()

    def test_the_caches_of_full_nodes_do_not_grow_into_it(self):
        def cached():
            return [
                (node.state.raft.log.memory_bytes, node.replica.watches._ring.held_bytes)
                for node in self.founded
            ]

        for _ in range(20):
            self.assert_done(*[LOCK, UNLOCK] * 5)
        self.use(89)
        self.assertGreater(min(map(min, cached())), 5_000)
        self.use(90)
        self.assertLessEqual(max(map(max, cached())), 5_000)
