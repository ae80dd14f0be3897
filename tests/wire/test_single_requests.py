"""One command and its reply in one step: the same bytes as by the general way, or nothing."""

import unittest

from raftnet.wire import frames, requests
from raftnet.wire.frames import FrameReader, Kind

SESSION = b"s" * 16


def reply_frame(body: bytes, request_id: int = 7, kind: int = Kind.REPLY) -> bytes:
    return frames.encode_frame(kind, request_id, body)


class SingleRequestTest(unittest.TestCase):
    """encode_single_request and read_single_reply."""

    def test_a_request_has_the_bytes_of_any_other(self):
        for command in (b"", b"command", b"c" * 100_000):
            body = requests.encode_request(SESSION, 5, 4, [command])
            self.assertEqual(
                requests.encode_single_request(2**32 - 1, SESSION, 5, 4, command),
                frames.encode_frame(Kind.REQUEST, 2**32 - 1, body),
            )

    def test_each_reply_is_read_as_by_the_general_way(self):
        for body in (
            requests.encode_reply_enqueued(5, 1, 2**40),
            requests.encode_reply_results(5, [(0, b"")]),
            requests.encode_reply_results(5, [(9, b"payload" * 100)]),
        ):
            data = reply_frame(body)
            ((_, _, whole),) = FrameReader().feed(data)
            self.assertEqual(requests.read_single_reply(data, 7, 5), requests.decode_reply(whole))

    def test_anything_else_is_left_to_the_general_way(self):
        enqueued = requests.encode_reply_enqueued(5, 1, 9)
        result = requests.encode_reply_results(5, [(0, b"x")])
        others = [
            b"",
            reply_frame(enqueued, 8),
            reply_frame(enqueued, kind=Kind.ERROR),
            reply_frame(enqueued) * 2,
            reply_frame(enqueued + b"x"),
            reply_frame(enqueued[:-1]),
            reply_frame(result + b"x"),
            reply_frame(result[:-1]),
            reply_frame(requests.encode_reply_enqueued(6, 1, 9)),
            reply_frame(requests.encode_reply_enqueued(5, 2, 9)),
            reply_frame(requests.encode_reply_results(5, [(0, b""), (0, b"")])),
            reply_frame(requests.encode_reply_refused(5, 1, 3, "no, and that is a long text")),
        ]
        for whole in map(reply_frame, (enqueued, result)):
            others += [whole[:end] for end in range(len(whole))]
            others += [
                whole[:place] + bytes((whole[place] ^ 1,)) + whole[place + 1 :]
                for place in range(len(whole))
            ]
        for data in others:
            self.assertIsNone(requests.read_single_reply(data, 7, 5), data)
