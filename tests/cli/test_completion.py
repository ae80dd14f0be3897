"""What Tab offers, what a wrong word is like, and the commands by groups."""

import argparse
import contextlib
import io
import os
import re
import tempfile
import unittest
import unittest.mock
from collections.abc import Iterator
from dataclasses import replace

from raftnet.cli import parsers
from raftnet.cli.commands import catalog
from raftnet.cli.editing import completion, typedline
from raftnet.cli.editing.completion import Names
from raftnet.cli.terminal.text import columns, width
from raftnet.client import Client
from raftnet.client.core.endpoint import endpoint_of
from raftnet.input.suggestions import did_you_mean
from tests.cli.commandlines import CommandLineCase
from tests.support import fakenode

PARSER = parsers.build_parser()
UNLISTED = {"remove_server_from_list", "zatt"}


def offered(line: str, names: Names | None = None) -> list[str]:
    return completion.complete(PARSER, typedline.read(line), names)


def all_parsers(parser: argparse.ArgumentParser = PARSER) -> Iterator[argparse.ArgumentParser]:
    yield parser
    for each in (completion.subcommands(parser) or {}).values():
        yield from all_parsers(each)


class OutOfTheParsers(unittest.TestCase):
    def test_commands_options_choices(self):
        for line, found in (
            ("deq", ["dequeue "]),
            ("-s h:1 --timeout 5 deq", ["dequeue "]),
            ("remove", ["remove "]),
            ("dequeue --w", ["--wait "]),
            ("dequeue -- --w", []),
            ("dequeue --wait ", []),
            ("dequeue --lease --w", []),
            ("kv p", ["put "]),
            ("kv put --if-a", ["--if-absent "]),
            ("configure --ov re", ["refuse "]),
            ("configure --overflow=de", ["--overflow=dead-letter "]),
            ("nonsense ", []),
            ("watch p", ["prefix "]),
            ("completion z", ["zsh "]),
            ("dequeue x", []),
            ("completion bash --c", []),
        ):
            with self.subTest(line):
                self.assertEqual(offered(line), found)
        self.assertEqual(len(offered("")), len(parsers.commands_of(PARSER)) - len(UNLISTED))

    def test_the_servers_on_the_line_are_asked(self):
        for words in (["-s", "h:1", "size"], ["size", "--servers=h:1"], ["--ser=h:1", "size"]):
            self.assertEqual(completion.find_place(PARSER, words).servers, "h:1")

    def test_files(self):
        with tempfile.TemporaryDirectory() as folder:
            os.mkdir(os.path.join(folder, "a b"))
            for name in ("a b/list.json", "a c", ".hidden"):
                with open(os.path.join(folder, name), "w", encoding="utf-8"):
                    pass
            self.assertEqual(
                offered(f"execute {folder}/"), [f"{folder}/a\\ b/", f"{folder}/a\\ c "]
            )
            self.assertEqual(offered(f"execute '{folder}/a b/l"), [f"'{folder}/a b/list.json' "])
            self.assertEqual(offered(f"backup {folder}/.h"), [f"{folder}/.hidden "])
            self.assertEqual(offered(f"backup {folder}/none/"), [])

    def test_what_each_argument_takes_is_known(self):
        """A new one with a name in the cluster has one of these words in its help."""
        plain = {
            "MESSAGE",
            "TIME",
            "SIZE",
            "COUNT",
            "N",
            "TOKEN",
            "ID",
            "0..7",
            "NAME",
            "RECEIPT",
            "TEXT",
            "INDEX",
            "VALUE",
            "OLD",
            "NEW",
            "V",
            "MODULE:FUNCTION",
            "COMMAND",
            "NEW_NAME",
            "GROUP",
            "RATE",
            "RULE",
            "CURSOR",
            "ENDPOINT",
            "EVENT",
        }
        for parser in all_parsers():
            for action in parser._actions:
                if action.nargs != 0 and action.choices is None and action.help != "==SUPPRESS==":
                    self.assertIn(action.metavar, plain | set(completion._TAKES), parser.prog)


