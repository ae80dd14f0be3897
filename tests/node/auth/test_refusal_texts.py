"""A FORBIDDEN refusal names the action as users know it, with its queue or key."""

import unittest

from raftnet.node.auth.rights import ForbiddenError, Rights
from raftnet.wire import commands, kvcommands, requests
from raftnet.wire.auth import Grant, Role
from raftnet.wire.frames import Kind
from raftnet.wire.watches import Watch, WatchWhat


def request_of(*pieces: bytes) -> bytes:
    return requests.encode_request(requests.NO_SESSION, 1, 0, list(pieces))


class RefusalTextTest(unittest.TestCase):
    def setUp(self):
        self.rights = Rights("shop", 1, Grant(Role.READ, prefix=b"shop."))

    def test_a_frame_is_described_in_words(self):
        self.assertEqual(
            self.rights.why_not_kind(Kind.TAKE_SNAPSHOT, b""),
            "the token shop has the role read and may not take a snapshot: use a "
            "token with the role admin",
        )
        self.assertEqual(
            self.rights.why_not_kind(Kind.LOG, b""),
            "the token shop may not read the log: use a token without a prefix",
        )

    def test_a_request_is_described_by_its_first_command(self):
        enqueue = request_of(commands.encode_enqueue(b"jobs", [b"x" * 1000]))
        for body, action in (
            (enqueue, "run `enqueue` on jobs"),
            (request_of(kvcommands.encode_kv_put(b"colour", b"x")), "run `kv put` on colour"),
            (enqueue[: requests.REQUEST_HEAD_BYTES + 7], "run `enqueue`"),
            (request_of(commands.encode_size(b"jobs")), "change queues or keys"),
            (request_of(b"\0\0\0\1\xff"), "change queues or keys"),
            (b"", "change queues or keys"),
        ):
            with self.subTest(action=action, size=len(body)):
                self.assertIn(f" may not {action}: ", self.rights.why_not_kind(Kind.REQUEST, body))

    def test_a_name_outside_the_prefix(self):
        with self.assertRaises(ForbiddenError) as caught:
            self.rights.checked_read(commands.encode_peek(b"mail"))
        self.assertEqual(
            str(caught.exception),
            "the token shop may not run `peek` on mail: use "
            "another token, or a name that starts with shop.",
        )
        with self.assertRaisesRegex(ForbiddenError, "may not run `kv list` on mail: "):
            self.rights.checked_read(kvcommands.encode_kv_list(b"mail"))
        with self.assertRaisesRegex(ForbiddenError, "may not watch mail: "):
            self.rights.checked_watch(Watch(False, WatchWhat.KEY, 0, b"mail"))
