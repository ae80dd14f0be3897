"""The action log on a terminal: colours, and a line below that is rewritten in place."""

import io
import re
import unittest
from unittest import mock

from raftnet.node.logs.actionlog import DEBUG, WARNING, ActionLog
from raftnet.node.logs.terminal import is_capable

ADDRESS = "localhost:5001"


class Terminal(io.StringIO):
    """A stream that is one, as wide as in test_a_narrow_terminal."""

    def isatty(self):
        return True


def screen(written: str) -> list[str]:
    """The lines that a terminal shows after that text."""
    lines, line = [], ""
    for piece in re.findall(r"\r\x1b\[K|\n|\x1b\[[\d;]*m|[^\r\n\x1b]+", written):
        if piece == "\n":
            lines.append(line)
            line = ""
        elif piece == "\r\x1b[K":
            line = ""
        elif not piece.startswith("\x1b"):
            line += piece
    return [*lines, line]


class TerminalTest(unittest.TestCase):
    def setUp(self):
        self.stream = Terminal()
        self.now = 100.0
        for patch in (
            mock.patch("raftnet.node.logs.actionlog.time.monotonic", lambda: self.now),
            mock.patch("raftnet.node.logs.actionlog._STOP_WAIT_S", 30.0),
            mock.patch.dict("os.environ", {"TERM": "xterm", "NO_COLOR": ""}),
        ):
            patch.start()
            self.addCleanup(patch.stop)
        self.beats = 0

    def log(self, **settings) -> ActionLog:
        log = ActionLog(ADDRESS, stream=self.stream, **settings)
        log.state = lambda: "leader term 3"
        log.live = lambda: f"beat {self.beats}"
        return log

    def beat(self, log: ActionLog) -> None:
        """A second later."""
        self.now += 1.1
        self.beats += 1
        log.tick()

    def written(self, log: ActionLog) -> str:
        log.stop()
        return self.stream.getvalue()

    def test_the_last_line_is_rewritten_and_events_stay(self):
        log = self.log()
        self.beat(log)
        log.say("role leader", "elected leader")
        for _ in range(50):
            log.say("heartbeat sent", "heartbeat sent to 2 nodes")
            self.beat(log)
        log.say("peer gone", "h:2 has gone")
        written = self.written(log)
        self.assertEqual(
            [re.sub(r"\d\d:\d\d:\d\d", "T", line) for line in screen(written)],
            [
                f"[{ADDRESS}] [T] leader term 3: elected leader",
                f"[{ADDRESS}] [T] leader term 3: h:2 has gone",
                "",
            ],
        )
        before = written[: written.rindex("\r\x1b[K")]  # the end takes the line away
        self.assertRegex(screen(before)[-1], r"^\[..:..:..\] leader term 3: beat 51$")

    def test_colours_and_none_of_them(self):
        for variable, shown in (("", True), ("1", False)):
            with (
                self.subTest(NO_COLOR=variable),
                mock.patch.dict("os.environ", {"NO_COLOR": variable}),
            ):
                self.stream = Terminal()
                log = self.log()
                log.say("silence", "h:2 is silent", level=WARNING)
                text = self.written(log)
                self.assertEqual("\x1b[1;32mleader\x1b[0m" in text, shown)
                self.assertEqual("\x1b[33m" in text, shown)
                self.assertIn("WARNING: h:2 is silent", text)

    def test_a_narrow_terminal(self):
        """A line that wraps could not be taken back."""
        with mock.patch("raftnet.node.logs.terminal.TerminalHandler._columns", lambda handler: 30):
            log = self.log()
            self.beat(log)
            log.say("role leader", "elected leader, in a text that is longer than 30 columns")
            written = self.written(log)
        live = screen(written[: written.index("elected")].rpartition("\r\x1b[K")[0])[-1]
        self.assertEqual(len(live), 29)
        self.assertIn("longer than 30 columns", written)

    def test_ten_entries_a_second(self):
        log = self.log()
        calls = []
        for number in range(100):
            log.say("executed entries", lambda n: calls.append(n) or f"entry {n}", number)
        log.say("executed entries", lambda: "")
        self.beat(log)
        lines = screen(self.written(log))
        self.assertEqual(sum(": entry " in line for line in lines), 10)
        self.assertEqual(calls, list(range(10)), "a text that nobody reads is not made")
        self.assertTrue(
            any("executed entries: suppressed 91 more lines in the last second" in x for x in lines)
        )

    def test_what_says_nothing_takes_no_room(self):
        log = self.log()
        for _ in range(100):
            log.say("executed entries", lambda: "")
        log.say("executed entries", lambda: "entry 5")
        self.assertIn("entry 5", self.written(log))

    def test_everything_and_simple_terminals_get_plain_lines(self):
        for settings, term in (
            ({"everything": True}, "xterm"),
            ({"level": DEBUG}, "xterm"),
            ({"form": "file"}, "xterm"),
            ({}, "dumb"),
        ):
            with self.subTest(**settings, term=term), mock.patch.dict("os.environ", {"TERM": term}):
                self.stream = Terminal()
                log = self.log(**settings)
                self.beat(log)
                log.say("role leader", "elected leader")
                self.assertNotIn("\x1b", self.written(log))
                self.assertEqual(self.stream.getvalue().count("\n"), 1)

    def test_a_closed_stream(self):
        self.assertFalse(is_capable(None))


if __name__ == "__main__":
    unittest.main()