class OutOfTheCluster(CommandLineCase):
    """The nodes here are older than statistics, which newer ones are asked for (test_shells.py)."""

    def setUp(self):
        super().setUp()
        for queue in ("jobs:mail", "jobs:pay", "my queue", "队列", "new\nline"):
            self.run_words("enqueue", "-q", queue, "x")
        for key in ("colour", "cost"):
            self.run_words("kv", "put", key, "x")
        self.enterContext(unittest.mock.patch.object(completion, "LIMIT_S", 30.0))
        self.names = Names(endpoint_of(self.follower.address))
        self.addCleanup(self.names.close)

    def test_queues_keys_and_nodes(self):
        nodes = [f"{node.address} " for node in (self.leader, self.follower)]
        for line, found in (
            ("size -q jobs:p", ["jobs:pay "]),
            ("size -q m", ["my\\ queue "]),
            ("size -q 'm", ["'my queue' "]),
            ("size -q 队", ["队列 "]),
            ("size -q new", []),
            ("cancel -q jobs:p", ["jobs:pay "]),
            ("inspect --state re", ["ready ", "retrying "]),
            ("redrive --to jobs:m", ["jobs:mail "]),
            ("kv get cos", ["cost "]),
            ("kv get cost ", []),
            ("watch queue my", ["my\\ queue "]),
            ("watch key col", ["colour "]),
            ("kv list c", ["colour ", "cost "]),
            ("transfer ", nodes),
            ("members --set h:1,", [f"h:1,{node}" for node in nodes]),
        ):
            with self.subTest(line):
                self.assertEqual(offered(line, self.names), found)

    def test_more_than_are_asked_for_have_nothing_in_common(self):
        with unittest.mock.patch.object(completion, "NAMES_MAX", 2):
            self.assertEqual(offered("kv get c", self.names), ["c", "colour ", "cost "])

    def test_nobody_answers(self):
        self.leader.script += [fakenode.SILENT_AFTER] * 99
        with unittest.mock.patch.object(completion, "LIMIT_S", 0.05):
            names = Names(endpoint_of(self.follower.address))
            self.addCleanup(names.close)
            self.assertEqual(offered("size -q ", names), [])

    def test_at_the_prompt(self):
        prompt, _ = self.prompt()
        for line, text, found in (
            ("deq", "deq", ["dequeue "]),
            ("exi", "exi", ["exit "]),
            ("help en", "en", ["enqueue "]),
            ("help comp", "comp", ["compat "]),
            ("help kv g", "g", ["get "]),
            ("help al", "al", ["all "]),
            ("help clu", "clu", ["cluster "]),
            ("al", "al", []),
            ("compl", "compl", []),
            ("size -q 'my qu", "qu", ["queue' "]),
        ):
            prompt._names = self.names
            self.assertEqual(prompt.completions(line, text), found)


class Helping(CommandLineCase):
    def test_every_command_has_a_place_and_all_fit_on_a_screen(self):
        placed = {name: each.summary for name, each in catalog.load().items() if each.summary}
        self.assertEqual(len({summary[:2] for summary in placed.values()}), len(placed))
        self.assertEqual(set(placed), set(parsers.commands_of(PARSER)) - UNLISTED)
        lines = self.run_in_process("help")[1].splitlines()
        self.assertLess(len(lines), 24)
        for line in (
            *lines,
            *PARSER.format_help().splitlines()[:-1],  # without the manual's path
            *PARSER.format_full_help().splitlines(),
        ):
            self.assertLessEqual(width(line), 79, line)
        with_summaries = self.run_in_process("help all")[1]
        for name in set(parsers.commands_of(parsers.build_prompt_parser())) - UNLISTED:
            self.assertEqual(
                any(line.startswith(f"  {name} ") for line in lines), name in catalog.EVERYDAY, name
            )
            self.assertIn(placed[name][2], with_summaries)

    def test_did_you_mean(self):
        for words, text in (
            (["enqeue", "x"], "'enqeue' is not a command; did you mean enqueue?"),
            (["push", "x"], "did you mean enqueue?"),
            (["get", "a"], "did you mean kv get?"),
            (["nonsense"], "is not a command; `python3 mqclient.py help` lists the commands"),
            (["kv", "gte", "x"], "'gte' is not a subcommand of kv; did you mean get?"),
            (["kv", "set", "a", "b"], "'set' is not a subcommand of kv; did you mean put?"),
            (["kv", "rm", "a"], "did you mean delete?"),
            (["set", "a"], "mean kv put?"),
            (["help", "kv", "set"], "'set' is not a subcommand of kv; did you mean put?"),
            (["help", "enqeue"], "'enqeue' is not a command; did you mean enqueue?"),
            (["help", "compt"], "did you mean compat?"),
            (["kv", "xyz"], "choose from get, put, delete, list, cas"),
            (["size", "--lcoal", "h:1"], "did you mean --local?"),
            (["dequeue", "wait", "5"], "did you mean --wait?"),
            (["configure", "-q", "a", "--overflow", "refus"], "did you mean refuse?"),
        ):
            with self.subTest(words):
                status, _, err = self.run_words(*words)
                self.assertEqual(status, 2)
                self.assertIn(text, err)
                with contextlib.redirect_stderr(err := io.StringIO()):
                    told = self.run_in_process(" ".join(words))[1]
                self.assertIn(text.replace("python3 mqclient.py ", ""), told + err.getvalue())
        self.assertEqual(did_you_mean("zzz", ["size", "kv"]), "")

    def test_help_is_a_command(self):
        for topic in ([], ["enqueue"], ["kv"], ["kv", "put"], ["work"], ["help"]):
            with self.subTest(topic):
                wanted = completion.find_place(PARSER, topic).parser.format_help()
                self.assertEqual(self.run_words("help", *topic), (0, wanted, ""))
        self.assertIn("accepted for compatibility", self.run_words("--json", "help", "words")[1])
        self.assertIn("everyday commands:\n  enqueue ", self.run_in_process("help help")[1])

    def test_help_of_the_other_programs(self):
        for name, option in (("node", "--join"), ("cluster", "--no-web")):
            status, out, err = self.run_words("help", name)
            self.assertEqual((status, err), (0, ""))
            self.assertIn(option, out)
        self.assertIn("--listen", self.run_in_process("help web")[1])

    def test_help_of_a_word(self):
        self.assertIn("Print a key's value", self.run_in_process("help kv get")[1])
        self.assertIn("did you mean enqueue?", self.run_in_process("help enqeue")[1])


