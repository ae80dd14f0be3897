"""The lines of `dequeue`, with a hint if they cannot be read back as the same messages."""

from collections.abc import Sequence

from raftnet import CLIENT_COMMAND
from raftnet.cli.output import Output
from raftnet.cli.terminal.results import body_lines


class PlainLines:
    """Writes the plain lines of one command, and says once if they are ambiguous."""

    def __init__(self, output: Output) -> None:
        self._output = output
        self._count = 0
        self._has_line_feed = False

    def write(self, lines: Sequence[bytes]) -> None:
        """Write a line for each message."""
        data = body_lines(lines)
        self._output.write(data)
        self._count += len(lines)
        self._has_line_feed = self._has_line_feed or data.count(b"\n") > len(lines)
        if self._has_line_feed and self._count > 1 and not self._output.stdout.isatty():
            self._output.say_once(
                "a message contains a line feed, so the lines are not one for each message: "
                f"use --json, or save a queue with `{CLIENT_COMMAND} export`"
            )
