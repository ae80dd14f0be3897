"""Commands in other words: calls with arrows between them, and behind the word execute."""

import contextlib
import os
import tempfile
import unittest

from raftnet.cli.commands import cluster
from raftnet.cli.editing.notation import split_arguments, split_line
from raftnet.cli.parsers import build_parser
from raftnet.errors import ErrorCode
from tests.cli.commandlines import CommandLineCase
from tests.support.fakenode import Refuse

ONE, TWO = ["enqueue", "--", "1"], ["enqueue", "--", "2"]


class Lines(unittest.TestCase):
    """What a line means, without performing it."""

    def test_an_arrow_joins_calls(self):
        for line in (
            'queue("1") → queue("2")',
            'queue("1")->queue("2")',
            "queue(1) → queue(2)",
            "queue(“1”) → queue(“2”)",
            'execute queue("1") → queue("2")',
        ):
            self.assertEqual(split_line(line), [ONE, TWO], line)
        self.assertEqual(
            split_line('queue("a -> b") → dequeue(2)'),
            [["enqueue", "--", "a -> b"], ["dequeue", "-n", "2"]],
        )

    def test_an_arrow_elsewhere_is_a_word(self):
        for line in ("enqueue a → b", "enqueue a -> b", "enqueue f(a) → f(b)"):
            self.assertEqual(split_line(line), [line.split()])

    def test_what_is_no_call_is_refused_with_the_form(self):
        for line in (
            'queue("1") →',
            "size(",
            'queue("1") → size',
            "queue(x)",
            'queue("\udcff")',
            'queue("1") + queue("2")',
        ):
            with self.subTest(ascii(line)), self.assertRaises(ValueError):
                split_line(line)

    def test_options_stand_before_or_behind(self):
        call = 'queue("1") → queue("2")'
        for argv, general in (
            (["-s", "a:1", call], ["-s", "a:1"]),
            (["execute", call], []),
            (["--timeout", "9", 'queue("1")', "→", 'queue("2")'], ["--timeout", "9"]),
        ):
            self.assertEqual(split_arguments(argv), (general, [ONE, TWO]))
        self.assertEqual(
            split_arguments(["request_log()", "--limit", "2"]),
            ([], [["request_log", "--limit", "2"]]),
        )
        self.assertEqual(
            split_arguments([call, "-q", "a"])[1],
            [["enqueue", "-q", "a", "--", "1"], ["enqueue", "-q", "a", "--", "2"]],
        )
        with self.assertRaises(ValueError):
            split_arguments([call, "3"])
        argv = ["enqueue", call]
        self.assertEqual(split_arguments(argv), ([], [argv]))


