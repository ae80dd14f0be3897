"""The table of tokens: its commands, its limits, and its section in a snapshot."""

import unittest

from raftnet.config import MachineConfig, WireConfig
from raftnet.errors import MalformedError
from raftnet.machine import cost
from raftnet.machine.describe import describe_state
from raftnet.machine.snapshot.sections import SectionNumber
from raftnet.machine.snapshot.state import StateLoader, encode_state
from raftnet.machine.snapshot.tokensection import TokenLoader
from raftnet.wire import commands, tokens, transactions
from raftnet.wire.auth import Role
from raftnet.wire.commands import Status
from raftnet.wire.operations import Operation
from raftnet.wire.tokens import SERIAL_MAX, TOKENS_MAX, TokenRow
from tests.machine.driver import A, MachineCase, state_of

ENQUEUE = commands.encode_enqueue(b"q", [b"m"])


def put(name, role=Role.WRITE, prefix=b"", expires_ms=0, random=7):
    return tokens.encode_token_put(name, role, prefix, expires_ms, random)


def load(pieces):
    loader = StateLoader(MachineConfig(), WireConfig())
    for piece in pieces:
        loader.feed(piece)
    return loader.finish()


class TokenCase(MachineCase):
    @property
    def table(self):
        return self.machine.executor.tokens

    def statuses(self, *pieces):
        return [status for status, _ in self.do(*pieces)]

    def create(self, name, **options):
        ((status, payload),) = self.do(put(name, **options))
        self.assertEqual(status, Status.OK, payload)
        return tokens.decode_token_put_result(payload)

    def page(self, *arguments):
        status, payload = self.machine.read(tokens.encode_tokens(*arguments))
        self.assertEqual(status, Status.OK)
        return tokens.decode_tokens_result(payload)

    def fill(self):
        """Add as many rows as there may be, each of the largest size."""
        for serial in range(1, TOKENS_MAX + 1):
            self.table.add(TokenRow(f"{serial:063}", serial << 32, Role.READ, b"p" * 255, 1))
        self.table.serial = TOKENS_MAX


