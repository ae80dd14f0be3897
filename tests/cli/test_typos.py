"""What people mistype: the line that helps, and nothing done before it."""

import json
import os
import unittest
from unittest import mock

from tests.cli.commandlines import CommandLineCase


class SlipsTest(CommandLineCase):
    """Commands as they were typed, against nodes that are played."""

    def refuse(self, words: str, *typed: str, given: bytes = b"") -> None:
        """The last line has these words, and no node was asked for anything."""
        with self.subTest(typed):
            status, out, err = self.run_words(*typed, given=given)
            self.assertEqual((status, out), (2, ""), err)
            self.assertIn(words, err.splitlines()[-1])
            self.assertEqual(self.cluster.bodies, [])

    def test_what_cannot_be_meant(self):
        for words, *typed in (
            ("type -q", "enqueue", "–q", "jobs", "x"),
            ("type --delay", "enqueue", "—delay", "5", "x"),
            ("split into 2 arguments", "enqueue", "“hello", "world”"),
            ("split into 3 arguments", "enqueue", "a", "„so", "was", "hier“"),
            ("quotes", "enqueue", "-q", "“jobs”", "x"),
            ("Windows line endings", "enqueue", "-q", "jobs\r", "x"),
            ("an invisible character", "kv", "put", "k\u200b", "v"),
            ("without a space, as 10s", "enqueue", "--delay", "10", "s", "x"),
            ("either 1 or 1000", "dequeue", "-n", "1.000"),
            ("10s, 5m, 1h30m or 250ms", "dequeue", "--wait", "10x"),
            ("64M or 1.5G", "configure", "-q", "q", "--max-bytes", "64X"),
            ("do not support https", "-s", "https://127.0.0.1:5001", "size"),
            ("--local 127.0.0.1:5001", "backup", "127.0.0.1:5001"),
            ("-q jobs", "dequeue", "jobs"),
            ("-n 5", "dequeue", "5"),
            ("before or after the messages", "enqueue", "a", "-q", "jobs", "b"),
            ("use - to read", "enqueue", "-q", "jobs"),
            ("watch queue jobs", "watch", "jobs", "queue"),
            ("with a space, not =", "kv", "put", "k=v"),
            ("commas", "-s", "a:1", "b:2", "size"),
            ("not “", "execute", '[{“size”: "q"}]'),
        ):
            self.refuse(words, *typed)

    def test_options_of_other_commands(self):
        for words, typed in (
            ("use kv list PREFIX", "kv get --prefix a/"),
            ("use kv list PREFIX", "kv get --prefix=a/"),
            ("with a space, not =", "kv delete --prefix=a/"),
            ("got 'a/' and 'b/'", "kv list a/ --prefix b/"),
            ("watch prefix PREFIX", "watch --prefix a/"),
            ("watch prefix PREFIX", "watch key a/ --prefix"),
            ("watch key KEY", "watch --key a"),
            ("watch queue QUEUE", "watch -q jobs"),
            ("stats --prefix", "queues --prefix shop"),
        ):
            self.refuse(words, *typed.split())

    def test_kv_list_accepts_the_option_of_kv_delete(self):
        self.run_words("kv", "put", "a/1", "x")
        self.run_words("kv", "put", "b/1", "y")
        for typed in ("a/", "--prefix a/", "--prefix=a/", "a/ --prefix"):
            with self.subTest(typed):
                self.assertEqual(self.run_words("kv", "list", *typed.split())[:2], (0, "a/1\tx\n"))

    def test_what_is_certain_is_done(self):
        for typed in (
            ["enqueue", "-queue", "jobs", "a"],
            ["enqueue", "--queue", "jobs", "b"],
            ["enqueue", "-q\u00a0jobs", "c"],
            ["enqueue", "-q", "jobs", "--", "–q"],
            ["execute", '[{"enqueue": "jobs", "messages": ["d"], "priority": 0.0}]'],
        ):
            status, _, err = self.run_words(*typed)
            self.assertEqual((status, err), (0, ""), typed)
        self.assertEqual(self.cluster.messages(b"jobs"), [b"a", b"b", b"c", "–q".encode(), b"d"])
        self.assertEqual(
            self.run_words("dequeue", "–queue", "jobs", "–n", "9")[1], "a\nb\nc\n–q\nd\n"
        )
        self.assertEqual(self.run_words("dequeue", "--wait", "1", "ms")[0], 3)
        address = self.follower.address
        for servers in (
            [f"http://{address}/"],
            [f"“{address}”"],
            [f"{address},", address],
            [f"{address};{address}"],
        ):
            self.assertEqual(self.run_words("-s", *servers, "size")[:2], (0, "0\n"))
        with mock.patch.dict(os.environ, RAFTNET_SERVERS=f'"http://{address}"'):
            self.assertEqual(self.run_words("size")[0], 0)

    def test_what_may_be_meant_is_done_and_said(self):
        for words, *typed in (
            ("quotes", "enqueue", "“hello”"),
            ("carriage return", "enqueue", "hello\r"),
            ("1.500 is read as 1.5 s", "enqueue", "--ttl", "1.500", "x"),
            ("leading or trailing spaces", "enqueue", "-q", " jobs", "x"),
            ("leading or trailing spaces", "execute", '[{"enqueue": " jobs", "messages": ["x"]}]'),
        ):
            with self.subTest(typed):
                status, out, err = self.run_words(*typed)
                self.assertEqual((status, bool(out), len(err.splitlines())), (0, True, 1))
                self.assertIn(words, err)
        self.assertEqual(self.cluster.messages()[:2], ["“hello”".encode(), b"hello\r"])
        # a name that is there already can be emptied
        status, _, err = self.run_words("dequeue", "-q", "“jobs”")
        self.assertEqual(status, 3)
        self.assertIn("quotes", err)

    def test_times_and_sizes_everywhere(self):
        self.assertEqual(
            self.run_words(
                "configure",
                "-q",
                "q",
                "--ttl",
                "1h30m",
                "--backoff",
                "250ms",
                "--max-bytes",
                "1.5K",
                "--dedup-window",
                "90",
            )[1],
            "ttl\t5400\nmax-bytes\t1536\ndedup-window\t90\nbackoff\t0.25\n",
        )
        self.run_words("enqueue", "-q", "q", "x")
        (lease,) = json.loads(
            self.run_words("--json", "--timeout", "5s", "dequeue", "-q", "q", "--lease", "1m")[1]
        )
        given = [
            {"extend": lease["receipt"], "seconds": "1h"},
            {"enqueue": "q", "messages": ["y"], "delay": "10m", "ttl": "1d"},
            {"put": "k", "value": "v", "ttl": "2 h"},
            {"nack": lease["receipt"], "delay": "5m"},
        ]
        self.assertEqual(self.run_words("execute", "-", given=json.dumps(given).encode())[0], 0)
        given = [{"put": "k", "value": "v", "ttl": "soon"}]
        status, _, err = self.run_words("execute", "-", given=json.dumps(given).encode())
        self.assertEqual(status, 2)
        self.assertIn("operation 1: ttl: 'soon' is not a duration: use a form such as 10s", err)

    def test_a_token_with_blanks(self):
        self.run_words("enqueue", "a")
        token = "0123456789abcdef" * 2 + ":1:00000000deadbeef"
        for pasted in (f" {token} ", f"{token[:20]}\n   {token[20:]}", f"“{token}”", token.upper()):
            status, _, err = self.run_words("enqueue", "--resume", pasted, "a")
            self.assertEqual(status, 2)
            self.assertIn("the token does not match these messages", err)
        status, _, err = self.run_words("enqueue", "--resume", token[:34], token[34:], "a", "b")
        self.assertEqual(status, 2)
        self.assertIn("the token does not match these messages", err)

    def test_at_the_prompt(self):
        out, err = self.run_in_process(
            "enqueue –q jobs x", "enqueue “hello world”", "enqueue -queue jobs x", "dequeue –q jobs"
        )
        self.assertEqual(out, "1\nx\n")
        self.assertEqual(len(err.splitlines()), 2)

    def test_lines_as_windows_saves_them(self):
        text = "a\nwörld\n\nlast\n"
        windows = text.replace("\n", "\r\n")
        for data, *options in (
            (windows.encode("utf-8-sig"),),
            (text.encode()[:-1],),
            (windows.encode("utf-16"), "--encoding", "utf-16"),
            (text.encode("latin-1"), "--encoding", "latin-1"),
            (windows.encode("cp1252"), "--encoding", "cp1252"),
        ):
            self.assertEqual(self.run_words("enqueue", *options, "-", given=data)[2], "")
            self.assertEqual(self.run_words("dequeue", "-n", "all")[1], "a\nwörld\nlast\n")
        data = b"\xef\xbb\xbfa\r\nb\r"
        self.assertEqual(self.run_words("enqueue", "--raw", "-", given=data)[2], "")
        self.assertEqual(self.cluster.messages(), [b"\xef\xbb\xbfa\r", b"b\r"])


if __name__ == "__main__":
    unittest.main()
