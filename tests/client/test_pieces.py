"""What needs more than one request: taking very many messages, and listing very many keys."""

import json
import unittest
from unittest import mock

from raftnet.cli.commands import keys as key_commands
from raftnet.client import Client
from raftnet.client.calls import dequeues
from raftnet.client.calls.keys import KEYS_PAGE
from raftnet.errors import NoAnswerError
from tests.cli.commandlines import CommandLineCase
from tests.support import fakenode
from tests.thorough import only_thorough

PIECE = 10_000  # messages that one request may take


class PiecesCase(CommandLineCase):
    """With the messages `texts` in a queue."""

    def fill(self, count: int, size: int = 0) -> list[str]:
        texts = [f"{number}".rjust(size, "x") for number in range(count)]
        with Client([self.leader.address]) as client:
            client.queue("Y").enqueue_many(texts)
        return texts

    def left(self) -> int:
        return len(self.cluster.messages(b"Y"))


class TakingTest(PiecesCase):
    """dequeue, and dequeue --lease."""

    def test_more_than_one_request_may_take(self):
        texts = self.fill(PIECE * 2 + 100)
        status, out, err = self.run_words("dequeue", "-q", "Y", "-n", "20000")
        self.assertEqual((status, out.split(), err), (0, texts[:20_000], ""))
        self.assertEqual(self.left(), 100)
        self.assertEqual(
            self.run_words("dequeue", "-q", "Y", "-n", "all")[1].split(), texts[20_000:]
        )
        self.assertEqual(self.run_words("dequeue", "-q", "Y", "-n", "all"), (3, "", ""))

    def test_more_than_fits_into_one_reply(self):
        texts = self.fill(9, 1_000_000)
        for words in (["--lease", "60"], []):
            if not words:
                texts = self.fill(9, 1_000_000)
            found = json.loads(self.run_words("--json", "dequeue", "-q", "Y", "-n", "9", *words)[1])
            self.assertEqual([message["text"] for message in found], texts)

    def test_one_request_where_one_shows_that_no_more_are_there(self):
        self.fill(5)
        before = len(self.cluster.bodies)
        self.assertEqual(self.run_words("dequeue", "-q", "Y", "-n", "20000")[1], "0\n1\n2\n3\n4\n")
        self.assertEqual(len({body for body in self.cluster.bodies[before:]}), 2)  # and a CLOSE

    def test_all_come_also_in_the_small_replies_of_a_node_with_full_memory(self):
        texts, real = self.fill(50), dequeues.dequeue_part
        with mock.patch.object(
            dequeues, "dequeue_part", lambda queue, count, *rest: real(queue, min(count, 7), *rest)
        ):
            self.assertEqual(self.run_words("dequeue", "-q", "Y", "-n", "all")[1].split(), texts)

    def test_all_are_as_many_as_there_were(self):
        """Others put new ones in without end."""
        self.fill(PIECE + 5)
        with Client([self.leader.address]) as client, Client([self.leader.address]) as other:
            taken = 0
            for piece in client.queue("Y").dequeue_pieces():
                taken += len(piece)
                other.queue("Y").enqueue_many(["new"] * len(piece))
        self.assertEqual(taken, PIECE + 5)

    @only_thorough
    def test_an_outcome_in_the_midst_is_asked_for_with_what_was_left(self):
        for lease in ([], ["--lease", "600"]):
            for count, how in (
                (PIECE + 50, fakenode.SILENT_AFTER),
                (PIECE + 50, fakenode.SILENT_BEFORE),
                ("all", fakenode.SILENT_AFTER),
            ):
                words = ["dequeue", "-q", "Y", *lease, "-n", str(count)]
                with self.subTest(words, how=how):
                    self.run_words("purge", "-q", "Y")
                    texts = self.fill(PIECE + 70)
                    self.leader.script += [None] * (1 + (count == "all")) + [how]
                    status, out, err = self.run_words("--timeout", "0.5", *words)
                    self.leader.script.clear()
                    self.assertEqual((status, self.texts(out)), (4, texts[:PIECE]), err)
                    self.assertIn(
                        f"{PIECE} messages were dequeued and printed, then the next "
                        "request failed: the request timed out",
                        err,
                    )
                    more = err.split("within 4 minutes with ")[1].split(" (after")[0].split()
                    self.assertEqual(
                        more[:2], ["--resume", more[1]] if count == "all" else ["-n", "50"]
                    )
                    status, out, err = self.run_words(*words, *more)
                    repeated = (
                        ""
                        if count == "all"
                        else (
                            f"mqclient: -n was given more than once: using '50', "
                            f"ignoring '{count}'\n"
                        )
                    )
                    self.assertEqual(
                        (status, self.texts(out), err),
                        (0, texts[PIECE:][: 50 if count != "all" else 70], repeated),
                    )

    @staticmethod
    def texts(out: str) -> list[str]:
        return [line.rpartition("\t")[2] for line in out.splitlines()]

    def test_what_was_taken_is_readable_json_nevertheless(self):
        texts = self.fill(PIECE + 5)
        self.leader.script += [None, fakenode.SILENT_AFTER]
        status, out, _ = self.run_words(
            "--timeout", "0.5", "--json", "dequeue", "-q", "Y", "-n", "20000"
        )
        self.assertEqual(status, 4)
        self.assertEqual([message["text"] for message in json.loads(out)], texts[:PIECE])

    def test_the_library_keeps_what_it_gave(self):
        self.fill(PIECE + 5)
        given = []
        with Client([self.leader.address], timeout_s=0.5) as client:
            self.leader.script += [None, fakenode.SILENT_AFTER]
            with self.assertRaises(NoAnswerError):
                for piece in client.queue("Y").dequeue_pieces(PIECE + 5):
                    given.extend(piece)
        self.assertEqual(len(given), PIECE)


class ListingTest(CommandLineCase):
    """kv list."""

    def test_a_list_is_written_while_it_is_read(self):
        keys = [f"{number:05}" for number in range(KEYS_PAGE * 2 + 10)]
        with Client([self.leader.address]) as client:
            client.execute([{"put": key, "value": "é"} for key in keys[:1_000]])
            client.execute([{"put": key, "value": "é"} for key in keys[1_000:2_000]])
            client.execute([{"put": key, "value": "é"} for key in keys[2_000:]])
        ahead = []  # keys that were read when one was written, beyond that one
        real = key_commands.key_object

        def counted(*item):
            ahead.append((self.leader.served - before) * KEYS_PAGE - int(item[0]))
            return real(*item)

        with mock.patch.object(key_commands, "key_object", counted):
            for words in ([], ["--verbose"]):
                before = self.leader.served
                out = self.run_words("--json", "kv", "list", *words)[1]
                found = json.loads(out)
                self.assertEqual(out, json.dumps(found, ensure_ascii=False) + "\n")
                items = found["keys"] if words else found
                self.assertEqual([item["key"] for item in items], keys)
        self.assertLessEqual(max(ahead), KEYS_PAGE + key_commands.KEYS_AT_ONCE)


if __name__ == "__main__":
    unittest.main()
