"""Operations of the library alone: what they ask, one request after the other, and what they make
of the answers. No client, no sockets."""

import unittest
from unittest import mock

from raftnet.client.calls import (
    cluster,
    dequeues,
    enqueues,
    keys,
    leases,
    queues,
)
from raftnet.client.calls.heldleases import HeldLeases
from raftnet.client.calls.operation import Command, Items, Question, result_of
from raftnet.client.calls.state import CallerState, ClientState
from raftnet.client.core.endpoint import endpoint_of
from raftnet.client.core.nodes import Nodes
from raftnet.client.values.receipts import LeasedMessage
from raftnet.errors import MalformedError, NoAnswerError, RefusedError
from raftnet.raft.entry import EntryKind, encode_entry
from raftnet.wire import commands, kvcommands, queueresults, requests
from raftnet.wire.commands import Status
from raftnet.wire.operations import Operation
from raftnet.wire.requests import Reply

TOO_OLD = (Status.UNKNOWN, b"")


class CallsCase(unittest.TestCase):
    """Performs an operation with the answers that a test gives."""

    def setUp(self) -> None:
        self.caller = CallerState(ClientState(Nodes(endpoint_of("h:1"))))
        self.asked: list[Command | Question] = []

    def answer(self, request: Command | Question, answer: object) -> object:
        """What a request gives: a message id, (status, payload), or the body of a reply."""
        self.asked.append(request)
        if isinstance(answer, Exception):
            raise answer
        if isinstance(request, Command):
            reply = (
                Reply(1, 1, answer) if isinstance(answer, int) else Reply(1, 1, results=[answer])
            )
            return result_of(request, reply)
        body = answer if isinstance(answer, bytes) else requests.encode_read_reply(7, *answer)
        return request.read(self.caller, body)

    def perform(self, operation: object, *answers: object) -> object:
        """The result; for one with Items a list of these."""
        if isinstance(operation, (Command, Question)):
            return self.answer(operation, *answers)
        items, left = [], list(answers)
        try:
            request = next(operation)
            while True:
                if isinstance(request, Items):
                    items += request.items
                    request = next(operation)
                    continue
                try:
                    found = self.answer(request, left.pop(0))
                except (RefusedError, NoAnswerError) as error:
                    request = operation.throw(error)
                else:
                    request = operation.send(found)
        except StopIteration as end:
            self.assertEqual(left, [], "answers that nobody asked for")
            return items or end.value

    def codes(self) -> list[Operation]:
        """The operations of the commands so far."""
        return [Operation(request.command[4]) for request in self.asked]


class MessagesTest(CallsCase):
    def test_enqueue(self) -> None:
        plain = 0, 0.0, 0.0, None
        self.assertEqual(self.perform(enqueues.enqueue(b"q", "é", *plain), 12), 12)
        self.assertEqual(self.asked[0].command, commands.encode_enqueue(b"q", ["é".encode()]))
        twice = Status.OK, queueresults.encode_enqueue_with_result([3], [0])
        self.assertEqual(self.perform(enqueues.enqueue(b"q", b"x", 0, 0.0, 0.0, "id"), twice), 3)
        self.assertEqual(self.perform(enqueues.enqueue_batch(b"q", [], *plain)), [])
        self.assertEqual(self.perform(enqueues.enqueue_batch(b"q", ["a", "b"], *plain), 5), [5, 6])
        self.assertEqual(
            self.codes(), [Operation.ENQUEUE, Operation.ENQUEUE_WITH, Operation.ENQUEUE]
        )

    def test_wrong_arguments_ask_for_nothing(self) -> None:
        for wrong in (
            (1, 0, 0.0, 0.0, None),
            ("x", 8, 0.0, 0.0, None),
            ("x", False, 0.0, 0.0, None),
            ("x", 0, None, 0.0, None),
            ("x", 0, 0.0, "", None),
            ("x", 0, 0.0, 0.0, 0.5),
        ):
            with self.subTest(wrong), self.assertRaises(MalformedError):
                enqueues.enqueue(b"q", *wrong)

    def test_a_long_wait_is_asked_in_pieces(self) -> None:
        now = iter([100.0, 104.0, 108.0])
        message = Status.OK, commands.encode_messages([(1, b"x")])
        with (
            mock.patch.object(dequeues, "WAIT_PIECE_S", 4.0),
            mock.patch.object(dequeues, "clock", lambda: next(now)),
        ):
            found = self.perform(
                dequeues.dequeue(b"q", 9.0), (Status.EMPTY, b""), (Status.CANCELLED, b""), message
            )
        self.assertEqual(found.data, b"x")
        self.assertEqual([request.wait_s for request in self.asked], [4.0, 4.0, 1.0])
        self.assertEqual(len({request.marked for request in self.asked}), 1, "any of them resumes")

    def test_what_was_leased_too_briefly_is_asked_for_again(self) -> None:
        message = Status.OK, queueresults.encode_lease_result([(1, 2, 2, b"x")])
        (found,) = self.perform(
            leases.lease(self.caller, b"q", 0.001, 1, 0.0, None), (Status.CANCELLED, b""), message
        )
        self.assertEqual(found.receipt, "1:2")


class PiecesTest(CallsCase):
    def test_keys_page_by_page(self) -> None:
        pages = [
            (Status.OK, kvcommands.encode_kv_list_result(more, [(key, 1, b"v")]))
            for key, more in ((b"a", True), (b"b", False))
        ]
        self.assertEqual(
            self.perform(keys.pages("", None), *pages), [(b"a", 1, b"v"), (b"b", 1, b"v")]
        )
        _, command = requests.decode_read(self.asked[1].body)
        self.assertEqual(kvcommands.decode_kv_list(command[4:])[1], b"a")
        self.assertEqual(self.caller.read_index, 7)

    def test_the_log_ends_where_it_did_at_the_beginning(self) -> None:
        entries = [encode_entry(index, 1, EntryKind.EMPTY, b"").data for index in range(1, 5)]
        found = self.perform(
            cluster.log(1, None, None),
            requests.encode_log_reply(1, 3, 3, entries[:2]),
            requests.encode_log_reply(1, 4, 5, entries[2:]),
        )
        self.assertEqual([entry.index for entry in found], [1, 2, 3])

    def test_no_answer_in_the_midst_of_a_purge(self) -> None:
        moved = Status.OK, queueresults.encode_moved_result(10, 5)
        purge = queues.purge(self.caller, b"q", False)
        with self.assertRaisesRegex(NoAnswerError, "^stopped after 10 messages: no answer"):
            self.perform(purge, moved, NoAnswerError("no answer", False))


class ConsumingTest(unittest.TestCase):
    """The loop runs in another thread, and may go on between any two lines."""

    def test_nothing_is_said_until_all_lost_leases_are_marked(self) -> None:
        held, seen = [LeasedMessage(number, b"", number, 1) for number in (1, 2)], []
        leases = HeldLeases(10, lambda _: seen.append([message.lost for message in held]))
        for message in held:
            leases.add(message)
        for _ in range(2):
            (extension,) = leases.extensions()
            extension.read(
                Status.OK, queueresults.encode_outcomes_result([queueresults.Outcome.STALE] * 2)
            )
        self.assertEqual(seen, [[True, True]] * 2)


if __name__ == "__main__":
    unittest.main()
