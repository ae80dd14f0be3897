"""Every kind of frame and every operation, sent as every role; and sessions of tokens."""

import hashlib
import itertools

from raftnet.errors import ErrorCode
from raftnet.node.auth.rights import KINDS
from raftnet.wire import commands, kvcommands, requests, tokens, transactions
from raftnet.wire.auth import Role
from raftnet.wire.commands import Status
from raftnet.wire.fields import encode_command
from raftnet.wire.frames import PEER_KINDS_FROM, Kind
from raftnet.wire.operations import Operation
from tests.security.tokennodes import ROOT, TokenCase, samples

SESSION = b"s" * 16
TOKENS = {
    "reader": (Role.READ, b""),
    "shop-reader": (Role.READ, b"shop."),
    "writer": (Role.WRITE, b""),
    "shop-writer": (Role.WRITE, b"shop."),
    "admin": (Role.ADMIN, b""),
}
# The table of operating/security.md, written out again so that the product's tables are not their
# own test.
_FOR_ALL = {Kind.HELLO, Kind.STATUS, Kind.READ, Kind.WATCH, Kind.UNWATCH, Kind.SURVEY}
_UNPREFIXED = _FOR_ALL | {Kind.LOG, Kind.STATISTICS, Kind.MEMORY}
_WRITING = {Kind.REQUEST, Kind.LINE_UP}
ALLOWED_KINDS = {
    "reader": _UNPREFIXED,
    "shop-reader": _FOR_ALL,
    "writer": _UNPREFIXED | _WRITING,
    "shop-writer": _FOR_ALL | _WRITING,
    "admin": _UNPREFIXED | _WRITING | {Kind.CHANGE, Kind.TAKE_SNAPSHOT, Kind.READ_SNAPSHOT},
}
FOR_ROOT = {
    Operation.TOKEN_PUT,
    Operation.CANCEL,
    Operation.TIME,
    Operation.TICK,
    Operation.THROTTLE,
    Operation.PARCEL,
    Operation.CHUNK,
    Operation.DROP,
}
FOR_ADMINS = {
    Operation.TOKEN_DELETE,
    Operation.TOKENS,
    Operation.TOKEN_COPY,
    Operation.MAP,
    Operation.PACK,
    Operation.SIZES,
    Operation.TAKE_OVER,
}
NAMELESS = {
    Operation.ACK,
    Operation.NACK,
    Operation.RELEASE,
    Operation.REJECT,
    Operation.EXTEND,
    Operation.ACK_WITH,
    Operation.CLOSE,
    Operation.QUEUES,
    Operation.SHARDS,
}


def is_allowed(client, operation, name):
    """Return whether the client may send the operation with that name in any kind of frame."""
    if client == ROOT:
        return True
    role, prefix = TOKENS[client]
    if operation in FOR_ROOT or operation in FOR_ADMINS:
        return role == Role.ADMIN and operation in FOR_ADMINS
    return operation in NAMELESS or name.startswith(prefix)


class RightsCase(TokenCase):
    def setUp(self):
        self.begin()
        for name, (role, prefix) in TOKENS.items():
            self.create(name, role, prefix)

    def is_refused(self, client, kind, body):
        """Pass a frame on as the server does, and return whether it gets FORBIDDEN."""
        if kind == Kind.HELLO or kind >= PEER_KINDS_FROM:
            self.nodes.answers = []
            if not self.leader.replica.access.refuses(client, 5, kind, body):
                return False
            self.nodes.step()
            self.assert_error(*self.answers_to(client), ErrorCode.FORBIDDEN)
            return True
        kind, body = self.answer(client, kind, body)
        return kind == Kind.ERROR and requests.decode_error(body)[0] == ErrorCode.FORBIDDEN


class KindsTest(RightsCase):
    def test_each_kind_has_a_rule(self):
        self.assertEqual(set(Kind) - set(KINDS), set(), "add it to KINDS in node/auth/rights.py")

    def test_each_kind_as_each_role(self):
        hello = requests.encode_hello(requests.Hello(requests.ROLE_CLIENT))
        for client, kind in itertools.product([*TOKENS, ROOT], [*Kind, 15, 200]):
            with self.subTest(client=client, kind=kind):
                self.assertEqual(
                    self.is_refused(client, kind, hello * (kind == Kind.HELLO)),
                    client != ROOT and kind not in ALLOWED_KINDS[client],
                )

    def test_only_root_greets_as_a_node(self):
        hello = requests.encode_hello(self.leader.replica.handshake.hello())
        for client, body in itertools.product([*TOKENS, ROOT], (hello, hello[:-1])):
            self.assertEqual(self.is_refused(client, Kind.HELLO, body), client != ROOT)

    def test_a_client_without_a_grant_gets_nothing(self):
        for kind in (Kind.REQUEST, Kind.STATUS, Kind.CHANGE):
            self.assert_error(self.answer("stranger", kind, b""), ErrorCode.UNAUTHENTICATED)
        self.assertTrue(self.leader.replica.access.refuses("stranger", 5, Kind.APPEND, b""))

    def test_refusals_say_what_to_do_and_are_counted(self):
        for client, kind, advice in (
            ("reader", Kind.REQUEST, "use a token with the role write"),
            ("shop-reader", Kind.LOG, "use a token without a prefix"),
            ("admin", Kind.JOIN, "--secret"),
        ):
            self.assertIn(advice, requests.decode_error(self.answer(client, kind, b"")[1])[2])
        self.results("shop-writer", *[commands.encode_size(b"bank")] * 2)
        self.assertEqual(self.leader.state.refusals[ErrorCode.FORBIDDEN], 5)
        self.assertEqual(sum("FORBIDDEN" in line for line in self.leader.lines.lines), 4)


