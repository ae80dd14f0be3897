"""mqclient work: a worker pool (raftnet/client/workers/), and what it says."""

import argparse
import signal
from collections.abc import Callable

from raftnet.cli import arguments as kinds
from raftnet.cli.output import Output
from raftnet.cli.terminal.interrupts import INTERRUPTED
from raftnet.client.client import Client

_DONE = 0
_TEXT = """call a function for each message of a queue, in several processes, until Ctrl-C or
SIGTERM. When it returns, its message is acknowledged. When it raises, or its process dies, the
message comes back after the queue's back-off. The function gets the message: message.text, .data,
.json(). What was not begun at the end goes back at once"""


def add_command(command: Callable[..., argparse.ArgumentParser], queue: int) -> None:
    """The parser of `work`; `command(name, action, text, queue)` makes one."""
    parser = command("work", work, " ".join(_TEXT.split()), queue=queue)
    add = parser.add_argument
    add("function", metavar="MODULE:FUNCTION", help="as tasks:send_mail, of tasks.py in the "
        "current folder, or of any module that Python finds")
    add("--processes", metavar="N", type=kinds.positive, default=4, help="how many (default: 4)")
    add("--lease", metavar="TIME", type=kinds.lease, default=30.0, help="after this time others "
        "get the messages of a machine that died; while it lives, work may take any time (default: "
        "30s)")
    add("--prefetch", metavar="N", type=kinds.message_count, default=1, help="messages that each "
        "process takes at once: more for very short work (default: 1)")
    add("--grace", metavar="TIME", type=kinds.wait, default=8.0, help="what is under way at the "
        "end may take so long; then it is cut off, and goes back (default: 8s)")


def work(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Until a signal: 0 after SIGTERM."""
    import logging  # slow to load, seldom needed

    from raftnet.cli.display.poollines import PoolLines
    from raftnet.client.workers.pool import WorkerPool
    pool = WorkerPool(client.queue(arguments.queue), arguments.function, arguments.processes,
                      arguments.lease, arguments.prefetch, arguments.grace)
    logger, handler = logging.getLogger("raftnet"), PoolLines(output)
    logger.addHandler(handler)
    logger.setLevel(logging.INFO)
    try:
        pool.run()
    finally:
        logger.removeHandler(handler)
    return INTERRUPTED if pool.signal == signal.SIGINT else _DONE
