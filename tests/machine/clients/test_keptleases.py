"""What a session keeps of the replies to leases, and what a retry is told: the same while these
last, then no message that somebody else may have."""

import struct
import unittest

from raftnet.errors import ErrorCode
from raftnet.wire import commands, queuecommands, requests
from raftnet.wire.commands import Status
from raftnet.wire.queuecommands import (
    encode_ack,
    encode_extend,
    encode_lease,
    encode_nack,
)
from raftnet.wire.queueresults import decode_lease_result
from raftnet.wire.transactions import encode_transact
from tests.machine.driver import A, B, C, MachineCase
from tests.machine.snapshot.test_state import copy_of

LARGE = b"x" * 1_000_000
PUT = commands.encode_enqueue(b"q", [b"m"])


class KeptLeasesCase(MachineCase):
    def send(self, session: bytes, first: int, *pieces: bytes, at: int | None = None) -> bytes:
        """The bytes of the reply, which a retry gets as well: in the log, and from a leader."""
        self.body = requests.encode_request(session, first, first - 1, list(pieces))
        (reply,) = self.apply(self.body, at=at).replies
        self.assertEqual(self.again(), reply)
        return reply

    def again(self, at: int | None = None) -> bytes:
        """What the last request is told now."""
        (reply,) = self.apply(self.body, at=at).replies
        session, first, _, _ = requests.decode_request_head(self.body)
        self.assertEqual(self.machine.kept_reply(session, first), reply)
        self.assertEqual(copy_of(self.machine).kept_reply(session, first), reply)
        return reply

    def leased(self, reply: bytes) -> list[tuple[int, int, bytes]]:
        """(id, delivery, message) of what the only command leased."""
        ((status, payload),) = requests.decode_reply(reply).results
        self.assertEqual(status, Status.OK)
        return [(found.id, found.delivery, found.message) for found in decode_lease_result(payload)]

    def assert_cancelled(self, reply: bytes) -> None:
        self.assertEqual(requests.decode_reply(reply).results, [(Status.CANCELLED, b"")])


