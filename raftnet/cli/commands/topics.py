"""The commands about topics: subscribe, unsubscribe, subscriptions.

A *topic* is a queue name to which other queues subscribe. Each subscriber gets a copy of every
message that is enqueued to the topic. `output.changed` reports whether a command has changed
anything. With --json it prints a boolean. Without, it prints a text only if nothing has changed.
"""

import argparse

from raftnet.cli import arguments as kinds
from raftnet.cli.commands import (
    Commands,
    Section,
    argument,
    local_option,
    resume_option,
)
from raftnet.cli.exitstatus import DONE, NOTHING_THERE
from raftnet.cli.output import Output
from raftnet.client.client import Client
from raftnet.report.jsonforms import subscription_object

COMMANDS = Commands()
_SUBSCRIBER = argument(
    "-q",
    "--queue",
    metavar="QUEUE",
    type=kinds.queue,
    required=True,
    help="name of the queue that receives the copies",
)
# The attribute `topic` belongs to the command `help`.
_TOPIC = argument(
    "topic_name",
    metavar="TOPIC",
    type=kinds.queue,
    help="the queue name to which publishers enqueue",
)


@COMMANDS.add(
    "subscribe",
    # The section of `help all`, the position in that section, and the summary.
    (Section.JOBS, 2, "send a copy of a topic's messages to a queue"),
    "Subscribe a queue to a topic. A topic is a queue name that has subscribers. From now on, each "
    "message that is enqueued to TOPIC goes to all its subscribers, or to none if one of them is "
    "full. TOPIC itself keeps no copy unless it subscribes to itself. Subscribing again changes "
    "nothing.",
    _SUBSCRIBER,
    _TOPIC,
    resume_option(),
    creates_names=True,
    examples=("subscribe -q orders/bills orders",),
)
def subscribe(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Add a subscription."""
    output.changed(client.queue(arguments.queue).subscribe(arguments.topic_name))
    return DONE


@COMMANDS.add(
    "unsubscribe",
    # The section of `help all`, the position in that section, and the summary.
    (Section.JOBS, 3, "remove a subscription"),
    "Remove a queue's subscription to a topic. The queue keeps the messages that it has received. "
    "Exits with status 3 if there is no such subscription.",
    _SUBSCRIBER,
    _TOPIC,
    resume_option(),
    examples=("unsubscribe -q orders/bills orders",),
)
def unsubscribe(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Remove a subscription."""
    changed = client.queue(arguments.queue).unsubscribe(arguments.topic_name)
    output.changed(
        changed,
        otherwise=f"queue {arguments.queue!r} does not subscribe to "
        f"{arguments.topic_name!r}; run `subscriptions` to list the subscriptions",
    )
    if not changed:
        return NOTHING_THERE
    return DONE


@COMMANDS.add(
    "subscriptions",
    # The section of `help all`, the position in that section, and the summary.
    (Section.JOBS, 4, "list the topics and their subscribers"),
    "List the subscriptions, sorted by topic. Each line has a topic, a tab and a queue.",
    argument(
        "-q",
        "--queue",
        metavar="QUEUE",
        type=kinds.queue,
        help="list only the subscriptions of this queue (default: all queues)",
    ),
    argument(
        "--topic",
        dest="topic_name",
        metavar="TOPIC",
        type=kinds.queue,
        help="list only the subscribers of this topic (default: all topics)",
    ),
    local_option(),
    stray_word="queue",  # the error for an unexpected argument suggests -q
    examples=("subscriptions", "subscriptions --topic orders"),
)
def subscriptions(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Print the pairs of topic and queue."""
    pairs = client.subscriptions(arguments.topic_name, arguments.queue, arguments.local)
    # With --local, say up to which log index that node's data goes.
    output.read_at(arguments.local, client.read_index)
    if output.as_json:
        output.document(list(map(subscription_object, pairs)))
    else:
        output.table(("TOPIC", "QUEUE"), pairs)
    return DONE
