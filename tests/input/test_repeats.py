"""The programs other than the client also warn if a repeated option discards a value."""

import contextlib
import io
import unittest

from raftnet.localcluster import command as cluster
from raftnet.server import command as node
from raftnet.web import command as web
from raftnet.zatt import settings as zattd


def warnings(parser, *words: str) -> list[str]:
    with contextlib.redirect_stderr(io.StringIO()) as errors:
        parser.parse_args(words)
    return [line.partition(": ")[2] for line in errors.getvalue().splitlines()]


class RepeatedOptions(unittest.TestCase):
    def test_web(self):
        self.assertEqual(
            warnings(
                web._parser(),
                "--plots",
                "a",
                "--plots",
                "b",
                "--allowed-host",
                "c",
                "--allowed-host",
                "d",
            ),
            ["--plots was given more than once: using 'b', ignoring 'a'"],
        )

    def test_node_cluster_and_zattd(self):
        for parser, option, more in (
            (node._parser(), "--data", ["h:1"]),
            (cluster._parser(), "--data", []),
            (zattd.parser(), "-s", []),
        ):
            with self.subTest(parser.prog):
                self.assertRegex(
                    "\n".join(warnings(parser, *more, option, "a", option, "b")),
                    r"^\S+ was given more than once: using 'b', ignoring 'a'$",
                )

    def test_a_second_pass_is_silent(self):
        parser, words = web._parser(), ["--plots", "a", "--plots", "b"]
        with contextlib.redirect_stderr(io.StringIO()) as errors:
            parser.parse_args(words, parser.parse_args(words))
        self.assertEqual(len(errors.getvalue().splitlines()), 1)


if __name__ == "__main__":
    unittest.main()
