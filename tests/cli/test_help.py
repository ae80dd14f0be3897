"""The help screens: their width, their summaries and their examples."""

import os
import shlex
from unittest import mock

from raftnet.cli import parsers
from raftnet.cli.commands import catalog, completion
from raftnet.cli.nextcommand import PROGRAM
from raftnet.cli.terminal.text import width
from tests.cli.commandlines import CommandLineCase

WITHOUT_EXAMPLES = {"help", "completion", "remove_server_from_list", "zatt"}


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
                    self.assertIn(f"\n  {PROGRAM} {example}\n",
                                  self.run_words("help", *name.split())[1])
                    parsed = parser.parse_args(shlex.split(example.partition(" < ")[0]))
                    self.assertTrue(f"{parsed.command.name} ".startswith(f"{name} "))

    def test_examples_at_the_prompt_can_be_typed_there(self):
        text = self.run_in_process("help enqueue")[1]
        self.assertIn("examples:\n  enqueue -q jobs", text)
        self.assertNotIn(" < ", text)

    def test_the_usage_line_has_only_required_options(self):
        self.assertEqual(self.run_words("help", "extend")[1].splitlines()[0],
                         "usage: mqclient.py extend [OPTION...] --lease TIME RECEIPT [RECEIPT ...]")

    def test_the_shell_completes_compat_only_after_help(self):
        for line, found in (("raftnet help compa", ["compat "]), ("raftnet compa", []),
                            ("raftnet help wor", ["work "])):
            self.assertEqual(completion.answer(1, "", line, parsers.build_parser), found)
