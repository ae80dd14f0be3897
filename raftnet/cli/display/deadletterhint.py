"""A hint on stderr for a user who looks at a queue whose messages are in its dead-letter queue.

The hint never changes stdout or the exit status. Commands that scripts poll (`size`, `dequeue`, and
any command with --json) get it only if stderr is a terminal, because it costs two more reads.
"""

import argparse
import shlex

from raftnet.cli.output import Output
from raftnet.client.client import Client
from raftnet.client.values.checks import to_bytes
from raftnet.errors import RaftnetError
from raftnet.input.shellwords import queue_option
from raftnet.report.jsonforms import default_dead_letter
from raftnet.wire.queuecommands import Setting


def say_hint(client: Client, arguments: argparse.Namespace, output: Output, status: int) -> None:
    """Name the dead-letter queue if it holds messages, after a command ended with `status`."""
    if status in arguments.command.dead_letter_hint:
        say_dead_letters(client, arguments, output)


def say_dead_letters(
    client: Client, arguments: argparse.Namespace, output: Output, advice: str = ""
) -> None:
    """Name the dead-letter queue if it holds messages. `advice` replaces the usual commands."""
    if (output.as_json or arguments.command.is_polled) and not output.stderr.isatty():
        return
    local = getattr(arguments, "local", None)
    try:
        name = dead_letter_queue(client, arguments.queue, local)
        count = client.queue(name).size(local).messages if name else 0
    except RaftnetError:
        return
    if count:
        option = queue_option(to_bytes(name)) or "-q QUEUE"
        advice = advice or f"show with `inspect {option}`, retry with `redrive {option}`"
        output.say_command(
            f"the dead-letter queue of {shlex.quote(arguments.queue)} holds {count} "
            f"message{'s' * (count != 1)}: {advice}"
        )


def dead_letter_queue(client: Client, queue: str, local: str | None) -> str:
    """Return the name of the queue's dead-letter queue, or "" if it has none."""
    configured = client.queue(queue).describe(local).settings[Setting.DEAD_LETTER]
    name = configured if isinstance(configured, bytes) else b""
    return (name or default_dead_letter(to_bytes(queue))).decode("utf-8", "surrogateescape")