def cells(lines):
    return [re.split("  +", line) for line in lines]


class Tables(CommandLineCase):
    def test_wide_characters_line_up(self):
        for text, wide in (
            ("ab", 2),
            ("队列", 4),
            ("größe", 5),
            ("e\u0301", 1),
            ("🐇", 2),
            ("❤\ufe0f", 2),
            ("👩\u200d👩\u200d👧", 2),
            ("🇩🇪", 2),
            ("\u1100\u1161\u11a8", 2),
            ("ａ", 2),
            ("a\u200bb", 2),
        ):
            self.assertEqual(width(text), wide, text)
        self.assertEqual(
            columns([("队列", "1 "), ("e\u0301a", "2"), ("abcdef", "")]),
            ["队列    1 ", "e\u0301a      2", "abcdef"],
        )

    def test_members_are_sorted_and_fit_the_terminal(self):
        addresses = ["192.168.56.9:5001", "192.168.56.10:900", "192.168.56.10:5001"]
        with Client([self.leader.address]) as client:
            status = client.leader_status()
        members = [
            replace(status.members[0], address=address, rtt_ms=1, rtt_slow_ms=2)
            for address in reversed(addresses)
        ]
        status = replace(status, members=members, address=addresses[0], target=addresses)
        self.enterContext(unittest.mock.patch.object(Client, "leader_status", return_value=status))
        piped = self.run_words("members")[1].splitlines()
        self.assertEqual(
            cells(piped)[0],
            ["ADDRESS", "NODE", "KIND", "MATCH", "SILENT", "ROUND TRIP", "REACHABLE"],
        )
        titles = ["ADDRESS", "NODE", "KIND", "MATCH", "LAST SEEN", "RTT", "REACHABLE"]
        for limit in (50, 80, 200):
            with (
                self.subTest(limit),
                unittest.mock.patch(
                    "os.get_terminal_size", return_value=os.terminal_size((limit, 24))
                ),
            ):
                shown = self.run_on_terminal("members")[1].splitlines()
                lines = shown[next(at for at, line in enumerate(shown) if "KIND" in line) :]
                self.assertLessEqual(max(map(len, lines)), limit)
                self.assertEqual([line.split()[0] for line in lines[1:4]], addresses)
                self.assertRegex(lines[1], "voter, leader .* yes$" if limit > 50 else "leader")
                self.assertEqual("NODE" in lines[0], limit > 50)
                self.assertEqual(cells(lines) == [titles, *cells(piped[1:])], limit == 200)

    def test_on_a_terminal_only(self):
        for queue in ("队列", "q"):
            self.run_words("enqueue", "-q", queue, "x")
        self.assertEqual(self.run_words("queues")[1], "q\t1\n队列\t1\n")
        self.assertIn("\nq     1\n队列  1\n", self.run_on_terminal("queues")[1])


if __name__ == "__main__":
    unittest.main()