class RetryTest(KeptLeasesCase):
    def test_while_the_leases_last_it_is_the_same_reply(self):
        self.enqueue(b"q", b"1", b"", b"3")
        reply = self.send(A, 1, encode_lease(b"q", 100, 5, consumer=b"me"))
        self.assertEqual(self.leased(reply), [(1, 1, b"1"), (2, 2, b""), (3, 3, b"3")])
        self.do(encode_extend([(1, 1), (2, 2), (3, 3)], 500))
        self.assertEqual(self.again(at=499), reply)
        self.assertLess(self.machine.sessions.kept_bytes, 131)

    def test_what_has_ended_is_left_out(self):
        self.enqueue(b"q", b"1", b"2", b"3", b"4")
        self.send(A, 1, encode_lease(b"q", 100, 4))
        self.do(encode_ack([(2, 2)]), encode_nack([(3, 3)], 0), encode_extend([(4, 4)], 200))
        self.assertEqual(self.leased(self.again()), [(1, 1, b"1"), (4, 4, b"4")])
        # another has the third by now, and the first lease is over, carried out or not
        self.send(B, 1, encode_lease(b"q", 900))
        retry, self.body = self.body, requests.encode_request(A, 1, 0, [encode_lease(b"q", 100, 4)])
        self.assertEqual(self.leased(self.again(at=100)), [(4, 4, b"4")])
        self.assert_cancelled(self.again(at=200))
        self.body = retry
        self.assertEqual(self.leased(self.again()), [(3, 5, b"3")])

    def test_a_lease_that_waited(self):
        wait = encode_lease(b"q", 100, 2, 50)
        self.assertIsNone(self.ask(A, 1, wait))
        self.body = requests.encode_request(A, 1, 0, [wait])
        applied = self.apply(requests.encode_request(B, 1, 0, [PUT]))
        ((_, _, reply),) = applied.completions
        self.assertEqual(self.leased(reply), [(1, 1, b"m")])
        self.assertEqual(self.again(), reply)
        self.assert_cancelled(self.again(at=100))
        self.body = requests.encode_request(B, 1, 0, [PUT])  # it had another one lease
        self.assertEqual(requests.decode_reply(self.again()).first_message_id, 1)

    def test_several_commands_and_lists(self):
        self.enqueue(b"q", *[b"%d" % number for number in range(9)])
        lease = encode_lease(b"q", 100, 2)
        reply = self.send(
            A,
            1,
            PUT,
            lease,
            commands.encode_dequeue(b"q"),
            commands.encode_execute([commands.encode_size(b"q"), lease, lease]),
            encode_transact([], [lease]),
            commands.encode_execute([PUT]),
            encode_lease(b"nothing", 100),
        )
        statuses = [status for status, _ in requests.decode_reply(reply).results]
        self.assertEqual(statuses, [Status.OK] * 6 + [Status.EMPTY])
        self.do(encode_ack([(1, 1), (4, 3), (5, 4), (9, 8)]))
        before, after = (requests.decode_reply(each).results for each in (reply, self.again()))
        changed = [place for place in range(7) if before[place] != after[place]]
        self.assertEqual(changed, [1, 3, 4])
        self.assertEqual([found.id for found in decode_lease_result(after[1][1])], [2])
        listed = commands.decode_execute_result(after[3][1])
        self.assertEqual([status for status, _ in listed], [Status.OK, Status.CANCELLED, Status.OK])
        ((_, payload),) = commands.decode_execute_result(after[4][1])
        self.assertEqual([found.id for found in decode_lease_result(payload)], [8])

    def test_what_leased_nothing_is_kept_as_it_is(self):
        self.start(leases_max=1)
        self.enqueue(b"q", b"1", b"2")
        self.send(A, 1, encode_lease(b"q", 100))
        for first, piece in enumerate(
            (encode_lease(b"q", 100), encode_lease(b"q", 0), commands.encode_dequeue(b"q")), 2
        ):
            reply = self.send(A, first, piece)
            self.assertEqual(self.machine.sessions.by_id[A].replies, [reply])

    def test_before_version_3_it_is_kept_whole(self):
        self.machine.state_version = 2
        self.enqueue(b"q", b"1", b"2")
        self.assertIsNone(self.ask(B, 1, encode_lease(b"w", 100, 1, 50)))
        reply = self.send(A, 1, encode_lease(b"q", 100, 2))
        self.enqueue(b"w", b"3")
        waited = self.machine.kept_reply(B, 1)
        self.do(encode_ack([(1, 1), (2, 2), (4, 3)]))
        self.machine.state_version = 3
        self.assertEqual(self.again(at=900), reply)
        self.assertEqual(self.machine.kept_reply(B, 1), waited)
        self.assertEqual(self.leased(waited), [(3, 3, b"3")])


class RoomTest(KeptLeasesCase):
    def test_workers_with_large_leases_leave_room_for_others(self):
        """Ninety with 3 MB each, of which half have died."""
        take = encode_lease(b"q", 3_600_000, 3)
        for number in range(90):
            self.enqueue(b"q", LARGE, LARGE, LARGE)
            worker = struct.pack(">QQ", number, 1)
            self.assertEqual(
                len(
                    requests.decode_reply(
                        self.apply(requests.encode_request(worker, 1, 0, [take])).replies[0]
                    ).results[0][1]
                ),
                3_000_076,
            )
        self.assertLess(self.machine.sessions.kept_bytes, 90 * 131)
        self.assertIsNotNone(self.ask(C, 1, PUT).first_message_id)
        reply = self.machine.kept_reply(struct.pack(">QQ", 70, 1), 1)
        self.assertEqual(len(reply), 3_000_076 + 18)

    def test_messages_that_are_taken_for_good_are_kept(self):
        self.start(kept_reply_bytes_max=3_000_000)
        self.machine.state_version = 4  # test_storedreplies.py has the later versions
        for session in (A, B):
            self.enqueue(b"q", LARGE, LARGE)
            self.ask(session, 1, commands.encode_dequeue(b"q", 2), at=500)
        code, text = self.ask(C, 1, PUT, at=1_400).refusal
        self.assertEqual(code, ErrorCode.SESSION_LIMIT)
        self.assertEqual(
            text,
            "kept_reply_bytes_max: 4000292 bytes of replies are kept for retries, and "
            "3000000 are allowed: lease large messages or dequeue fewer at once, and try again "
            "in 600 s, when the longest unused session ends",
        )
        self.assertIsNotNone(
            self.ask(C, 1, queuecommands.encode_lease(b"q", 9), at=600_500).results
        )


if __name__ == "__main__":
    unittest.main()
