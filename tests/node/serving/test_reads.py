"""Questions whose asker is gone cost nothing more; very many, or large ones, hold nobody up."""

import itertools
import unittest
from unittest import mock

from raftnet.wire import commands, listings, requests
from raftnet.wire.frames import Kind
from tests.machine.test_cost import count_bytecodes
from tests.node.test_applying_beside import Later
from tests.support.replicas import Nodes


class ForgottenTest(unittest.TestCase):
    """One node, two clients."""

    def test_who_is_gone_is_answered_no_more(self):
        nodes = Nodes()
        node = nodes.add("a:1")
        nodes.run_until(lambda: nodes.serving() is node)
        size = commands.encode_size(b"q")
        for local in (False, True):
            with self.subTest(local=local):
                nodes.answers = []
                for client in ("gone", "there", "gone"):
                    nodes.ask(node, Kind.READ, requests.encode_read(local, size), client)
                    nodes.ask(node, Kind.LOG, requests.encode_log(local, 1, 9), client)
                node.replica.reads.forget("gone")
                nodes.run_until(lambda: len(nodes.answers) >= 2)
                for _ in range(10):
                    nodes.step()
                self.assertEqual([answer[0] for answer in nodes.answers], ["there"] * 2)

    def test_others_pay_nothing_for_who_leaves(self):
        nodes = Nodes()
        node = nodes.add("a:1")
        nodes.run_until(lambda: nodes.serving() is node)
        size = requests.encode_read(True, commands.encode_size(b"q"))
        for _ in range(5_000):
            nodes.ask(node, Kind.READ, size, "there")
        took = count_bytecodes(lambda: [node.replica.reads.forget(str(each)) for each in range(50)])
        self.assertLess(took, 5_000)
        nodes.run_until(lambda: len(nodes.answers) == 5_000)


