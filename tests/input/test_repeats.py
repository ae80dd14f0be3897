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


if __name__ == "__main__":
    unittest.main()
