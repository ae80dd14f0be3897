"""mqclient work: runs a worker pool (raftnet/client/workers/) and prints its log."""

import argparse
import signal

from raftnet.cli import arguments as kinds
from raftnet.cli.commands import QUEUE, Commands, Section, argument
from raftnet.cli.exitstatus import DONE, INTERRUPTED
from raftnet.cli.output import Output
from raftnet.client.client import Client

COMMANDS = Commands()


@COMMANDS.add(
    "work", (Section.MESSAGES, 7, "a function for each"),
    "call a function for each message of a queue, in several processes, until Ctrl-C or SIGTERM. "
    "When it returns, its message is acknowledged. When it raises, or its process dies, the "
    "message comes back after the queue's back-off. The function gets the message: message.text, "
    ".data, .json(). What was not begun at the end goes back at once", QUEUE,
    argument("function", metavar="MODULE:FUNCTION", help="as tasks:send_mail, of tasks.py in the "
             "current folder, or of any module that Python finds"),
    argument("--processes", metavar="N", type=kinds.positive, default=4,
             help="how many (default: 4)"),
    argument("--lease", metavar="TIME", type=kinds.lease, default=30.0, help="after this time "
             "others get the messages of a machine that died; while it lives, work may take any "
             "time (default: 30s)"),
    argument("--prefetch", metavar="N", type=kinds.message_count, default=1, help="messages that "
             "each process takes at once: more for very short work (default: 1)"),
    argument("--grace", metavar="TIME", type=kinds.wait, default=8.0, help="what is under way at "
             "the end may take so long; then it is cut off, and goes back (default: 8s)"),
    at_prompt=False, shows_progress=False)
def work(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Run the pool until a signal arrives. The exit status after SIGTERM is 0."""
    import logging  # slow to load, seldom needed

    from raftnet.client.workers.pool import WorkerPool

    class PoolLines(logging.Handler):
        """A handler that prints the pool's log as diagnostics, and tracebacks unchanged."""

        def emit(self, record: logging.LogRecord) -> None:
            line, _, trace = record.getMessage().partition("\n")
            output.say(line)
            if trace:
                output.stderr.write(f"{trace}\n")
                output.stderr.flush()

    pool = WorkerPool(client.queue(arguments.queue), arguments.function, arguments.processes,
                      arguments.lease, arguments.prefetch, arguments.grace)
    logger, handler = logging.getLogger("raftnet"), PoolLines()
    logger.addHandler(handler)
    logger.setLevel(logging.INFO)
    try:
        pool.run()
    finally:
        logger.removeHandler(handler)
    return INTERRUPTED if pool.signal == signal.SIGINT else DONE