class OperationsTest(RightsCase):
    def cases(self, clients):
        for client, name in itertools.product(clients, (b"shop.q", b"bank.q")):
            for operation, command in samples(name, (1, 1)).items():
                if operation != Operation.FORBIDDEN:
                    yield client, operation, command, is_allowed(client, operation, name)

    def test_each_operation_has_a_sample(self):
        self.assertEqual(
            set(Operation) - set(samples(b"q", (1, 1))),
            set(),
            "give it a rule in wire/operations.py, and a sample in tokennodes.py",
        )

    def test_each_operation_in_a_request_and_in_a_list(self):
        for client, operation, command, allowed in self.cases(
            ["shop-writer", "writer", "admin", ROOT]
        ):
            allowed &= (client, operation) != ("shop-writer", Operation.QUEUES)
            with self.subTest(client=client, command=command):
                self.assertEqual(self.status(client, command) != Status.FORBIDDEN, allowed)
                allowed &= client == ROOT or not operation.row.is_list
                for listed in (
                    commands.encode_execute([command]),
                    transactions.encode_transact([], [command]),
                ):
                    self.assertEqual(self.status(client, listed) != Status.FORBIDDEN, allowed)

    def test_each_operation_in_a_read(self):
        for (client, operation, command, allowed), local in itertools.product(
            self.cases([*TOKENS, ROOT]), (False, True)
        ):
            with self.subTest(client=client, command=command):
                refused = self.is_refused(client, Kind.READ, requests.encode_read(local, command))
                self.assertEqual(not refused, client == ROOT or (allowed and operation.row.reads))

    def test_a_number_without_a_rule_is_forbidden(self):
        unknown = [
            encode_command(number, b"\x06shop.q") for number in set(range(256)) - set(Operation)
        ]
        for client in ("shop-writer", "writer", "admin"):
            results = self.results(client, *unknown, bytes(4))
            self.assertEqual({status for status, _ in results}, {Status.FORBIDDEN})

    def test_a_forbidden_command_fails_alone(self):
        own = commands.encode_enqueue(b"shop.q", [b"m"])
        foreign = commands.encode_enqueue(b"bank.q", [b"m"])
        results = self.results(
            "shop-writer",
            foreign,
            own,
            commands.encode_execute([own, foreign]),
            encode_command(Operation.SIZE, b"\xffshop."),
            own,
            session=SESSION,
        )
        self.assertEqual([status for status, _ in results], [12, 0, 12, 12, 0])
        self.results("shop-writer", own, session=SESSION, first=6)
        self.assertEqual((self.size(b"shop.q"), self.size(b"bank.q")), (3, 0))

    def test_a_writer_changes_no_token_wherever_the_command_is(self):
        size = commands.encode_size(b"q")
        for command in (
            tokens.encode_token_put("made", Role.ADMIN, b"", 0, 1),
            tokens.encode_token_delete("admin"),
            tokens.encode_tokens(),
        ):
            listed = commands.encode_execute([size, command])
            results = self.results(
                "writer", size, command, listed, commands.encode_execute([listed])
            )
            self.assertEqual([status for status, _ in results], [0, 12, 12, 12])
        self.assertEqual(set(self.machine.executor.tokens.by_name), set(TOKENS))

    def test_a_request_of_the_wrong_size_is_refused(self):
        large = kvcommands.encode_kv_put(b"bank", bytes(self.nodes.config.wire.request_bytes_max))
        self.assert_error(
            self.answer(
                "shop-writer", Kind.REQUEST, requests.encode_request(SESSION, 1, 0, [large])
            ),
            ErrorCode.TOO_LARGE,
        )
        self.assert_error(self.answer("shop-writer", Kind.REQUEST, SESSION), ErrorCode.BAD_REQUEST)


class SessionsTest(RightsCase):
    def test_one_session_id_is_another_session_for_each_token(self):
        clients = [ROOT, "writer", "admin", "shop-writer"]
        enqueue = commands.encode_enqueue(b"shop.q", [b"m"])
        self.connect("again", "writer")
        ids = [
            self.reply(client, enqueue, session=SESSION).first_message_id
            for client in [*clients, *clients, "again"]
        ]
        self.assertEqual(ids, [1, 2, 3, 4, 1, 2, 3, 4, 2])
        self.assertEqual(
            set(self.machine.sessions.by_id),
            {SESSION}
            | {
                hashlib.blake2s(
                    SESSION, key=self.ids[name].to_bytes(8, "big"), digest_size=16
                ).digest()
                for name in clients[1:]
            },
        )

    def test_a_token_cannot_end_or_take_over_the_wait_of_another(self):
        wait = commands.encode_dequeue(b"shop.q", 1, 10_000)
        self.send("writer", wait, session=SESSION)
        self.nodes.run_until(self.machine.waits)
        ((stored, _, _),) = waits = self.machine.waits()
        for session in (SESSION, stored):
            results = self.results(
                "shop-writer",
                commands.encode_cancel(stored, 1),
                commands.encode_close(),
                session=session,
            )
            self.assertEqual([status for status, _ in results], [Status.FORBIDDEN, Status.OK])
        self.assertEqual(self.machine.waits(), waits)

    def test_the_two_special_sessions_keep_their_meaning(self):
        self.ok("writer", commands.encode_size(b"q"))
        self.assertFalse(self.machine.sessions.by_id)
        self.assert_error(
            self.answer(
                "admin",
                Kind.REQUEST,
                requests.encode_request(requests.INTERNAL_SESSION, 1, 0, [commands.encode_time()]),
            ),
            ErrorCode.BAD_REQUEST,
        )
