"""An abbreviated option keeps the meaning that it had before newer options were added."""

import argparse
import unittest

from raftnet.cli import parsers
from raftnet.localcluster import command as localcluster
from raftnet.zatt import settings
from tests.cli.test_completion import all_parsers

NEWER = {
    "--secret",
    "--time-limit",
    "--concurrency",
    "--max-jobs",
    "--setup",
    "--burst",
    "--quiet",
    "--log-format",
    "--group",
    "--keep",
    "--group-limit",
    "--max-leased",
    "--rate",
    "--result",
    "--state",
    "--aws",
    "--shards",
    "--no-tracebacks",
    "--running",
    "--preload",
    "--history",
    "--history-size",
}
TOKEN = f"{'ab' * 16}:1"


class AbbreviationTest(unittest.TestCase):
    def test_every_prefix_of_every_parser(self):
        programs = (
            parsers.build_parser(),
            parsers.build_prompt_parser(),
            settings.parser(),
            localcluster._parser(),
        )
        for parser in (each for program in programs for each in all_parsers(program)):
            before = argparse.ArgumentParser(add_help=False)
            names = set(parser._option_string_actions)
            self.assertIn("--secret", names, parser.prog)
            for name in names - NEWER:
                before.add_argument(name)
            for prefix in {name[:end] for name in names for end in range(3, len(name) + 1)}:
                old, new = (
                    {found[1] for found in each._get_option_tuples(prefix)}
                    for each in (before, parser)
                )
                added = {name for name in names & NEWER if name.startswith(prefix)}
                self.assertEqual(new, old or added, (parser.prog, prefix))

    def test_typed(self):
        for option in ("--s", "--se"):
            for words in (
                [option, "h:1", "size"],
                ["size", option, "h:1"],
                ["kv", "get", "k", f"{option}=h:1"],
            ):
                self.assertEqual(parsers.build_parser().parse_args(words).servers, ["h:1"])
            self.assertEqual(
                parsers.build_prompt_parser().parse_args(["members", option, "h:1"]).set, ["h:1"]
            )
        for words in (["ack", "1:1", "--r"], ["ack", "1:1", "--res"], ["configure", "-qa", "--r"]):
            self.assertIsNotNone(parsers.build_parser().parse_args([*words, TOKEN]).resume)
        self.assertEqual(settings.parser().parse_args(["--s", "folder"]).storage, "folder")


if __name__ == "__main__":
    unittest.main()
