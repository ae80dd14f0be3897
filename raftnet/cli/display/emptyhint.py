"""The line on a terminal that explains why `dequeue` or `peek` found no message."""

import argparse
import contextlib

from raftnet.cli.output import Output
from raftnet.client.client import Client
from raftnet.client.values.checks import to_bytes
from raftnet.errors import RaftnetError
from raftnet.report.textrows import bound_option
from raftnet.wire.text.describevalues import describe_name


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
