"""An entry with much work is applied beside the loop, which goes on without looking into it."""

from collections.abc import Callable
from unittest import mock

from raftnet.config import Config
from raftnet.errors import ErrorCode
from raftnet.machine.machine import Machine
from raftnet.node.ports import Task
from raftnet.wire import commands, kvcommands, queuecommands, requests
from raftnet.wire.frames import Kind
from raftnet.wire.watches import WatchWhat, decode_watch_event, encode_watch
from tests.support.replicas import Node, Nodes, ReplicaCase

SESSION = b"s" * 16


class Later:
    """A background that does its work when the test says so."""

    def __init__(self) -> None:
        self.given: list[tuple[Callable[[], object], Task]] = []

    def run(self, work: Callable[[], object]) -> Task:
        """Note it."""
        task = Task()
        self.given.append((work, task))
        return task

    def do(self) -> None:
        """All that was given."""
        given, self.given = self.given, []
        for work, task in given:
            work()
            task.done = True


class TestBeside(ReplicaCase):
    """A cluster whose nodes apply nothing in the loop but single plain commands."""

    def setUp(self) -> None:
        config = Config()
        config.gateway.apply_work_max = 2_000
        self.nodes = Nodes(config=config)

    def begin(self, *addresses: str) -> Node:
        """These nodes; the one that serves."""
        self.nodes.founders(*addresses)
        self.nodes.run_until(self.nodes.settled)
        for node in self.nodes.alive():
            node.state.background = Later()
        serving = self.nodes.serving()
        assert serving is not None
        return serving

    def much(self, node: Node) -> None:
        """A request with much work, up to where the node applies it."""
        self.ask(node, commands.encode_execute([commands.encode_enqueue(b"q", [b"m"])] * 100))
        self.nodes.run_until(lambda: node.state.machine.is_lent)

    def ask(
        self,
        node: Node,
        command: bytes,
        client: str = "client",
        first: int = 1,
        session: bytes = requests.NO_SESSION,
    ) -> None:
        self.nodes.ask(
            node, Kind.REQUEST, requests.encode_request(session, first, 0, [command]), client
        )

    def do(self, node: Node) -> None:
        """What the node's background was given."""
        node.state.background.do()  # type: ignore[attr-defined]

    def test_what_clients_ask_waits_and_keeps_its_order(self) -> None:
        node = self.begin("a:1")
        self.much(node)
        for first in range(1, 4):
            self.ask(node, commands.encode_enqueue(b"q", [b"m"]), "other", first, SESSION)
        self.nodes.ask(
            node, Kind.READ, requests.encode_read(False, commands.encode_size(b"q")), "reader"
        )
        self.nodes.ask(
            node, Kind.READ, requests.encode_read(True, commands.encode_size(b"q")), "local"
        )
        self.nodes.ask(node, Kind.WATCH, encode_watch(False, WatchWhat.QUEUE, 0, b"q"), "watcher")
        self.nodes.ask(node, Kind.STATUS, b"", "status")
        index = node.state.machine.applied_index
        with (
            mock.patch.object(Machine, "read", side_effect=AssertionError),
            mock.patch.object(Machine, "last_sequence", side_effect=AssertionError),
        ):
            for _ in range(100):
                self.nodes.step()
                self.assertGreater(node.replica.next_deadline_ms(), node.state.now_ms, "no hurry")
        self.assertEqual(node.state.machine.applied_index, index)
        self.assertEqual([answer[0] for answer in self.nodes.answers], ["status"])
        self.do(node)
        self.nodes.run_until(lambda: len(self.nodes.answers) >= 8)
        replies = [
            requests.decode_reply(body)
            for client, _, kind, body in self.nodes.answers
            if client == "other"
        ]
        self.assertEqual([reply.first_message_id for reply in replies], [101, 102, 103])
        sizes = [
            commands.decode_size_result(requests.decode_read_reply(body)[2])[0]
            for _, _, kind, body in self.nodes.answers
            if kind == Kind.READ_REPLY
        ]
        self.assertTrue(all(size >= 100 for size in sizes), sizes)

    def test_a_snapshot_is_taken_between_two_such_entries(self) -> None:
        leader = self.begin("a:1", "b:1", "c:1")
        node = next(node for node in self.nodes.alive() if node is not leader)
        for _ in range(3):
            self.much(leader)
            self.do(leader)
            self.nodes.run_until(lambda: not leader.state.machine.is_lent)
        self.nodes.config.snapshot.log_bytes_min = 1
        for _ in range(100):
            self.nodes.step()
        self.assertEqual((node.state.machine.is_lent, node.replica.snapshots.index), (True, 0))
        self.do(node)
        self.nodes.run_until(lambda: node.replica.snapshots.index)
        self.assertLess(node.replica.snapshots.index, leader.state.machine.applied_index)

    def test_it_leads_and_follows_meanwhile(self) -> None:
        leader = self.begin("a:1", "b:1", "c:1")
        term = leader.state.raft.current_term
        self.much(leader)
        for _ in range(200):  # ten election timeouts
            self.nodes.step()
        for node in self.nodes.alive():
            self.assertTrue(node.state.machine.is_lent)
            self.assertEqual(node.state.raft.current_term, term)
            self.do(node)
        self.nodes.run_until(self.nodes.settled)

    def test_who_is_held_is_told_when_the_leader_is_none_any_more(self) -> None:
        leader = self.begin("a:1", "b:1", "c:1")
        self.much(leader)
        self.ask(leader, commands.encode_enqueue(b"q", [b"m"]), "other", 1, SESSION)
        others = [node.begin.address for node in self.nodes.alive() if node is not leader]
        self.nodes.cut = {(leader.begin.address, other) for other in others}
        self.nodes.run_until(lambda: not leader.state.leads)
        self.do(leader)
        self.nodes.run_until(lambda: any(answer[0] == "other" for answer in self.nodes.answers))
        answer = next(answer for answer in self.nodes.answers if answer[0] == "other")
        self.assert_error(answer[2:], ErrorCode.NOT_LEADER)

    def test_who_asked_for_little_meanwhile_goes_first(self) -> None:
        node = self.begin("a:1")
        self.much(node)
        enqueue = commands.encode_enqueue(b"q", [b"m"])
        for number in range(200):
            self.ask(node, enqueue, "flood", session=b"%016d" % number)
        self.ask(node, enqueue, "modest", session=SESSION)

        def all_are_answered() -> bool:
            self.do(node)
            return len(self.nodes.answers) >= 202

        self.nodes.run_until(all_are_answered)
        ids: dict[object, list[int]] = {"flood": [], "modest": []}
        for client, _, _, body in self.nodes.answers:
            if client in ids:
                ids[client].append(requests.decode_reply(body).first_message_id or 0)
        self.assertEqual(ids["flood"], sorted(ids["flood"]))
        self.assertLess(ids["modest"][0], 101 + 20)

    def test_only_so_much_is_held(self) -> None:
        node = self.begin("a:1")
        self.nodes.config.gateway.waiting_bytes_max = 100
        self.much(node)
        for first in range(1, 4):
            self.ask(node, commands.encode_enqueue(b"q", [b"m" * 100]), "other", first, SESSION)
        self.nodes.step()
        self.assertEqual(len(self.nodes.answers), 2)
        for answer in self.nodes.answers:
            self.assert_error(answer[2:], ErrorCode.BUSY)

    def test_watches_are_told_each_change_once(self) -> None:
        node = self.begin("a:1")
        self.nodes.answer_to(node, Kind.WATCH, encode_watch(False, WatchWhat.PREFIX, 0, b""), "w")
        self.nodes.answers = []
        puts = [kvcommands.encode_kv_put(b"%d" % number, b"v") for number in range(100)]
        self.ask(node, commands.encode_execute(puts))
        self.nodes.run_until(lambda: node.state.machine.is_lent)
        self.do(node)
        self.ask(node, kvcommands.encode_kv_put(b"last", b"v"))
        self.nodes.run_until(lambda: len(self.nodes.answers) >= 4)
        told = [
            change.name
            for client, _, kind, body in self.nodes.answers
            if client == "w"
            for change in decode_watch_event(body)[1] or ()
        ]
        self.assertEqual(told, [*(b"%d" % number for number in range(100)), b"last"])

    def test_a_watch_that_ends_meanwhile(self) -> None:
        node = self.begin("a:1")
        self.nodes.answer_to(node, Kind.WATCH, encode_watch(False, WatchWhat.QUEUE, 0, b"q"), "w")
        self.much(node)
        node.replica.client_gone("w")
        self.do(node)
        self.nodes.run_until(self.nodes.settled)
        self.assertIsNone(node.state.machine.executor.queue_watch)

    def test_what_ends_the_work_ends_the_node(self) -> None:
        node = self.begin("a:1")
        self.much(node)
        _, task = node.state.background.given[0]  # type: ignore[attr-defined]
        task.error, task.done = AssertionError("a bug"), True
        with self.assertRaisesRegex(AssertionError, "a bug"):
            self.nodes.step()

    def test_a_machine_that_is_replaced_is_given_back_behind_its_work(self) -> None:
        node = self.begin("a:1")
        self.much(node)
        machine, snapshots = node.state.machine, node.replica.snapshots
        meta = mock.Mock()
        config = self.nodes.config
        snapshots.receiver._built = meta, Machine(config.machine, config.wire), []
        node.replica.gateway.close("")
        node.replica.applier.reset(snapshots.installed(meta))
        self.assertFalse(snapshots.is_busy)
        self.assertEqual(len(node.state.background.given), 2)  # type: ignore[attr-defined]
        self.do(node)
        self.assertFalse(machine.executor.queues.by_name)
        self.assertFalse(node.state.machine.is_lent)

    def test_leases_of_many_messages_too(self) -> None:
        node = self.begin("a:1")
        self.assert_enqueued(self.nodes.enqueue(node, *[b"m"] * 100))
        self.ask(node, queuecommands.encode_lease(b"q", 1_000, 100))
        self.nodes.run_until(lambda: node.state.machine.is_lent)
        self.do(node)
        self.nodes.run_until(self.nodes.settled)
