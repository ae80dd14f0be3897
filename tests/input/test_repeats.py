"""The programs other than the client also warn if a repeated option discards a value."""

import contextlib
import io
import unittest

from raftnet.web import command as web


def warnings(parser, *words: str) -> list[str]:
    with contextlib.redirect_stderr(io.StringIO()) as errors:
        parser.parse_args(words)
    return [line.partition(": ")[2] for line in errors.getvalue().splitlines()]


class RepeatedOptions(unittest.TestCase):
    def test_web(self):
        self.assertEqual(warnings(web._parser(), "--plots", "a", "--plots", "b",
                                  "--allowed-host", "c", "--allowed-host", "d"),
                         ["--plots was given more than once: using 'b', ignoring 'a'"])

    def test_a_second_pass_is_silent(self):
        parser, words = web._parser(), ["--plots", "a", "--plots", "b"]
        with contextlib.redirect_stderr(io.StringIO()) as errors:
            parser.parse_args(words, parser.parse_args(words))
        self.assertEqual(len(errors.getvalue().splitlines()), 1)


if __name__ == "__main__":
    unittest.main()