class Commands(CommandLineCase):
    """On the command line and at the prompt."""

    @contextlib.contextmanager
    def folder(self, **files: str):
        """A working folder with these files."""
        with tempfile.TemporaryDirectory() as folder:
            for name, text in files.items():
                with open(os.path.join(folder, name), "w", encoding="utf-8") as file:
                    file.write(text)
            with contextlib.chdir(folder):
                yield

    def test_execute_and_a_command(self):
        self.assertEqual(self.run_words("execute", "enqueue", "1"), (0, "1\n", ""))
        self.assertEqual(self.run_words("execute", "enqueue", "-q", "jobs", "a"), (0, "2\n", ""))
        self.assertEqual(
            self.run_words("execute", "--json", "size"), (0, '{"messages": 1, "bytes": 1}\n', "")
        )
        self.assertEqual(self.run_words("execute", "dequeue"), (0, "1\n", ""))
        out, err = self.run_in_process(
            "execute enqueue 2", "execute dequeue", 'execute queue("3")', "execute nonsense"
        )
        self.assertEqual(out, "3\n2\n4\n")
        self.assertIn("'nonsense' is neither a file nor a command", err)

    def test_a_file_wins(self):
        with self.folder(size='[{"enqueue": "q", "messages": ["x"]}]', enqueue="[]"):
            self.assertEqual(self.run_words("execute", "size"), (0, '{"ids": [1]}\n', ""))
            self.assertEqual(self.run_in_process("execute size")[0], '{"ids": [2]}\n')
            for words in (["1"], ["-q", "a", "1"]):
                status, _, err = self.run_words("execute", "enqueue", *words)
                self.assertEqual(status, 2)
                self.assertIn("enqueue is both a command and a file", err)

    def test_neither_file_nor_command(self):
        status, _, err = self.run_words("execute", "nonsense")
        self.assertEqual((status, len(err.splitlines())), (2, 1))
        self.assertIn("'nonsense' is neither a file nor a command", err)

    def test_execute_as_a_call(self):
        self.assertEqual(
            self.run_words('execute("enqueue", "-a") -> execute("queue", "b")'), (0, "1\n2\n", "")
        )
        self.assertEqual(
            self.run_words('execute("dequeue") -> execute("dequeue", 2)'), (0, "-a\nb\n", "")
        )
        self.assertEqual(
            self.run_words('execute("kv", "put", "k", "-v") -> kv("get", "k")'), (0, "1\n-v\n", "")
        )
        self.assertEqual(split_line('execute("size.json")'), [["execute", "--", "size.json"]])

    def test_a_wrong_call_says_what_to_type_and_takes_no_message(self):
        self.run_words("enqueue", "t")
        for call, advice in (
            ('dequeue("t")', "type dequeue()"),
            ('execute("dequeue", "t")', "type dequeue()"),
            ('execute("enqueue a")', 'execute("enqueue", "text")'),
            ('execute("dequeue()")', "without execute"),
        ):
            status, out, err = self.run_words(call)
            self.assertEqual((status, out), (2, ""))
            self.assertIn(advice, err)
        self.assertEqual(self.cluster.messages(), [b"t"])

    def test_calls_one_after_the_other(self):
        self.assertEqual(
            self.run_words('queue("1") → queue("2") -> dequeue()'), (0, "1\n2\n1\n", "")
        )
        self.assertEqual(self.run_words('dequeue() → dequeue() → queue("3")'), (3, "2\n3\n", ""))
        self.assertEqual(self.run_in_process('queue("4") → size()'), ("4\n2\n", ""))
        self.assertEqual(self.run_words('queue("1") → nonsense()')[0], 2)
        self.assertEqual(len(self.cluster.messages()), 2)

    def test_the_first_that_fails_is_the_last(self):
        self.leader.script += [None, Refuse(ErrorCode.SESSION_LIMIT)]
        status, out, err = self.run_words('queue("1") → queue("2") → queue("3")')
        self.assertEqual((status, out, self.cluster.messages()), (1, "1\n", [b"1"]))
        self.assertIn("failed command: enqueue -- 2; not run: enqueue -- 3", err)

    def test_remove_server_from_list(self):
        for words, member in (
            ("h:9", "h:9"),
            ("h 9", "h:9"),
            ("::1 9", "[::1]:9"),
            ("[::1]:9", "[::1]:9"),
            ("00000000000000FF", "00000000000000ff"),
        ):
            parsed = build_parser().parse_args(["remove_server_from_list", *words.split()])
            self.assertEqual((parsed.action, parsed.member), (cluster.remove, member))
        for words in ([], ["127.0.0.1"], ["127.0.0.1", "x"], ["a:1", "b:2", "c:3"]):
            self.assertEqual(self.run_words("remove_server_from_list", *words)[0], 2)

    def test_help_compat_shows_them(self):
        first_screen = build_parser().format_help()
        self.assertIn("help compat", self.run_words("help", "all")[1])
        text = self.run_words("help", "compat")[1]
        for word in (
            "execute enqueue 1",
            'queue("1") -> queue("2")',
            "remove_server_from_list",
            "zatt import",
        ):
            self.assertNotIn(word, first_screen)
            self.assertIn(word, text)
        self.assertEqual(self.run_words("help", "words"), (0, text, ""))
        for line in ("help compat", "help words"):
            self.assertEqual(self.run_in_process(line)[1], text)


if __name__ == "__main__":
    unittest.main()
