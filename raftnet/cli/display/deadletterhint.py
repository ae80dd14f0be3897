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
from raftnet.report.jsonforms import default_dead_letter
from raftnet.wire.queuecommands import Setting


def say_hint(client: Client, arguments: argparse.Namespace, output: Output, status: int) -> None:
    """Name the dead-letter queue if it holds messages, after a command ended with `status`."""
    if status not in arguments.command.dead_letter_hint:
        return
    if (output.as_json or arguments.command.is_polled) and not output.stderr.isatty():
        return
    try:
        name, count = _dead_letters(client, arguments.queue, getattr(arguments, "local", None))
    except RaftnetError:
        return
    if count:
        option = f"{'--queue=' if name.startswith('-') else '-q '}{shlex.quote(name)}"
        output.say_command(f"the dead-letter queue of {shlex.quote(arguments.queue)} holds {count} "
                           f"message{'s' * (count != 1)}: show with `inspect {option}`, retry with "
                           f"`redrive {option}`")


def _dead_letters(client: Client, queue: str, local: str | None) -> tuple[str, int]:
    """Return the name of the queue's dead-letter queue and its number of ready messages."""
    configured = client.queue(queue).describe(local).settings[Setting.DEAD_LETTER]
    name = configured if isinstance(configured, bytes) else b""
    text = (name or default_dead_letter(to_bytes(queue))).decode("utf-8", "surrogateescape")
    return text, client.queue(text).size(local).messages if text else 0
