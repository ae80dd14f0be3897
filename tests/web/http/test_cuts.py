"""Wherever the network cuts what a client sends, the answers are the same."""

import asyncio
import random
import unittest

from raftnet.web.http.limits import Limits
from raftnet.web.http.messages import Problem, Request, Work
from raftnet.web.http.room import Room
from tests.web.http.serving import Pipe, echo

LIMITS = Limits(head_bytes_max=300, headers_max=6, small_body_bytes=20)
PASSES = 3  # of the event loop, for each request
STREAMS = 14
_ENDS = (b"\r\n", b"\n")
_ODD_LINES = (
    b"Content-Length: x",
    b"Transfer-Encoding: chunked",
    b"X : y",
    b"X: \0",
    b"X: a\rb",
    b"Connection: close",
    b"Expect: 100-continue",
    b"Host: b",
    b"X: " + b"y" * 300,
)


def begin(head: Request) -> Work:
    """Takes 100 bytes."""
    if head.path == "/none":
        raise Problem(404, "nothing there")
    return Work(echo, 100)


def make_request(chance: random.Random) -> bytes:
    """Most are all right."""
    end = chance.choice(_ENDS) if chance.random() < 0.1 else _ENDS[0]
    path = chance.choice((b"/", b"/a?b", b"/none", b"/%25"))
    lines = [b"Host: a", b"Accept: */*"][: chance.choice((1, 2, 2))]
    if chance.random() < 0.15:
        lines.append(chance.choice(_ODD_LINES))
    body = chance.randbytes(chance.choice((0, 1, 19, 21, 100, 101)))
    kind = chance.randrange(3)
    if kind == 1:
        lines.append(b"Content-Length: %d" % len(body))
    elif kind == 2:
        lines.append(b"Transfer-Encoding: chunked")
        middle = chance.randint(0, len(body))
        body = b"".join(
            [
                b"%x%b\r\n%b\r\n" % (len(part), chance.choice((b"", b";a=b", b" ")), part)
                for part in (body[:middle], body[middle:])
                if part
            ]
        )
        body += chance.choice((b"0\r\n\r\n", b"0\r\nX: y\r\n\r\n", b"0\r\n\r\n", b"00\r\n\n"))
    else:
        body = b""
    return (
        end.join([b"%b %b HTTP/1.1" % (chance.choice((b"GET", b"POST")), path), *lines, b"", b""])
        + body
    )


class Cuts(unittest.TestCase):
    """Out of seeds; a connection without a socket. Not in the event loop of unittest, which looks
    for faults in each step."""

    async def answers(self, pieces: list[bytes], count: int) -> tuple[bytes, bool]:
        """All that comes back, and whether the server ended it."""
        pipe = Pipe(begin, self.room)
        for piece in pieces:
            pipe.feed(piece)
            for _ in range(PASSES * count):
                await asyncio.sleep(0)
        return pipe.written.replace(b"HTTP/1.1 100 Continue\r\n\r\n", b""), pipe.ended

    def test_in_two_pieces_and_in_single_bytes(self):
        asyncio.run(self.cut())

    async def cut(self) -> None:
        """All of them."""
        chance, self.room = random.Random(22), Room(LIMITS)  # with one time for all answers
        ends = 0
        for _ in range(STREAMS):
            requests = [make_request(chance) for _ in range(2)]
            data = b"".join(requests)
            whole = await self.answers([data], len(requests))
            ends += whole[1]
            self.assertIn(b"HTTP/1.1 ", whole[0])
            for place in range(1, len(data)):
                found = await self.answers([data[:place], data[place:]], len(requests))
                self.assertEqual(found, whole, (place, data))
            single = [data[place : place + 1] for place in range(len(data))]
            self.assertEqual(await self.answers(single, 1), whole, data)
        self.assertTrue(0 < ends < STREAMS, ends)


if __name__ == "__main__":
    unittest.main()
