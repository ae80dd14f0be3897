"""A restart does not set timers back, on nodes without sockets."""

from unittest import mock

from raftnet.node import timekeeper
from raftnet.wire import commands, kvcommands, queuecommands, requests
from raftnet.wire.frames import Kind
from raftnet.wire.queuecommands import Expired, Setting
from tests.support.replicas import STEP_MS, Nodes, ReplicaCase

MINUTE_MS = 60_000
HOUR_MS = 60 * MINUTE_MS
IDLE_STEP_MS = 400  # below the election timeout
SESSION = b"s" * 16

ENQUEUE = commands.encode_enqueue(b"q", [b"x", b"y"])
KEY_WITH_TTL = kvcommands.encode_kv_put(b"k", b"v", HOUR_MS)


def with_rate(per_day):
    configure = queuecommands.encode_configure(b"q", {Setting.RATE_PER_DAY: per_day})
    return [configure, ENQUEUE, commands.encode_dequeue(b"q")]


TIMERS = {
    "delay": [queuecommands.encode_enqueue_with(b"q", [b"x"], delay_ms=HOUR_MS)],
    "message TTL": [queuecommands.encode_enqueue_with(b"q", [b"x"], ttl_ms=HOUR_MS)],
    "key TTL": [KEY_WITH_TTL],
    "lease": [ENQUEUE, queuecommands.encode_lease(b"q", HOUR_MS)],
    "wait": [commands.encode_dequeue(b"q", wait_ms=HOUR_MS)],
    "rate": with_rate(1),
    "deduplication": [
        queuecommands.encode_configure(b"q", {Setting.DEDUP_WINDOW_MS: HOUR_MS}),
        queuecommands.encode_enqueue_with(b"q", [b"x"], dedup_ids=[b"id"]),
    ],
}
NO_TIMERS = {
    "session": [ENQUEUE, kvcommands.encode_kv_put(b"k", b"v")],
    "rate that allows a delivery": with_rate(100 * 86_400),
    "deleted key": [KEY_WITH_TTL, kvcommands.encode_kv_delete(b"k")],
}


