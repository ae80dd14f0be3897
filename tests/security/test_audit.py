"""The leader's text log names the token that purges, deletes or configures a queue."""

import io

from raftnet.node.auth.audit import log_audited
from raftnet.node.logs.actionlog import ActionLog
from raftnet.wire import commands, requests, transactions
from raftnet.wire.auth import Role
from raftnet.wire.fields import encode_command
from raftnet.wire.operations import Operation
from raftnet.wire.queuecommands import encode_delete_queue, encode_purge
from tests.security.tokennodes import ROOT, TokenCase, samples

VERBS = {
    Operation.PURGE: "purge",
    Operation.PURGE_WITH: "purge",
    Operation.DELETE_QUEUE: "delete",
    Operation.CONFIGURE: "configure",
}
ENQUEUE = commands.encode_enqueue(b"shop/q", [b"m"])


class AuditTest(TokenCase):
    def setUp(self):
        self.begin()
        self.create("shop", Role.WRITE, b"shop/")

    def lines_after(self, client, *asked):
        self.leader.lines.lines.clear()
        self.reply(client, *asked)
        return [line for line in self.leader.lines.lines if " asks to " in line]

    def test_each_operation_alone_after_another_and_in_transactions(self):
        senders = {"shop": "the token shop", ROOT: "a client with the role root"}
        for operation, command in samples(b"shop/q", (1, 1)).items():
            for client, sender in senders.items():
                expected = []
                if operation in VERBS:
                    expected = [f"{sender} asks to {VERBS[operation]} the queue shop/q"]
                elif client == ROOT and operation.row.rule.role > Role.WRITE:
                    continue  # it would make this cluster a shard
                for asked in (
                    [command],
                    [ENQUEUE, command],
                    [commands.encode_execute([ENQUEUE, command])],
                    [transactions.encode_transact([], [command])],
                ):
                    with self.subTest(client=client, asked=asked):
                        self.assertEqual(self.lines_after(client, *asked), expected)

    def test_forbidden_and_malformed_commands_have_no_line(self):
        own, foreign = encode_purge(b"shop/q", 1), encode_purge(b"bank", 1)
        self.assertEqual(
            self.lines_after("shop", foreign, commands.encode_execute([own, foreign])), []
        )
        malformed = (encode_command(Operation.PURGE), encode_command(Operation.TRANSACT), bytes(4))
        self.assertEqual(
            self.lines_after(ROOT, *malformed, own),
            ["a client with the role root asks to purge the queue shop/q"],
        )

    def test_a_request_has_one_line_for_each_verb(self):
        purges = [encode_purge(b"shop/%d" % number, 1) for number in range(23)]
        names = ", ".join(f"shop/{number}" for number in range(20))
        self.assertEqual(
            self.lines_after("shop", *purges, *purges, encode_delete_queue(b"shop/%s")),
            [
                f"the token shop asks to purge the queues {names} and 3 more",
                "the token shop asks to delete the queue shop/%s",
            ],
        )

    def test_the_limit_on_lines_hides_no_queue(self):
        names = [f"q{number}" for number in range(10)]
        stream = io.StringIO()
        actions = ActionLog("node", stream=stream)
        for name in names:
            purge = encode_purge(name.encode(), 1)
            log_audited(actions, "the token a", requests.encode_request(b"s" * 16, 1, 0, [purge]))
        actions.stop()
        logged = [line.split()[-1] for line in stream.getvalue().splitlines()]
        self.assertEqual(logged, names)