class BoundedTest(unittest.TestCase):
    """One node, which is asked for much."""

    def setUp(self):
        self.nodes = Nodes()
        self.node = self.nodes.add("a:1")
        self.nodes.run_until(lambda: self.nodes.serving() is self.node)
        self.nodes.enqueue(self.node, *[b"m"] * 1_000)
        self.nodes.answers = []
        self.reads = self.node.replica.reads

    def ask(self, command: bytes, client: str = "c") -> None:
        self.nodes.ask(self.node, Kind.READ, requests.encode_read(True, command), client)

    def test_a_page_has_the_current_time_and_writes_nothing(self):
        state, gateway = self.node.state, self.nodes.config.gateway
        last = state.machine.time_ms, state.raft.log.last_index
        self.nodes.run_until(lambda: state.replicated_ms > last[0] + 500)
        command = listings.encode_list_messages(listings.Query(b"q"))
        for gateway.apply_work_max in (1 << 20, 0):  # in the loop, and in the background
            before_ms = state.replicated_ms
            _, body = self.nodes.answer_to(self.node, Kind.READ, requests.encode_read(0, command))
            page = listings.decode_page(requests.decode_read_reply(body)[2])
            self.assertTrue(before_ms <= page.now_ms <= state.replicated_ms)
            self.assertEqual(len(page.messages), 10)
        self.assertEqual((state.machine.time_ms, state.raft.log.last_index), last)

    def test_a_turn_answers_for_so_long(self):
        each_s = self.nodes.config.gateway.reads_slice_ms / 1000 / 3.5
        count = itertools.count()
        self.reads._clock = lambda: next(count) * each_s  # asked once a read
        for _ in range(10):
            self.ask(commands.encode_size(b"q"))
        answered = []
        while len(self.nodes.answers) < 10:
            before = len(self.nodes.answers)
            self.nodes.turn(self.node)
            answered.append(len(self.nodes.answers) - before)
            if len(self.nodes.answers) < 10:
                self.assertEqual(self.node.replica.next_deadline_ms(), self.node.state.now_ms)
        self.assertEqual(answered, [4, 4, 2])

    def test_one_that_takes_long_is_read_beside_the_loop(self):
        self.nodes.config.gateway.apply_work_max = 10_000
        background = self.node.state.background = Later()
        for client, command in (
            ("first", commands.encode_size(b"q")),
            ("long", commands.encode_peek(b"q", 1_000)),
            ("last", commands.encode_size(b"q")),
        ):
            self.ask(command, client)
        for _ in range(5):
            self.nodes.step()
            self.assertGreater(self.node.replica.next_deadline_ms(), self.node.state.now_ms)
        self.assertEqual([answer[0] for answer in self.nodes.answers], ["first"])
        self.assertTrue(self.node.state.machine.is_lent)
        self.nodes.ask(
            self.node,
            Kind.REQUEST,
            requests.encode_request(
                requests.NO_SESSION, 1, 0, [commands.encode_enqueue(b"q", [b"m"])]
            ),
            "writer",
        )
        self.nodes.step()
        background.do()
        self.nodes.run_until(lambda: len(self.nodes.answers) == 4)
        self.assertEqual(
            [answer[0] for answer in self.nodes.answers], ["first", "long", "last", "writer"]
        )
        ((status, payload),) = [
            requests.decode_read_reply(body)[1:]
            for client, _, _, body in self.nodes.answers
            if client == "long"
        ]
        self.assertEqual((status, len(commands.decode_messages(payload))), (0, 1_000))

    def test_reads_wait_for_a_long_one_on_a_machine_that_a_snapshot_replaced(self):
        self.nodes.config.gateway.apply_work_max = 10_000
        state = self.node.state
        background = state.background = Later()
        self.ask(commands.encode_peek(b"q", 1_000), "first")
        self.nodes.run_until(lambda: state.machine.is_lent)
        state.machine.is_lent = False  # as in a newly installed machine
        self.ask(commands.encode_peek(b"q", 1_000), "second")
        for _ in range(5):
            self.nodes.step()
            self.assertGreater(self.node.replica.next_deadline_ms(), state.now_ms)
        for count in (1, 2):
            background.do()
            self.nodes.step()
            self.assertEqual(
                [answer[0] for answer in self.nodes.answers], ["first", "second"][:count]
            )

    def test_a_series_of_long_ones_does_not_starve_writes_and_deadlines(self):
        self.nodes.config.gateway.apply_work_max = 10_000
        state = self.node.state
        background = state.background = Later()
        for _ in range(100):
            self.ask(commands.encode_peek(b"q", 1_000), "reader")
        self.nodes.run_until(lambda: state.machine.is_lent)
        for client, command in (
            ("writer", commands.encode_enqueue(b"other", [b"m"])),
            ("waiter", commands.encode_dequeue(b"empty", 1, 20)),
        ):
            self.nodes.ask(
                self.node,
                Kind.REQUEST,
                requests.encode_request(client.encode().ljust(16), 1, 0, [command]),
                client,
            )
        for _ in range(30):
            background.do()
            self.node.clock_ms += 10
            self.node.replica.elapse(self.node.clock_ms)  # as the server does: no extra tick
            self.nodes.turn(self.node)
        clients = [answer[0] for answer in self.nodes.answers]
        self.assertEqual([each for each in clients if each != "reader"], ["writer", "waiter"])
        self.assertEqual(clients.count("reader"), 30)

    def test_thousands_who_ask_for_the_status(self):
        with mock.patch.object(self.reads, "status", wraps=self.reads.status) as status:
            for _ in range(1_000):
                self.nodes.ask(self.node, Kind.STATUS, b"")
            self.assertEqual(status.call_count, 100)
            self.nodes.step()
            self.assertEqual(len(self.nodes.answers), 1_000)
            self.nodes.ask(self.node, Kind.STATUS, b"")
            self.assertEqual(status.call_count, 101)


if __name__ == "__main__":
    unittest.main()
