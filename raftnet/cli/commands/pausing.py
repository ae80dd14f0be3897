"""The commands that stop and continue a queue's deliveries."""

import argparse

from raftnet.cli import arguments as kinds
from raftnet.cli.commands import Commands, Section, argument
from raftnet.cli.exitstatus import DONE
from raftnet.cli.output import Output
from raftnet.client.client import Client

COMMANDS = Commands()
_QUEUE = argument(
    "-q", "--queue", metavar="QUEUE", type=kinds.queue, required=True, help="queue name"
)


@COMMANDS.add(
    "pause",
    (Section.QUEUES, 10, "stop all deliveries from a queue"),
    "Stop all deliveries from a queue until `unpause`. Enqueues, running jobs and times to live "
    "continue. Waiting consumers keep waiting, and `work --burst` ends. A topic cannot be paused "
    "unless it keeps messages itself, so pause its subscribers.",
    _QUEUE,
    creates_names=True,
    examples=("pause -q mail",),
)
def pause(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Pause a queue, and warn on stderr if that may not have the intended effect.

    A pause stops neither messages in flight, nor the copies of a queue that is also a topic.
    A queue that is completely unused suggests a mistyped name.
    """
    queue = client.queue(arguments.queue)
    before = queue.describe()
    waiting_consumers = before.waiting
    queue.pause()
    if before.subscribers:
        output.say(
            f"{queue.name!r} is paused, but it is also a topic, and still copies its messages; "
            "pause the queues that `subscriptions` lists"
        )
    elif before.leased:
        output.say(f"messages in flight are not stopped: {before.leased}")
    elif not any((before.configured, before.ready, before.delayed, waiting_consumers)):
        # The pause is a setting, so it has created the queue. `delete` removes that queue again.
        output.say(
            f"queue {queue.name!r} had no messages, settings or consumers; if the name is "
            "wrong, `delete` removes the pause"
        )
    return _report(paused=True, was_paused=bool(before.settings.get("paused")), output=output)


@COMMANDS.add(
    "unpause",
    (Section.QUEUES, 11, "continue the deliveries of a paused queue"),
    "Continue the deliveries of a paused queue. A queue that is not paused stays unchanged.",
    _QUEUE,
    examples=("unpause -q mail",),
)
def unpause(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Unpause a queue if it is paused.

    Nothing is written otherwise, so that a mistyped name does not create a queue.
    """
    queue = client.queue(arguments.queue)
    was_paused = bool(queue.describe().settings.get("paused"))
    if was_paused:
        queue.unpause()
    else:
        output.say(f"queue {queue.name!r} was not paused")
    return _report(paused=False, was_paused=was_paused, output=output)


def _report(paused: bool, was_paused: bool, output: Output) -> int:
    """Print the queue's new state if --json was given, and return the exit status."""
    if output.as_json:
        output.document({"paused": paused, "changed": paused != was_paused})
    return DONE
