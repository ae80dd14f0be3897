"""The leader's lines of waiters for locks, on replicas with a virtual clock."""

import dataclasses

from raftnet.config import Config, GatewayConfig
from raftnet.errors import ErrorCode
from raftnet.node.serving.locklines import HANDOVER_MS
from raftnet.wire import kvcommands, locklines, requests, watches
from raftnet.wire.frames import Kind
from tests.node.serving.test_watching import WatchingCase

TURN_MS = GatewayConfig().lock_turn_ms


class LockLinesTest(WatchingCase):
    def line_up(self, *clients, key=b"lock", waited_ms=0, node=None):
        for client in clients:
            body = locklines.encode_line_up(key, waited_ms)
            self.send(node or self.leader, Kind.LINE_UP, body, client=client)
            self.nodes.step()

    def take(self, key=b"lock", ttl_ms=600_000):
        self.run_command(kvcommands.encode_kv_put(key, b"owner", ttl_ms))

    def release(self, key=b"lock"):
        self.run_command(kvcommands.encode_kv_delete(key))

    def called(self):
        """Return the clients that were called so far, in order."""
        self.frames()
        go = (Kind.TURN, locklines.GO)
        return [client for client, _, kind, body in self.heard if (kind, body) == go]

    def error_of(self, client):
        kind, body = self.frames(client=client)[-1]
        self.assertEqual(kind, Kind.ERROR)
        return requests.decode_error(body)[0]

    def assert_nothing_remains(self, node=None):
        lines = (node or self.leader).replica.lock_lines
        self.assertEqual((lines.count, lines.by_key, lines.next_deadline_ms()), (0, {}, None))

    def test_a_free_lock_calls_at_once(self):
        self.line_up("a")
        self.assertEqual(self.frames(client="a"), [(Kind.TURN, locklines.GO)])
        self.take()
        self.assert_nothing_remains()

    def test_each_release_calls_one_waiter_in_order_of_arrival(self):
        self.take()
        self.line_up("a", "b", "c")
        self.assertEqual(self.frames(client="b"), [(Kind.TURN, locklines.WAIT)])
        for turn in range(3):
            self.take()  # a renewal calls nobody
            self.assertEqual(self.called(), ["a", "b", "c"][:turn])
            self.release()
            self.assertEqual(self.called(), ["a", "b", "c"][: turn + 1])
        self.take()
        self.assert_nothing_remains()

    def send_command(self, command):
        body = requests.encode_request(requests.NO_SESSION, 1, 0, [command])
        self.send(self.leader, Kind.REQUEST, body, client="writer")
        self.nodes.step(1)

    def begin_handover(self, owner=b"owner"):
        """Send a release, and return the index of the last entry before it."""
        self.take()
        self.line_up("a", "b")
        index = self.leader.state.raft.log.last_index
        ours = kvcommands.Condition(kvcommands.ConditionKind.EQUALS, owner)
        self.send_command(kvcommands.encode_kv_delete(b"lock", ours))
        return index

    def test_a_release_and_the_next_acquisition_share_an_entry(self):
        index = self.begin_handover()
        self.assertEqual(self.called(), ["a"])
        absent = kvcommands.Condition(kvcommands.ConditionKind.ABSENT, b"")
        self.send_command(kvcommands.encode_kv_put(b"lock", b"a", 600_000, absent))
        self.nodes.run_until(self.nodes.settled)
        self.assertEqual(self.leader.state.machine.applied_index, index + 1)
        self.assertEqual(self.leader.state.machine.executor.kv.by_key[b"lock"].value, b"a")
        self.assertEqual(self.called(), ["a"])

    def test_a_silent_waiter_delays_a_release_only_briefly(self):
        index = self.begin_handover()
        state = self.leader.state
        self.assertEqual(state.raft.log.last_index, index)
        self.assertLessEqual(state.due_ms, state.now_ms + HANDOVER_MS)
        self.nodes.step(HANDOVER_MS)
        self.assertEqual(state.raft.log.last_index, index + 1)

    def test_the_release_of_a_former_owner_calls_nobody(self):
        self.begin_handover(owner=b"former")
        self.nodes.run_until(self.nodes.settled)
        self.assertEqual(self.called(), [])

    def test_a_watcher_sees_the_lock_free_before_a_waiter_is_called(self):
        self.watch(self.leader, watches.WatchWhat.KEY, b"lock")
        index = self.begin_handover()
        self.assertEqual(self.leader.state.raft.log.last_index, index + 1)
        self.nodes.run_until(self.called)
        self.assertEqual(self.changes()[-1][0], watches.EventType.DELETED)

    def test_a_newcomer_does_not_overtake_the_called_waiter(self):
        self.line_up("a", "b")
        self.assertEqual(self.called(), ["a"])

    def test_locks_have_separate_lines(self):
        self.take()
        self.line_up("a")
        self.line_up("b", key=b"other")
        self.assertEqual(self.called(), ["b"])

    def test_the_time_waited_elsewhere_counts(self):
        self.take()
        self.line_up("a")
        self.line_up("b", waited_ms=5000)
        self.release()
        self.assertEqual(self.called(), ["b"])

    def test_a_silent_waiter_is_passed_over(self):
        began_ms = self.leader.state.now_ms
        self.line_up("a", "b")
        self.nodes.run_until(lambda: len(self.called()) == 2)
        self.assertAlmostEqual(self.leader.state.now_ms - began_ms, TURN_MS, delta=30)
        self.nodes.run_until(lambda: not self.leader.replica.lock_lines.count, 2 * TURN_MS)
        self.assert_nothing_remains()

    def test_the_end_of_a_call_is_a_deadline_of_the_node(self):
        self.begin(Config(gateway=dataclasses.replace(GatewayConfig(), lock_turn_ms=1)))
        self.send(self.leader, Kind.LINE_UP, locklines.encode_line_up(b"lock", 0))
        self.assertLessEqual(self.leader.replica.next_deadline_ms(), self.leader.state.now_ms + 1)

    def test_a_waiter_that_leaves_or_disconnects_delays_nobody(self):
        self.line_up("a", "b", "c", "d", "e")
        for gone, unwatching in ("cd", "ab"):  # first two that wait, then two that are called
            self.leader.replica.client_gone(gone)
            self.nodes.step()
            self.send(self.leader, Kind.UNWATCH, watches.encode_unwatch(1), 2, unwatching)
            self.nodes.step()
        self.assertEqual(self.called(), ["a", "b", "e"])
        self.leader.replica.client_gone("e")
        self.assert_nothing_remains()

    def test_an_expiry_calls_the_next_waiter(self):
        began_ms = self.leader.state.now_ms
        self.take(ttl_ms=1000)
        self.line_up("a", "b")
        self.nodes.run_until(self.called)
        self.assertAlmostEqual(self.leader.state.now_ms - began_ms, 1050, delta=50)
        self.assertEqual(self.called(), ["a"])

    def test_a_key_without_a_time_to_live_dismisses_all(self):
        self.take()
        self.line_up("a", "b")
        self.take(ttl_ms=0)
        self.assertCountEqual(self.called(), ["a", "b"])
        self.assert_nothing_remains()

    def test_only_the_leader_has_lines(self):
        self.line_up("a", node=self.followers[0])
        self.assertEqual(self.error_of("a"), ErrorCode.NOT_LEADER)
        self.take()
        self.line_up("b")
        former_leader = self.leader
        self.new_leader()
        self.assertEqual(self.error_of("b"), ErrorCode.NOT_LEADER)
        self.assert_nothing_remains(former_leader)

    def test_refusals(self):
        self.begin(Config(gateway=dataclasses.replace(GatewayConfig(), lock_waiters_max=2)))
        self.take()
        self.line_up("a", "a", "b", "c")
        self.assertEqual(self.error_of("a"), ErrorCode.BAD_REQUEST)
        self.assertEqual(self.error_of("c"), ErrorCode.BUSY)
        self.send(self.leader, Kind.LINE_UP, b"short", client="d")
        self.nodes.step()
        self.assertEqual(self.error_of("d"), ErrorCode.BAD_REQUEST)
        self.assertEqual(self.leader.replica.lock_lines.count, 2)
