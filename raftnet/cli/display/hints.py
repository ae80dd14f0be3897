"""Hints on stderr for a user who misses messages: they are dead letters, or not ready.

A hint never changes stdout or the exit status. Commands that scripts poll (`size`, `dequeue`, and
any command with --json) get the one about dead letters only if stderr is a terminal, because it
costs two more reads.

`local` is the value of --local: the address of the node to read from, or None for the leader.
"""

import argparse
import contextlib
import shlex

from raftnet.cli.output import Output
from raftnet.client.client import Client
from raftnet.client.values.checks import to_bytes
from raftnet.errors import RaftnetError
from raftnet.input.quoting import queue_option
from raftnet.report.jsonforms import default_dead_letter
from raftnet.report.textrows import bound_option
from raftnet.wire.queuecommands import Setting
from raftnet.wire.text.describevalues import describe_name


def say_hint(client: Client, arguments: argparse.Namespace, output: Output, status: int) -> None:
    """Print the hint after a command has ended with the exit status `status`, if it wants one.

    A command's declaration lists the statuses that call for the hint in `dead_letter_hint`.
    """
    if status in arguments.command.dead_letter_hint:
        say_dead_letters(client, arguments, output)


def say_dead_letters(
    client: Client, arguments: argparse.Namespace, output: Output, advice: str = ""
) -> None:
    """If the dead-letter queue holds messages, say how many, and how to show and retry them.

    `advice` replaces the commands that the hint usually suggests.
    """
    is_for_scripts = output.as_json or arguments.command.is_polled
    if is_for_scripts and not output.stderr.isatty():
        return
    local = getattr(arguments, "local", None)
    try:
        name = dead_letter_queue(client, arguments.queue, local)
        if not name:
            return
        count = client.queue(name).size(local).messages
    except RaftnetError:
        return
    if not count:
        return
    option = queue_option(to_bytes(name)) or "-q QUEUE"
    advice = advice or f"show with `inspect {option}`, retry with `redrive {option}`"
    noun = "messages"
    if count == 1:
        noun = "message"
    output.say_command(
        f"the dead-letter queue of {shlex.quote(arguments.queue)} holds {count} {noun}: {advice}"
    )


def dead_letter_queue(client: Client, queue: str, local: str | None) -> str:
    """Return the name of the queue's dead-letter queue, or "" if it has none.

    If no name is configured, the default is NAME.dead. There is no default if the queue's own name
    ends with .dead or is too long.
    """
    name = client.queue(queue).describe(local).settings[Setting.DEAD_LETTER]
    if not name or not isinstance(name, bytes):
        name = default_dead_letter(to_bytes(queue))
    return name.decode("utf-8", "surrogateescape")


def say_why_empty(client: Client, arguments: argparse.Namespace, output: Output) -> None:
    """Say on stderr that no message is ready, and name the cause if the queue's state shows one."""
    if not output.for_people:  # the output is for a script
        return
    name = describe_name(to_bytes(arguments.queue))
    text = f"no ready messages in queue {name}"
    with contextlib.suppress(RaftnetError):
        queue = client.queue(arguments.queue).describe(getattr(arguments, "local", None))
        # `bound` is the limit that currently keeps the queue from delivering, if there is one.
        # `bound_option` returns that limit's name, such as "max-leased".
        if bound_option(queue.bound) == "memory":
            text = (
                f"memory is full, so queue {name} holds back its ready messages "
                f"({queue.ready}) until its jobs succeed; use --wait to wait for one"
            )
        elif queue.settings.get("paused"):
            text = (
                f"queue {name} is paused, and holds back its ready messages ({queue.ready}); "
                "use `unpause` to continue its deliveries"
            )
        elif queue.bound:
            text = (
                f"the {bound_option(queue.bound)} setting of queue {name} holds back its ready "
                f"messages ({queue.ready}); use --wait to wait for one"
            )
        elif queue.behind:
            text += f"; waiting behind an unfinished message of their group: {queue.behind}"
        elif queue.subscribers:
            text += "; it is a topic, so its messages go to the queues that `subscriptions` lists"
    output.say(text)
