"""The leader turns the throttle on and off, and gives fewer credits as memory runs out."""

from raftnet.wire import commands, queuecommands, queueresults, requests
from raftnet.wire.commands import Status
from raftnet.wire.frames import Kind
from tests.node.capacity.test_memory import MemoryCase


class AllowanceTest(MemoryCase):
    limit = 135_000_000  # so a queue gets at least 16 credits

    def setUp(self):
        super().setUp()
        self.execute(commands.encode_enqueue(b"q", [b"x"] * 30_000))

    @property
    def is_on(self):
        (is_on,) = {node.state.machine.executor.throttle.is_on for node in self.nodes.alive()}
        return is_on

    def lease(self):
        ((status, payload),) = self.execute(queuecommands.encode_lease(b"q", 3_600_000, 10_000))
        return queueresults.decode_lease_result(payload) if status == Status.OK else []

    def leased_within(self, seconds):
        """Return how many messages a consumer gets that acknowledges none."""
        until_ms, count = self.leader.clock_ms + 1_000 * seconds, 0
        while self.leader.clock_ms < until_ms:
            count += len(self.lease())
            for _ in range(3):
                self.nodes.step(40)
        return count

    def test_it_is_on_while_memory_is_full_and_an_idle_cluster_writes_nothing(self):
        for percent, is_on in ((89, False), (90, True), (81, True), (79, False)):
            self.use(percent)
            self.look()
            last_index = self.leader.state.raft.log.last_index
            self.look()
            self.look()
            self.assertEqual(
                (self.is_on, self.leader.state.raft.log.last_index), (is_on, last_index), percent
            )

    def test_it_starts_ahead_of_a_lease_that_could_fill_the_memory(self):
        self.use(80)
        self.assertEqual((len(self.lease()), self.is_on), (10_000, False))
        self.use(88)
        self.assertEqual(len(self.lease()), 2_025)  # an eighth of the 12 % that are left
        self.look()
        self.look()
        self.assertFalse(self.is_on)

    def test_above_the_limit_the_credits_come_ever_more_rarely(self):
        self.use(100)
        self.assertIn(self.leased_within(10), range(9 * 16, 11 * 16 + 1))
        self.use(103)
        self.assertIn(self.leased_within(16), (16, 32, 48))
        self.use(115)
        self.assertEqual(self.leased_within(20), 0)
        self.use(99)
        self.assertGreater(self.leased_within(1), 100)

    def test_a_cluster_that_starts_far_above_its_limit_drains(self):
        self.use(300)
        self.nodes.kill(self.leader.begin.address)
        self.nodes.run_until(lambda: self.nodes.serving() is not None)
        self.leader = self.nodes.serving()
        self.assertGreaterEqual(self.leased_within(3), 3 * 16)

    def test_a_leader_that_cannot_measure_turns_it_off(self):
        self.use(95)
        for node in self.others:
            node.replica.memory.__init__(
                node.state, node.replica.watches, node.replica.snapshots, None
            )
        self.nodes.kill(self.leader.begin.address)
        self.nodes.run_until(lambda: self.nodes.settled() and not self.is_on)


class OneNodeTest(MemoryCase):
    limit = 36_000_000
    addresses = MemoryCase.addresses[:1]

    def test_an_unused_node_writes_nothing_however_full_it_is(self):
        last_index = self.leader.state.raft.log.last_index
        self.use(100)
        self.look()
        self.assertEqual(self.leader.state.raft.log.last_index, last_index)

    def test_stored_replies_get_a_quarter_of_a_small_limit(self):
        for number in range(8):
            self.execute(commands.encode_enqueue(b"images", [bytes(500_000)] * 3))
            _, reply = self.nodes.answer_to(
                self.leader,
                Kind.REQUEST,
                requests.encode_request(
                    b"%016d" % number, 1, 0, [commands.encode_dequeue(b"images", 3)]
                ),
            )
        self.assertEqual(
            requests.decode_reply(reply).results, [(Status.LIMIT, b"kept_reply_bytes_max")]
        )
        self.assertIn(self.leader.state.machine.sessions.kept_bytes, range(7_000_000, 9_000_000))
