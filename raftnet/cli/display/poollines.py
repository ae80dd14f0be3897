"""What a worker pool logs, as lines of mqclient."""

import logging

from raftnet.cli.output import Output


class PoolLines(logging.Handler):
    """What the pool logs, as mqclient says things; the trace of an exception as Python shows it."""

    def __init__(self, output: Output) -> None:
        super().__init__()
        self._output = output

    def emit(self, record: logging.LogRecord) -> None:
        """A line, and perhaps a trace behind it."""
        line, _, trace = record.getMessage().partition("\n")
        self._output.say(line)
        if trace:
            self._output.stderr.write(f"{trace}\n")
            self._output.stderr.flush()
