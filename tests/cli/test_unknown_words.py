"""Words that are not commands: known ones and typos get the right command, others no guess."""

import contextlib
import io
import unittest

from raftnet.cli import parsers
from raftnet.cli.commands import PROGRAMS, catalog, helptopics
from raftnet.cli.editing import completion
from raftnet.cli.editing.unknownwords import OTHER_WORDS, not_a_command
from raftnet.cli.nextcommand import PROGRAM
from raftnet.input.suggestions import did_you_mean, likely_names, plain_word
from tests.cli.commandlines import CommandLineCase

PARSER = parsers.build_parser()
COMMANDS = [*parsers.commands_of(PARSER), *PROGRAMS]
KNOWN = {
    "dashboard": "web",
    "flower": "web",
    "serve": "cluster, node or web",
    "worker": "work",
    "start": "cluster or node",
    "retry": "redrive or promote",
    "requeue": "redrive or nack",
    "dlq": "inspect --state dead or redrive",
    "resume": "unpause",
    "restore": "node --restore",
    "health": "why",
    "login": "token",
    "version": f"{PROGRAM} --version",
    "LPUSH": "enqueue",
    "list_queues": "queues",
    "delete-message": "ack",
    "rm": "cancel, delete or kv delete",
    "kv set": "put",
    "kv watch": "watch key",
    "token rm": "revoke",
    "token new": "create",
    "shards list": "shards without a subcommand",
    "shards mv": "move",
    "secret generate": "new",
}
TYPOS = {
    "enqeue": "enqueue",
    "statsu": "status",
    "STATUS": "status",
    "clsuter": "cluster",
    "wbe": "web",
    "deq": "dequeue",
    "dnqueue": "enqueue or dequeue",
    "request-log": "request_log",
    "subscribtons": "subscriptions",
    "kv lsit": "list",
    "token craete": "create",
    "shards rebalence": "rebalance",
    "secret nwe": "new",
}
# fmt: off
UNKNOWN = ["upgrade", "stop", "test", "install", "deploy", "reload", "reset", "shell", "fork",
           "batch", "insert", "mv", "x", "", "logout", "migrate", "select", "events", "report",
           "shutdown", "search_all", "unlock", "update"]
# fmt: on


class UnknownWords(CommandLineCase):
    def errors(self, line):
        """Return the error's last line in the shell and at the prompt, without and with `help`."""
        found = []
        for words in (line.split(" "), ["help", *line.split(" ")]):
            status, out, err = self.run_words(*words)
            self.assertEqual((status, out), (2, ""))
            with contextlib.redirect_stderr(stderr := io.StringIO()):
                told = self.run_in_process(" ".join(f"'{word}'" for word in words))[1]
            found += [err.splitlines()[-1], (told + stderr.getvalue()).splitlines()[-1]]
        return found[::2] if line.startswith("secret ") else found  # not at the prompt

    def prompt(self):
        """Return the test's only prompt, because opening one builds every parser."""
        if not hasattr(self, "opened"):
            self.opened = super().prompt()
        self.opened[0].stdout.truncate(0)
        self.opened[0].stdout.seek(0)
        return self.opened

    def test_known_words_and_typos_get_their_command(self):
        for line, meant in (KNOWN | TYPOS).items():
            with self.subTest(line):
                for error in self.errors(line):
                    self.assertIn(f"; did you mean {meant}?", error)

    def test_other_words_get_only_a_pointer(self):
        for word in UNKNOWN:
            with self.subTest(word):
                self.assertEqual(
                    [error.partition(" is not a command; ")[2] for error in self.errors(word)],
                    [f"`{PROGRAM} help` lists the commands", "`help` lists the commands"] * 2,
                )

    def test_other_words_get_the_list_of_subcommands(self):
        for line in ("kv lease", "token rotate", "shards restore", "secret renew", "secret list"):
            with self.subTest(line):
                for error in self.errors(line):
                    self.assertIn("; choose from ", error)

    def test_a_program_after_options_or_at_the_prompt_says_what_to_run(self):
        for name in PROGRAMS:
            self.assertIn(
                f"run `{PROGRAM} {name} [OPTION...]`",
                self.run_words("-s", "127.0.0.1:5001", name)[2],
            )
            self.assertIn(
                f"run it from your shell, as `{PROGRAM} {name}`", self.run_in_process(name)[1]
            )
        self.assertIn("run it from your shell", self.run_in_process("help lock")[1])


class Table(unittest.TestCase):
    def test_every_suggested_command_exists(self):
        for parent, table in OTHER_WORDS.items():
            for command in table.keys() - {"shards without a subcommand", "watch key"}:
                with self.subTest(parent=parent, command=command):
                    words = [*parent.split(), *command.removeprefix(PROGRAM).split()]
                    if words[0] in PROGRAMS:
                        if words[1:]:
                            self.assertIn(words[1], helptopics.explain(PARSER, words))
                        continue
                    place = completion.find_place(PARSER, words)
                    self.assertIsNotNone(place)
                    for option in (word for word in words if word.startswith("--")):
                        self.assertIn(option, completion.options_of(place.parser))

    def test_every_word_can_be_reached(self):
        self.assertEqual(set(OTHER_WORDS), {"", *catalog.PARENTS})
        for parent, table in OTHER_WORDS.items():
            names = completion.subcommands(completion.find_place(PARSER, parent.split()).parser)
            for word in " ".join(table.values()).split():
                self.assertEqual(plain_word(word), word)
                self.assertNotIn(word, [*names, *PROGRAMS])


class Typos(unittest.TestCase):
    def test_every_swapped_doubled_or_missing_letter_is_corrected(self):
        known = " ".join(OTHER_WORDS[""].values()).split()
        for name in COMMANDS:
            for at in range(1, len(name)):
                before, letter, after = name[:at], name[at], name[at + 1 :]
                typos = {before[:-1] + letter + before[-1] + after, before + 2 * letter + after}
                typos |= {before + after} if len(name) > 4 else set()
                for typo in typos - {*COMMANDS, *known}:
                    self.assertRegex(not_a_command(typo, COMMANDS, False), rf"mean .*\b{name}\b")

    def test_options_follow_the_same_rules(self):
        options = ["--wait", "--timeout", "--resume", "--queue", "-q", "-n"]
        for typed, meant in (
            ("--wiat", ["--wait"]),
            ("--wait-time", ["--wait"]),
            ("-Q", ["-q"]),
            ("--visibility-timeout", []),
            ("--retries", []),
            ("--result", []),
            ("-x", []),
        ):
            self.assertEqual(likely_names(typed, options), meant, typed)

    def test_many_equally_likely_names_are_no_guess(self):
        self.assertEqual(did_you_mean("max", ["max-aa", "max-bb", "max-cc", "max-dd"]), "")
