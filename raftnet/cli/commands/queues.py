"""The commands about whole queues: their contents, settings and dead letters."""

import argparse

from raftnet.cli import arguments as kinds
from raftnet.cli.commands import (QUEUE, Argument, Commands, Section, argument, local_option,
                                  one_of, resume_option)
from raftnet.cli.exitstatus import DONE, NOTHING_THERE
from raftnet.cli.output import Output
from raftnet.client.client import Client
from raftnet.client.queue import Moved, Queue
from raftnet.client.values.checks import to_bytes
from raftnet.client.values.receipts import format_receipt
from raftnet.client.values.settings import NAMES, WORDS, setting_value
from raftnet.client.values.units import seconds_text
from raftnet.config import MachineConfig
from raftnet.errors import MalformedError
from raftnet.report.jsonforms import (default_dead_letter, description_object, inspected_object,
                                      lease_object, listed_object, reason_name, settings_object)
from raftnet.report.textrows import description_rows, setting_rows
from raftnet.wire.queuecommands import Setting
from raftnet.wire.queueresults import Event, Inspected

COMMANDS = Commands()
# The options of `configure`, by the names that Queue.configure has for them.
SETTING_OPTIONS = {name: name.replace("_", "-") for name in NAMES}
# A command that changes or removes a whole queue has no default queue.
_QUEUE_NEEDED = argument("-q", "--queue", metavar="QUEUE", type=kinds.queue, required=True,
                         help="name of the queue")
_LOCAL_WITH_TIME = local_option(
    more=". Its time is that of the entry at that index, and stands still while nothing is written "
    "(without --local, the question is an entry itself)")


def _shown_count(default: int) -> Argument:
    return argument("-n", dest="count", metavar="COUNT", type=kinds.shown_count, default=default,
                    help=f"at most this many (default: {default})")


@COMMANDS.add(
    "size", (Section.QUEUES, 2, "count ready messages"),
    "print how many messages of a queue are ready", QUEUE, local_option(),
    stray_word="queue", dead_letter_hint=(DONE,), is_polled=True)
