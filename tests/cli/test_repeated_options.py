"""An option given twice with different values: the last one wins, with one warning on stderr."""

import json
import os
import subprocess
import sys
import unittest

from tests.cli.commandlines import ROOT, CommandLineCase

QUEUE_WARNING = "mqclient: -q/--queue was given more than once: using 'b', ignoring 'a'\n"


class RepeatedOptions(CommandLineCase):
    def test_the_result_and_the_exit_status_do_not_change(self):
        self.assertEqual(
            self.run_words("enqueue", "-q", "a", "-q", "b", "x"), (0, "1\n", QUEUE_WARNING)
        )
        status, out, err = self.run_words("--json", "size", "-qa", "--que=b")
        self.assertEqual((status, json.loads(out)["messages"], err), (0, 1, QUEUE_WARNING))
        self.assertEqual(
            self.run_words("dequeue", "-q", "b", "-q", "a", "-q", "a", "-q", "b"),
            (0, "x\n", QUEUE_WARNING),
        )
        self.assertEqual(self.run_words("peek", "-q", "a", "-q", "b"), (3, "", QUEUE_WARNING))

    def test_any_option_in_any_position(self):
        first, last = self.follower.address, self.leader.address
        for words, text in (
            (["-s", first, "size", "--servers", last], f"using '{last}', ignoring '{first}'"),
            (["--timeout", "20", "--timeout", "30", "size"], "using '30', ignoring '20'"),
            (
                ["--timeout", "20", "kv", "--timeout", "25", "list", "--timeout", "30"],
                "--timeout was given more than once: using '30', ignoring '20', '25'",
            ),
            (["kv", "put", "k", "v", "--if-version", "7", "--if-version", "0"], "using '0'"),
            (["redrive", "-q", "a", "--to", "b", "--to", "c\x1b"], r"using 'c\x1b'"),
            (["--servers", first, "size()", "->", "size()", "-s", last], f"using '{last}'"),
        ):
            with self.subTest(words):
                status, _, err = self.run_words(*words)
                self.assertIn(status, (0, 3))
                self.assertEqual(len(err.splitlines()), 1, err)
                self.assertIn(text, err)

    def test_no_warning_if_no_value_is_lost(self):
        for words in (
            ["size", "-q", "a", "--queue", "a"],
            ["--json", "size", "--json"],
            ["--timeout", "60s", "size", "--timeout", "1m"],
            ["enqueue", "-q", "a", "--", "-q", "b"],
        ):
            with self.subTest(words):
                self.assertEqual(self.run_words(*words)[::2], (0, ""))

    def test_each_line_of_the_prompt_counts_alone(self):
        self.assertEqual(
            self.run_in_process("size -q a -q b", "size -q c", "size -q a -q b"),
            ("0\n" * 3, QUEUE_WARNING * 2),
        )

    @unittest.skipUnless(os.path.exists("/dev/full"), "no /dev/full here")
    def test_a_warning_that_cannot_be_written_keeps_the_exit_status(self):
        with open("/dev/full", "wb") as full:
            done = subprocess.run(  # -E: stderr is buffered even with PYTHONUNBUFFERED
                [
                    sys.executable,
                    "-EB",
                    ROOT / "mqclient.py",
                    "-s",
                    self.leader.address,
                    "size",
                    "-qa",
                    "-qb",
                ],
                stdout=subprocess.PIPE,
                stderr=full,
                check=False,
                timeout=120,
            )
        self.assertEqual((done.returncode, done.stdout), (0, b"0\n"))

    def test_work_warns_too(self):
        said = self.run_words("work", "no function", "-qa", "-qb", "--grace=1", "--grace=2")[2]
        self.assertIn("--grace was given more than once", said)
        self.assertNotIn(QUEUE_WARNING, said)  # it serves both queues


if __name__ == "__main__":
    unittest.main()
