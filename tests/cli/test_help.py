"""The help screens: their width, their summaries and their examples."""

import contextlib
import io
import os
import re
import shlex
from unittest import mock

from raftnet.cli import parsers
from raftnet.cli.commandline import main
from raftnet.cli.commands import catalog, completion
from raftnet.cli.editing.completion import options_of
from raftnet.cli.nextcommand import PROGRAM
from raftnet.cli.terminal.text import width
from tests.cli.commandlines import CommandLineCase

WITHOUT_EXAMPLES = {"help", "completion", "remove_server_from_list", "zatt"}


def listed(text):
    """Return the names of the commands in an overview."""
    return re.findall(r"(?m)^  ([a-z_]+) ", text)


class Help(CommandLineCase):
    def setUp(self):
        super().setUp()
        self.enterContext(mock.patch.dict(os.environ, COLUMNS="80"))

    def test_every_screen_fits_80_columns(self):
        for topic in ("", "all", "compat", *catalog.load()):
            with self.subTest(topic):
                status, out, _ = self.run_words("help", *topic.split())
                self.assertEqual(status, 0)
                for line in out.splitlines():
                    self.assertLessEqual(width(line), 80, line)

    def test_every_description_starts_with_a_sentence(self):
        for name, command in catalog.load().items():
            with self.subTest(name):
                self.assertRegex(command.description, r"^[A-Z].*?\.(\s|$)")

    def test_every_example_is_shown_and_parses(self):
        parser = parsers.build_parser()
        for name, command in catalog.load().items():
            self.assertEqual(not command.examples, name in WITHOUT_EXAMPLES, name)
            for example in command.examples:
                with self.subTest(example):
                    self.assertIn(
                        f"\n  {PROGRAM} {example}\n", self.run_words("help", *name.split())[1]
                    )
                    command_line = re.split(" [<>] ", example)[0]
                    parsed = parser.parse_args(shlex.split(command_line))
                    self.assertTrue(f"{parsed.command.name} ".startswith(f"{name} "))

    def test_examples_at_the_prompt_can_be_typed_there(self):
        text = self.run_in_process("help enqueue")[1]
        self.assertIn("examples:\n  enqueue -q jobs", text)
        self.assertNotIn(" < ", text)

    def test_the_usage_line_has_only_required_options(self):
        self.assertEqual(
            self.run_words("help", "extend")[1].splitlines()[0],
            "usage: mqclient.py extend [OPTION...] --lease TIME RECEIPT [RECEIPT ...]",
        )

    def test_the_first_screen_has_the_everyday_commands(self):
        text = self.run_words("help")[1]
        for option in ("-h", "--help"):
            with contextlib.redirect_stdout(out := io.StringIO()), self.assertRaises(SystemExit):
                main([option])
            self.assertEqual(out.getvalue(), text)
        self.assertEqual(listed(text), list(catalog.EVERYDAY))
        self.assertEqual(listed(text)[0], "cluster")
        self.assertLessEqual(len(listed(text)), 16)
        self.assertLessEqual(len(text.splitlines()), 30)
        self.assertIn(f"`{PROGRAM} help all` shows the other commands", text)

    def test_the_first_screen_names_every_option(self):
        text = self.run_words("help")[1]
        self.assertEqual(
            set(re.findall(r"(?m)(?:^  |, )(--?[a-z][\w-]*)", text)),
            set(options_of(parsers.build_parser())),
        )

    def test_help_all_has_every_command_option_and_exit_status(self):
        text = self.run_words("help", "all")[1]
        parser = parsers.build_parser()
        self.assertCountEqual(
            listed(text.partition("\noptions:")[0]),
            ["cluster", "node", "web", *parsers.commands_of(parser)],
        )
        for words in (*options_of(parser), "zattd", "\n  4  timeout", "A TIME is"):
            self.assertIn(words, text)

    def test_the_prompt_lists_the_same_commands_if_it_has_them(self):
        has = parsers.commands_of(parsers.build_prompt_parser())
        text = self.run_in_process("help")[1]
        self.assertEqual(listed(text), [name for name in catalog.EVERYDAY if name in has])
        self.assertIn("`help all` shows the other commands", text)

    def test_keep_stores_a_result_and_does_not_define_a_job(self):
        for name, words in (
            ("enqueue", "store the result of each message's job"),
            ("result", "A result is stored only if the message was enqueued with"),
            ("cancel", "A job with a stored result fails"),
        ):
            self.assertIn(words, " ".join(self.run_words("help", name)[1].split()))

    def test_the_shell_completes_topics_only_after_help(self):
        for line, found in (
            ("raftnet help compa", ["compat "]),
            ("raftnet compa", []),
            ("raftnet help wor", ["work "]),
            ("raftnet help al", ["all "]),
            ("raftnet al", []),
            ("raftnet clu", ["cluster "]),
            ("raftnet help clu", ["cluster "]),
        ):
            self.assertEqual(completion.answer(1, "", line, parsers.build_parser), found)