class CommandsTest(TokenCase):
    def test_create_list_and_delete(self):
        self.assertEqual(self.page(), (False, []))
        self.assertEqual(self.create("shop", prefix=b"shop.", expires_ms=9), 0x1_0000_0007)
        self.assertEqual(self.create("ops", role=Role.ADMIN, random=2**32 - 1), 0x2_FFFF_FFFF)
        ops = TokenRow("ops", 0x2_FFFF_FFFF, Role.ADMIN, b"", 0)
        shop = TokenRow("shop", 0x1_0000_0007, Role.WRITE, b"shop.", 9)
        self.assertEqual(self.page(), (False, [ops, shop]))
        self.assertEqual(self.page("", 1), (True, [ops]))
        self.assertEqual(self.page("ops", 1), (False, [shop]))
        for status in (Status.OK, Status.EMPTY):
            self.assertEqual(self.do(tokens.encode_token_delete("shop")), [(status, b"")])
            self.assertEqual((self.table.by_name, self.table.removals), ({"ops": ops}, 1))
        self.assertEqual(self.page(), (False, [ops]))

    def test_a_name_that_is_used_again_gets_a_new_id(self):
        self.create("shop")
        self.do(tokens.encode_token_delete("shop"))
        self.assertEqual(tokens.serial_of(self.create("shop")), 2)

    def test_a_row_never_changes(self):
        self.create("shop", role=Role.READ)
        before = self.page()
        self.assertEqual(self.statuses(put("shop", Role.ADMIN)), [Status.IN_USE])
        self.assertEqual((self.page(), self.table.serial), (before, 1))

    def test_a_retry_gets_the_same_id(self):
        first = self.ask(A, 1, put("shop"))
        self.assertEqual(first.results[0][0], Status.OK)
        self.assertEqual((self.ask(A, 1, put("shop")), self.table.serial), (first, 1))

    def test_the_role_send_needs_state_version_7(self):
        self.machine.state_version = 6
        refusal = (Status.LIMIT, b"a token's role is read, write or admin")  # as 0.4.0 answers
        self.assertEqual(self.do(put("a", Role.SEND)), [refusal])
        self.assertEqual(self.do(put("a", Role.ROOT)), [refusal])
        self.machine.state_version = 7
        self.create("a", role=Role.SEND, prefix=b"p")
        self.assertEqual(self.table.by_name["a"].role, Role.SEND)
        self.assertEqual(state_of(load(encode_state(self.machine))), state_of(self.machine))

    def test_invalid_tokens_are_refused(self):
        names = ("root", "Shop", "-a", "_a", "a.b", "a b", "a\n", "é", "٣", "a" * 64)
        for command in (
            *map(put, names),
            put("a", Role.ROOT + 1),
            put("a", Role.ROOT),
            put("a", 255),
            put("a", Role.ADMIN, b"p"),
        ):
            with self.subTest(command):
                self.assertEqual(self.statuses(command), [Status.LIMIT])
        self.assertEqual((self.table.by_name, self.table.serial), ({}, 0))
        for name in ("0", "a" * 63, "a-_9", "root2"):
            self.create(name)

    def test_changes_are_alone_in_their_request(self):
        self.create("old")
        for command in (put("new"), tokens.encode_token_delete("old")):
            self.assertEqual(self.statuses(command, ENQUEUE), [Status.LIMIT, Status.OK])
            self.assertEqual(self.statuses(commands.encode_execute([command])), [Status.UNKNOWN])
            self.assertEqual(
                self.statuses(transactions.encode_transact([], [ENQUEUE, command])),
                [Status.UNKNOWN],
            )
            self.assertEqual(self.machine.read(command)[0], Status.UNKNOWN)
        self.assertEqual((list(self.table.by_name), len(self.contents())), (["old"], 2))
        self.do(ENQUEUE, commands.encode_size(b"q"))
        self.assertEqual(self.ask(A, 1, put("new")).results[0][0], Status.OK)

    def test_a_forbidden_command_fails_alone_but_with_its_whole_list(self):
        overwritten = ENQUEUE[:4] + bytes((Operation.FORBIDDEN,)) + ENQUEUE[5:]
        for refused in (
            tokens.encode_forbidden(),
            overwritten,
            commands.encode_execute([ENQUEUE, overwritten]),
        ):
            self.start()
            first, second, third = self.do(ENQUEUE, refused, ENQUEUE)
            self.assertEqual(
                (first[0], second, third[0]), (Status.OK, (Status.FORBIDDEN, b""), Status.OK)
            )
            self.assertEqual(self.contents(), [b"m", b"m"])

    def test_the_operations_are_unknown_before_state_4(self):
        self.machine.state_version = 3
        for command in (
            put("a"),
            tokens.encode_token_delete("a"),
            tokens.encode_tokens(),
            tokens.encode_forbidden(),
        ):
            self.assertEqual(self.do(command), [(Status.UNKNOWN, b"")])
            self.assertEqual(self.machine.read(command), (Status.UNKNOWN, b""))

    def test_a_reader_that_sees_a_serial_sees_its_row(self):
        serials, add = [], self.table.add
        self.table.add = lambda row: (add(row), serials.append(self.table.serial))
        self.create("shop")
        self.assertEqual((serials, self.table.serial), ([0], 1))

    def test_the_last_serial(self):
        self.table.serial = SERIAL_MAX - 1
        self.assertEqual(tokens.serial_of(self.create("last")), SERIAL_MAX)
        self.assertEqual(self.statuses(put("more")), [Status.LIMIT])

    def test_a_full_table(self):
        self.fill()
        self.assertEqual(self.statuses(put("more")), [Status.LIMIT])
        more, rows = self.page()
        self.assertEqual((more, len(rows)), (False, TOKENS_MAX))
        self.assertGreater(
            cost.of_read(tokens.encode_tokens(), self.machine.executor), 10 * cost.OF_A_MS
        )
        self.do(tokens.encode_token_delete(rows[0].name))
        self.create("more")

    def test_the_text_of_the_state(self):
        self.assertNotIn("token", "".join(describe_state(self.machine)))
        self.create("shop", prefix=b"a\nb", expires_ms=9)
        self.assertIn(
            "1 token, last serial 1\n    shop (id 0000000100000007 role write prefix "
            '"a\\nb" expires 9 ms)\n',
            "\n".join(describe_state(self.machine)),
        )


class SnapshotTest(TokenCase):
    def assert_survives(self):
        pieces = list(encode_state(self.machine))
        loaded = load(pieces)
        self.assertEqual(state_of(loaded), state_of(self.machine))
        self.assertEqual(list(encode_state(loaded)), pieces)

    def test_the_serial_outlives_the_rows(self):
        self.assertNotIn(SectionNumber.TOKENS, [piece[0] for piece in encode_state(self.machine)])
        self.create("shop")
        self.do(tokens.encode_token_delete("shop"))
        self.assert_survives()

    def test_a_full_table(self):
        self.fill()
        self.assert_survives()
        self.table.add(TokenRow("more", TOKENS_MAX + 1 << 32, Role.READ, b"", 0))
        self.table.serial += 1
        with self.assertRaisesRegex(MalformedError, "more than 10000 tokens"):
            load(encode_state(self.machine))

    def test_impossible_sections_are_refused(self):
        def row(name, serial, role=Role.READ, prefix=b""):
            return tokens.encode_row(TokenRow(name, serial << 32, role, prefix, 0))

        two = b"\0\0\0\2"
        for *fine, wrong in (
            [bytes(4)],
            [two[:3]],
            [two, row("a", 3)],
            [two, row("a", 0)],
            [two, row("b", 1), row("a", 2)],
            [two, row("a", 1), row("a", 2)],
            [two, row("a", 1), row("b", 1)],
            [two, row("root", 1)],
            [two, row("a", 1)[:-1]],
            [two, row("a", 1, Role.ROOT)],
            [two, row("a", 1, Role.ADMIN, b"p")],
        ):
            with self.subTest(wrong):
                self.start()
                loader = TokenLoader(self.machine)
                for item in fine:
                    self.assertEqual(loader.item(item, 0, True), len(item))
                with self.assertRaises(MalformedError):
                    loader.item(wrong, 0, True)


if __name__ == "__main__":
    unittest.main()
