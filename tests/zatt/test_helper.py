"""The process beside a node: who is slow, or does not take its answer, is dropped."""

import asyncio
import socket
import unittest
from unittest import mock

from raftnet.zatt import helper
from raftnet.zatt.messagepack import pack

LARGE = 10_000_000  # more than sockets hold


class Slow(unittest.TestCase):
    def serve(
        self, sent: bytes, answer: bytes = b"", silent_s: float = 0.02
    ) -> tuple[bytes, list[str]]:
        """(what comes back, what is said) to a client that sends this, and reads afterwards."""
        client, theirs = socket.socketpair()
        said: list[str] = []

        async def run() -> None:
            served = helper.Helper(["127.0.0.1:1"])  # which is not asked anything
            with (
                mock.patch.object(served, "say", said.append),
                mock.patch.object(served._answers, "answer", return_value=answer),
            ):
                await served._serve(theirs)

        with client, mock.patch.object(helper, "SILENT_S", silent_s):
            client.sendall(sent)
            asyncio.run(run())
            client.settimeout(10)
            found = b""
            while data := client.recv(1 << 20):
                found += data
        return found, said

    def test_a_whole_request(self):
        self.assertEqual(self.serve(pack({"type": "get"}), b"answer", 30.0), (b"answer", []))

    def test_a_request_that_does_not_go_on(self):
        self.assertEqual(
            self.serve(b"\x81\xa4type"), (b"", ["a zatt client timed out; closing its connection"])
        )

    def test_an_answer_that_is_not_taken(self):
        found, said = self.serve(pack({"type": "get"}), b"x" * LARGE)
        self.assertLess(len(found), LARGE)
        self.assertEqual(len(said), 1)


if __name__ == "__main__":
    unittest.main()