def size(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Count the messages."""
    found = client.queue(arguments.queue).size(arguments.local)
    output.read_at(arguments.local, client.read_index)
    if output.as_json:
        output.document({"messages": found.messages, "bytes": found.bytes})
    else:
        output.line(str(found.messages))
    return DONE


@COMMANDS.add(
    "queues", (Section.QUEUES, 1, "list the queues"),
    "print the queues that hold messages (ready, delayed or leased) or were configured, and how "
    "many messages are ready", local_option())
def queues(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """List the queues that hold messages."""
    found = client.queues(arguments.local)
    output.read_at(arguments.local, client.read_index)
    if output.as_json:
        output.document([listed_object(name, count) for name, count in found])
    else:
        output.rows([(name, str(count)) for name, count in found])
    return DONE


@COMMANDS.add(
    "describe", (Section.QUEUES, 3, "all counts and settings"),
    "print what a queue holds (ready, delayed, leased, waiting consumers) and its settings",
    QUEUE, local_option(), stray_word="queue", dead_letter_hint=(DONE,))
def describe(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Print what a queue holds, and its settings."""
    found = client.queue(arguments.queue).describe(arguments.local)
    output.read_at(arguments.local, client.read_index)
    if output.as_json:
        output.document(description_object(arguments.queue, found))
        return DONE
    output.rows(description_rows(arguments.queue, found))
    return DONE


@COMMANDS.add(
    "leases", (Section.QUEUES, 5, "who has which message"),
    "print the oldest deliveries under way: receipt, when it ends, when it was taken, which "
    "delivery it is, consumer", QUEUE, _shown_count(100), _LOCAL_WITH_TIME,
    stray_word="queue", dead_letter_hint=(NOTHING_THERE,))
def leases(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Print the oldest deliveries under way."""
    now_ms, found = client.queue(arguments.queue).leases(arguments.count, arguments.local)
    output.read_at(arguments.local, client.read_index)
    if output.as_json:
        output.document([lease_object(lease, now_ms) for lease in found])
    else:
        output.rows([(format_receipt(lease.id, lease.delivery),
                      f"ends in {seconds_text(max(lease.deadline_ms - now_ms, 0))} s",
                      f"taken {seconds_text(now_ms - lease.taken_ms)} s ago",
                      f"delivery {lease.deliveries}", lease.consumer) for lease in found])
    return DONE if found else NOTHING_THERE


@COMMANDS.add(
    "inspect", (Section.QUEUES, 6, "histories, dead letters"),
    "print the first messages that are ready, with priority, deliveries and origin, and under each "
    "its history, as dead letters have one", QUEUE, _shown_count(10),
    argument("--sent", action="store_true", help="also when each was sent"),
    _LOCAL_WITH_TIME, stray_word="queue", dead_letter_hint=(DONE, NOTHING_THERE))
def inspect(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Print the first messages with what is known of them, their history in lines under them."""
    now_ms, found = client.queue(arguments.queue).inspect(arguments.count, arguments.local)
    output.read_at(arguments.local, client.read_index)
    if output.as_json:
        output.document([inspected_object(message, now_ms) for message in found])
    else:
        for message in found:
            output.lines(_inspected_lines(message, now_ms, arguments.sent))
    return DONE if found else NOTHING_THERE


def _inspected_lines(message: Inspected, now_ms: int, tells_sent: bool) -> list[bytes]:
    words = f"{message.id}\tpriority {message.priority}\tdeliveries {message.deliveries}\t"
    if tells_sent and message.sent_ms:
        words += f"sent {seconds_text(now_ms - message.sent_ms)} s ago\t"
    if message.expires_ms:
        words += f"expires in {seconds_text(max(message.expires_ms - now_ms, 0))} s\t"
    head = words.encode()
    if message.origin:
        head += b"from " + message.origin + b"\t"
    return [head + message.message] + [_event_line(event, now_ms) for event in message.history]


def _event_line(event: Event, now_ms: int) -> bytes:
    line = (f"    {reason_name(event)} {seconds_text(now_ms - event.ended_ms)} s ago, entry "
            f"{event.index}")
    if event.deliveries:
        line += f", delivery {event.deliveries}"
    if event.taken_ms:
        line += f", held {seconds_text(event.ended_ms - event.taken_ms)} s"
    return (line.encode() + (b", by " + event.consumer if event.consumer else b"")
            + (b": " + event.text if event.text else b""))


@COMMANDS.add(
    "configure", (Section.QUEUES, 4, "change settings"),
    "change the settings that are given, and print them; without options, print all settings of "
    "the queue", _QUEUE_NEEDED,
    argument("--dead-letter", metavar="QUEUE",
             help='where its dead letters go ("": to QUEUE.dead)'),
    argument("--delivery-limit", metavar="N", type=kinds.number, help="after this many deliveries "
             "a message that comes back is a dead letter (0: never; default: 20)"),
    argument("--ttl", metavar="TIME", type=kinds.ttl, help="drop messages that stay ready for this "
             "long, or send them to the queue that --dead-letter names (0: never)"),
    argument("--max-messages", metavar="N", type=kinds.number,
             help="it holds no more (0: any number)"),
    argument("--max-bytes", metavar="SIZE", type=kinds.size,
             help="it holds no more (0: any number)"),
    argument("--overflow", type=str.lower, choices=WORDS["overflow"], help="when the queue is "
             "full: refuse new messages (the default), or send the oldest to the dead letters"),
    argument("--dedup-window", metavar="TIME", type=kinds.ttl,
             help="how long ids of enqueue --dedup are remembered (0: not at all; default: 5m)"),
    argument("--backoff", metavar="TIME", type=kinds.delay, help="delay of nack --backoff after "
             "the first delivery, doubling with each (default: 1s)"),
    argument("--backoff-max", metavar="TIME", type=kinds.delay,
             help="and no longer than this (default: 10m)"),
    argument("--expired", type=str.lower, choices=WORDS["expired"], help="messages whose time to "
             "live ends: send them to the queue that --dead-letter names (the default), or drop "
             "them"),
    resume_option(), creates_names=True)
def configure(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Change settings; without any, print them."""
    settings = settings_given(arguments)
    if arguments.resume is not None and not settings:
        raise MalformedError("--resume needs the settings that were to be changed")
    queue = client.queue(arguments.queue)
    if settings:
        queue.configure(**settings)
        found = dict(setting_value(name, value) for name, value in settings.items())
        _warn_of_no_dead_letters(queue, settings, output)
    else:
        found = queue.describe().settings
    if output.as_json:
        output.document(settings_object(found, arguments.queue))
    else:
        output.rows(setting_rows(found, arguments.queue))
    return DONE


def _warn_of_no_dead_letters(queue: Queue, given: dict, output: Output) -> None:
    """Where settings were given that are of no use without a dead-letter queue, and there is none.
    """
    useless = [f"--{SETTING_OPTIONS[name]}" for name in ("delivery_limit", "overflow")
               if given.get(name)]
    if not useless or given.get("dead_letter") or default_dead_letter(to_bytes(queue.name)):
        return
    if "dead_letter" in given or not queue.describe().settings[Setting.DEAD_LETTER]:
        output.say(f"this queue has no dead-letter queue, as its name ends in .dead or has no room "
                   f"for that ending: {' and '.join(useless)} without effect until --dead-letter "
                   "names one")


def settings_given(arguments: argparse.Namespace) -> dict:
    """What Queue.configure takes of these options."""
    given = {name: getattr(arguments, name) for name in SETTING_OPTIONS
             if getattr(arguments, name) is not None}
    for name, words in WORDS.items():
        if name in given:
            given[name] = words[given[name]]
    return given


@COMMANDS.add(
    "purge", (Section.QUEUES, 8, "remove all messages"),
    "remove all messages of a queue that nobody holds under a lease; prints how many",
    _QUEUE_NEEDED,
    argument("--leased", action="store_true", help="also those that somebody holds: their receipts "
             "are stale then, and the queue is empty"),
    resume_option(), dead_letter_hint=(NOTHING_THERE,))
def purge(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Remove what nobody holds under a lease, or everything."""
    removed = client.queue(arguments.queue).purge(arguments.leased)
    return _count("removed", removed, output)


@COMMANDS.add(
    "delete", (Section.QUEUES, 9, "forget an empty queue"),
    "forget an empty queue's settings. Exit status 1 while it holds messages or consumers wait, 3 "
    "where there is none", _QUEUE_NEEDED, resume_option())
def delete(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Forget an empty queue."""
    found = client.queue(arguments.queue).delete()
    if output.as_json:
        output.document({"deleted": found})
    return DONE if found else NOTHING_THERE


@COMMANDS.add(
    "redrive", (Section.QUEUES, 7, "send dead letters back"),
    "send the messages of a dead-letter queue back to where they came from, to the tail; prints "
    "how many. Messages that came from no other queue stay", _QUEUE_NEEDED,
    argument("--to", metavar="QUEUE", default="",
             help="to this queue instead, also messages that came from no other queue"),
    one_of(argument("-n", dest="count", metavar="COUNT", type=kinds.positive,
                    help="only the first COUNT (default: all)"),
           argument("--id", dest="ids", metavar="ID", nargs="+", type=kinds.positive,
                    help="only the messages with these ids, as inspect shows them")),
    resume_option(), dead_letter_hint=(NOTHING_THERE,))
def redrive(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Send dead letters back."""
    ids = arguments.ids and list(dict.fromkeys(arguments.ids))
    moved = client.queue(arguments.queue).redrive(arguments.to, arguments.count, ids)
    if ids and moved < len(ids):
        output.say(f"{len(ids) - moved} of {len(ids)} messages were not moved: they are not ready "
                   "in this queue" + ("" if arguments.to else ", or are no dead letters, which "
                                      "only --to QUEUE moves"))
    elif not ids and not arguments.to and moved.in_vain:
        output.say(_stay_text(moved))
    return _count("moved", moved, output, {"left": moved.left})


def _stay_text(moved: Moved) -> str:
    """Why a redrive moved no more."""
    if moved.in_vain == moved.left:
        return (f"the messages that are left ({moved.left}) came from no other queue, and are no "
                "dead letters to be sent back; --to QUEUE moves them there")
    further = "" if moved.in_vain == MachineConfig().purge_count_max else \
        "without -n, or with a larger one, more are looked at; "
    return (f"there is no dead letter among the first {moved.in_vain} of {moved.left} messages, "
            f"and those behind were not looked at: {further}--to QUEUE moves all messages there, "
            "dead letters or not")


def _count(word: str, count: int, output: Output, more: dict | None = None) -> int:
    if output.as_json:
        output.document({word: count} | (more or {}))
    else:
        output.line(str(count))
    return DONE if count else NOTHING_THERE
