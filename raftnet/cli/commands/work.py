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
    "work", (Section.MESSAGES, 7, "run a worker pool"),
    "Run a pool of worker processes that call a Python function for each message in a queue. The "
    "pool runs until Ctrl-C or SIGTERM.\n\nThe function receives the message, which has .text, "
    ".data and .json(). If the function returns, the message is acknowledged. If it raises an "
    "exception or its process dies, the message is retried after the queue's backoff delay. At "
    "shutdown, messages whose jobs have not started are returned to the queue immediately.", QUEUE,
    argument("function", metavar="MODULE:FUNCTION", help="the function to call; for example, "
             "tasks:send_mail is send_mail in tasks.py, in the current directory or on Python's "
             "import path"),
    argument("--processes", metavar="N", type=kinds.positive, default=4,
             help="number of worker processes (default: 4)"),
    argument("--lease", metavar="TIME", type=kinds.lease, default=30.0, help="if this machine "
             "dies, its messages are redelivered after this time; the pool extends its leases, so "
             "a job can take longer (default: 30s)"),
    argument("--prefetch", metavar="N", type=kinds.message_count, default=1, help="number of "
             "messages that each process leases at once; increase it for very short jobs (default: "
             "1)"),
    argument("--grace", metavar="TIME", type=kinds.wait, default=8.0, help="time that running jobs "
             "get to finish at shutdown; after that, they are stopped and their messages are "
             "returned to the queue (default: 8s)"),
    at_prompt=False, shows_progress=False,
    examples=("work tasks:send_mail -q mail",
              "work tasks:resize -q images --processes 8 --grace 1m"))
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