class TimekeeperCase(ReplicaCase):
    def begin(self, pieces, addresses=("a:1",)):
        """Start a cluster, and execute these commands in a session."""
        self.nodes = Nodes()
        self.nodes.founders(*addresses)
        self.nodes.run_until(self.nodes.settled)
        self.nodes.ask(self.leader, Kind.REQUEST, requests.encode_request(SESSION, 1, 0, pieces))
        self.nodes.step()
        self.nodes.run_until(self.nodes.settled)

    @property
    def leader(self):
        return self.nodes.serving()

    @property
    def followers(self):
        return [node for node in self.nodes.alive() if node is not self.leader]

    @property
    def now_ms(self):
        return self.leader.state.replicated_ms

    def idle(self, duration_ms):
        """Let the time pass, and return the number of new log entries."""
        log = self.leader.state.raft.log
        before = log.last_index
        for _ in range(duration_ms // IDLE_STEP_MS):
            self.nodes.step(IDLE_STEP_MS)
        return log.last_index - before

    def stop(self, nodes):
        """Ask these nodes to stop at once. Each ends as soon as it may."""
        while nodes:
            for node in nodes:
                if node.replica.timekeeper.may_stop():
                    self.nodes.kill(node.begin.address)
            nodes = [node for node in nodes if node in self.nodes.alive()]
            self.nodes.step()

    def restart(self, nodes):
        """Restart these nodes, and return the cluster time at which the new leader began."""
        for node in nodes:
            self.nodes.revive(node.begin.address)
        self.nodes.run_until(self.nodes.settled)
        return self.now_ms - self.leader.clock_ms


class TimersTest(TimekeeperCase):
    def test_a_stop_loses_no_time(self):
        for name, pieces in TIMERS.items():
            with self.subTest(name):
                self.begin(pieces)
                self.idle(10_000)
                stopped_ms = self.now_ms
                self.stop(self.nodes.alive())
                resumed_ms = self.restart(self.nodes.nodes.values())
                self.assertIn(resumed_ms - stopped_ms, range(STEP_MS + 1))

    def test_a_crash_loses_less_than_a_minute(self):
        for name, pieces in TIMERS.items():
            with self.subTest(name):
                self.begin(pieces)
                self.assertEqual(self.idle(2 * MINUTE_MS), 2)
                crashed_ms = self.now_ms
                resumed_ms = self.restart(self.nodes.alive())
                self.assertIn(crashed_ms - resumed_ms, range(MINUTE_MS))

    def test_a_ttl_that_the_throttle_holds_back_is_a_timer(self):
        settings = {Setting.DEAD_LETTER: b"d", Setting.EXPIRED: Expired.DEAD_LETTER}
        self.begin([queuecommands.encode_configure(b"q", settings), *TIMERS["message TTL"]])
        executor = self.leader.state.machine.executor
        with mock.patch.object(executor.deliveries.expiries, "_is_stopped", return_value=True):
            self.assertIsNone(executor.deliveries.earliest_ms())
            self.assertEqual(self.idle(MINUTE_MS), 1)

    def test_a_key_expires_on_time_across_restarts(self):
        self.begin([kvcommands.encode_kv_put(b"k", b"v", 30_000)])
        (node,) = self.nodes.alive()
        running_ms = -node.clock_ms
        for _ in range(2):
            self.idle(12_000)
            self.stop([node])
            running_ms += node.clock_ms
            self.restart([node])
        self.nodes.run_until(lambda: b"k" not in node.state.machine.executor.kv.by_key)
        self.assertAlmostEqual(running_ms + node.clock_ms, 30_050, delta=100)

    def test_without_a_timer_nothing_is_written_and_a_stop_does_not_wait(self):
        for name, pieces in NO_TIMERS.items():
            with self.subTest(name):
                self.begin(pieces)
                with mock.patch.object(timekeeper, "has_timer", wraps=timekeeper.has_timer) as scan:
                    self.assertEqual(self.idle(2 * MINUTE_MS), 0)
                    self.assertTrue(self.leader.replica.timekeeper.may_stop())
                self.assertEqual(scan.call_count, 1)

    def test_the_writes_end_with_the_last_timer(self):
        self.begin(with_rate(24 * 60))
        self.assertEqual([self.idle(2 * MINUTE_MS) for _ in range(2)], [2, 0])


class ThreeNodesTest(TimekeeperCase):
    def setUp(self):
        self.begin([KEY_WITH_TTL], ("a:1", "b:1", "c:1"))
        self.idle(20_000)

    def test_all_stop_at_once_and_only_the_followers_return(self):
        followers, stopped_ms = self.followers, self.now_ms
        self.stop([*followers, self.leader])
        self.assertIn(self.restart(followers) - stopped_ms, range(STEP_MS + 1))

    def test_a_restarted_follower_takes_over_with_the_right_time(self):
        old_leader, (successor, _) = self.leader, self.followers
        self.nodes.kill(successor.begin.address)
        self.restart([successor])
        self.idle(2_000)
        old_leader.state.raft.transfer(successor.state.node_id)
        self.nodes.run_until(lambda: self.leader is successor)
        self.assertIn(old_leader.state.replicated_ms - self.now_ms, range(3 * STEP_MS))

    def test_a_follower_that_stops_alone_gives_up_waiting(self):
        follower = self.followers[0]
        asked_ms = follower.clock_ms
        self.stop([follower])
        self.assertLessEqual(follower.clock_ms - asked_ms, timekeeper.STOP_WAIT_MS + STEP_MS)

    def test_a_leader_with_a_full_disk_stops_without_a_write(self):
        self.leader.replica.set_disk_full(True)
        self.assertTrue(self.leader.replica.timekeeper.may_stop())
