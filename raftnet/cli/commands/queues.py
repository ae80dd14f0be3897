"""The commands about whole queues: their contents, settings and dead letters."""

import argparse
import contextlib

from raftnet.cli import arguments as kinds
from raftnet.cli.commands import (QUEUE, Argument, Commands, Section, argument, local_option,
                                  one_of, resume_option)
from raftnet.cli.exitstatus import DONE, NOTHING_THERE
from raftnet.cli.output import Output
from raftnet.client.client import Client
from raftnet.client.queue import Queue
from raftnet.client.values.checks import to_bytes
from raftnet.client.values.receipts import format_receipt
from raftnet.client.values.settings import NAMES, WORDS, setting_value
from raftnet.client.values.units import seconds_text
from raftnet.errors import MalformedError, RaftnetError
from raftnet.input.messageuuids import id_in_uuid
from raftnet.report.jsonforms import (default_dead_letter, description_object, lease_object,
                                      listed_object, settings_object)
from raftnet.report.textrows import Row, description_rows, setting_rows, settings_for_scripts
from raftnet.wire.queuecommands import Setting

COMMANDS = Commands()
_NAMED_MAX = 10     # names in one note
# The options of `configure`, by the names that Queue.configure has for them.
SETTING_OPTIONS = {name: name.replace("_", "-") for name in NAMES}
_ZERO_MEANS = {"delivery-limit": "unlimited", "ttl": "never expire", "max-messages": "unlimited",
               "max-bytes": "unlimited", "dedup-window": "no deduplication",
               "group-limit": "unlimited", "max-leased": "unlimited", "rate": "unlimited"}
# A command that changes or removes a whole queue has no default queue.
_QUEUE_NEEDED = argument("-q", "--queue", metavar="QUEUE", type=kinds.queue, required=True,
                         help="queue name")
_LOCAL_WITH_TIME = local_option(
    more="; times are relative to that log entry, so they do not advance while nothing is written "
    "(without --local, this command writes a log entry to get the current time)")


def _shown_count(noun: str, default: int) -> Argument:
    return argument("-n", dest="count", metavar="COUNT", type=kinds.shown_count, default=default,
                    help=f"maximum number of {noun} (default: {default})")


def _print_rows(rows: list[Row], output: Output) -> None:
    """Print counts and settings; on a terminal, explain each setting that is 0."""
    explained = _ZERO_MEANS if output.readable else {}
    output.rows([(name, f"0 ({explained[name]})" if name in explained and value in ("0", "0s")
                  else value) for name, value in rows])


@COMMANDS.add(
    "size", (Section.QUEUES, 2, "count the messages that are ready for delivery"),
    "Print the number of ready messages in a queue. Delayed and leased messages are not counted, "
    "nor are messages that wait for their turn in a group.",
    QUEUE, local_option(),
    stray_word="queue", dead_letter_hint=(DONE,), is_polled=True,
    examples=("size -q jobs",))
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
    "List the queues, each with its number of ready messages. A queue is listed if it has been "
    "configured or contains messages (ready, delayed or leased), or if it is a topic.",
    local_option(),
    examples=("queues", "queues --json"))
def queues(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """List the queues that hold messages."""
    found = client.queues(arguments.local)
    output.read_at(arguments.local, client.read_index)
    if output.as_json:
        output.document([listed_object(name, count) for name, count in found])
    else:
        output.table((), [(name, str(count)) for name, count in found])
    return DONE


@COMMANDS.add(
    "describe", (Section.QUEUES, 3, "show a queue's message counts and settings"),
    "Show a queue's counts and settings. The counts cover ready, delayed and leased messages, and "
    "waiting consumers. Messages that wait for their turn in a group are counted as behind. "
    "Durations and sizes have units on a terminal. Piped output has plain seconds and bytes, and "
    "has lines for groups, subscribers, max-leased, rate and paused only if the queue uses them.",
    QUEUE, local_option(), stray_word="queue", dead_letter_hint=(DONE,),
    examples=("describe -q jobs",))
def describe(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Print what a queue holds, and its settings."""
    found = client.queue(arguments.queue).describe(arguments.local)
    output.read_at(arguments.local, client.read_index)
    if output.as_json:
        output.document(description_object(arguments.queue, found))
        return DONE
    _print_rows(description_rows(arguments.queue, found, readable=output.readable), output)
    return DONE


@COMMANDS.add(
    "leases", (Section.QUEUES, 5, "list leased messages and their consumers"),
    "List the leased (in-flight) messages of a queue, oldest lease first. Each line shows the "
    "receipt, the time until the lease expires, the age of the lease, the delivery count and the "
    "consumer.", QUEUE, _shown_count("leases", 100), _LOCAL_WITH_TIME,
    stray_word="queue", dead_letter_hint=(NOTHING_THERE,),
    examples=("leases -q jobs",))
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
    "configure", (Section.QUEUES, 4, "change a queue's settings"),
    "Change a queue's settings and print the new values. Settings that you omit keep their values. "
    "If you pass no settings, the command prints all of them. The defaults below apply to a queue "
    "that has not been configured.", _QUEUE_NEEDED,
    argument("--dead-letter", metavar="QUEUE",
             help="name of the dead-letter queue; \"\" restores the default (default: this queue's "
             "name followed by .dead)"),
    argument("--delivery-limit", metavar="N", type=kinds.number, help="maximum number of "
             "deliveries of a message; if the last one fails, the message moves to the dead-letter "
             "queue (0: unlimited; default: 20)"),
    argument("--ttl", metavar="TIME", type=kinds.ttl, help="time to live of messages that are "
             "enqueued without their own --ttl; see also --expired (default: 0, never expire)"),
    argument("--max-messages", metavar="N", type=kinds.number,
             help="maximum queue length, including leased and delayed messages (default: 0, "
             "unlimited)"),
    argument("--max-bytes", metavar="SIZE", type=kinds.size,
             help="maximum total size of the queue's messages (default: 0, unlimited)"),
    argument("--overflow", type=str.lower, choices=WORDS["overflow"], help="action when the queue "
             "is full: refuse new messages, or move the oldest messages to the dead-letter queue "
             "(default: refuse)"),
    argument("--dedup-window", metavar="TIME", type=kinds.ttl,
             help="how long the ids of enqueue --dedup are remembered (0: no deduplication; "
             "default: 5m)"),
    argument("--backoff", metavar="TIME", type=kinds.delay, help="retry delay of a failed job "
             "after the first delivery; it doubles with each further delivery (default: 1s)"),
    argument("--backoff-max", metavar="TIME", type=kinds.delay,
             help="maximum retry delay of a failed job (default: 10m)"),
    argument("--expired", type=str.lower, choices=WORDS["expired"], help="action when a message "
             "expires: dead-letter moves it to the dead-letter queue, and drop drops it; auto "
             "moves it if work on it has begun or if you have set --dead-letter, and otherwise "
             "drops it (default: auto)"),
    argument("--group-limit", metavar="N", type=kinds.number, help="number of messages of each "
             "group that may be ready or in flight at once; above 1, a group's order is not kept "
             "(0: unlimited; default: 1)"),
    argument("--max-leased", metavar="N", type=kinds.number, help="maximum number of messages in "
             "flight, for all consumers together (default: 0, unlimited)"),
    argument("--rate", metavar="RATE", help="maximum delivery rate for all consumers together, "
             "such as 10 (per second), 100/m or 5/h; retries count too (default: 0, unlimited)"),
    argument("--paused", type=str.lower, choices=("yes", "no"), help="whether all deliveries are "
             "stopped, as with the commands pause and unpause (default: no)"),
    resume_option(), creates_names=True,
    examples=("configure -q jobs --delivery-limit 5 --ttl 1h",
              "configure -q jobs --max-messages 10000 --max-bytes 64M",
              "configure -q jobs --max-leased 4 --rate 100/m",
              "configure -q jobs"))
def configure(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Change settings; without any, print them."""
    settings = settings_given(arguments)
    if arguments.resume is not None and not settings:
        raise MalformedError("--resume needs the same settings as the interrupted command")
    queue = client.queue(arguments.queue)
    if settings:
        queue.configure(**settings)
        found = dict(setting_value(name, value) for name, value in settings.items())
        if warning := _useless_settings(queue, settings):
            output.say(warning)
    else:
        found = queue.describe().settings
    if output.as_json:
        output.document(settings_object(found, arguments.queue))
    else:
        shown = found if settings or output.readable else settings_for_scripts(found)
        _print_rows(setting_rows(shown, arguments.queue, readable=output.readable), output)
    return DONE


def _useless_settings(queue: Queue, given: dict) -> str:
    """Return a warning if the given settings need a dead-letter queue, and there is none."""
    useless = [f"--{SETTING_OPTIONS[name]}" for name in ("delivery_limit", "overflow")
               if given.get(name)]
    if not useless or given.get("dead_letter") or default_dead_letter(to_bytes(queue.name)):
        return ""
    if "dead_letter" not in given and queue.describe().settings[Setting.DEAD_LETTER]:
        return ""
    return (f"{' and '.join(useless)} will have no effect until you set --dead-letter: this queue "
            "has no default dead-letter queue, because its name ends in .dead or is too long to "
            "add .dead")


def settings_given(arguments: argparse.Namespace) -> dict:
    """What Queue.configure takes of these options."""
    given = {name: getattr(arguments, name) for name in SETTING_OPTIONS
             if getattr(arguments, name) is not None}
    for name, words in WORDS.items():
        if name in given:
            given[name] = words[given[name]]
    return given


@COMMANDS.add(
    "purge", (Section.QUEUES, 8, "remove all messages from a queue"),
    "Remove all messages from a queue, except leased messages. Prints the number of messages "
    "removed. Exits with status 3 if there were none. Subscriptions and schedules are kept.",
    _QUEUE_NEEDED,
    argument("--leased", action="store_true", help="also remove leased messages, which leaves the "
             "queue empty; their receipts become stale"),
    resume_option(), dead_letter_hint=(NOTHING_THERE,),
    examples=("purge -q jobs",))
def purge(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Remove what nobody holds under a lease, or everything."""
    removed = client.queue(arguments.queue).purge(arguments.leased)
    return _count("removed", removed, output)


@COMMANDS.add(
    "delete", (Section.QUEUES, 9, "delete an empty queue"),
    "Delete an empty queue and its settings. Exits with status 1 if the queue contains messages or "
    "has waiting consumers, and with status 3 if it does not exist. Subscriptions and schedules "
    "are kept, and the command names them on stderr.", _QUEUE_NEEDED, resume_option(),
    examples=("delete -q jobs",))
def delete(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Forget an empty queue."""
    found = client.queue(arguments.queue).delete()
    if output.as_json:
        output.document({"deleted": found})
    with contextlib.suppress(RaftnetError):     # the queue is deleted, even if the listings fail
        _say_what_remains(client, arguments.queue, output)
    return DONE if found else NOTHING_THERE


def _say_what_remains(client: Client, name: str, output: Output) -> None:
    """Name the subscriptions and schedules of a deleted queue."""
    def say(what: str, names: list[str], advice: str) -> None:
        if names:
            more = f" and {len(names) - _NAMED_MAX} more" if len(names) > _NAMED_MAX else ""
            output.say(f"queue {name!r} still {what} {', '.join(map(repr, names[:_NAMED_MAX]))}"
                       f"{more}, so {advice}")

    refills = "new messages will create it again, with default settings; to stop that, use"
    say("subscribes to", [topic for topic, _ in client.subscriptions(queue=name)],
        f"{refills} `unsubscribe`")
    say("has the schedules", [each.name for each in client.schedules(name)],
        f"{refills} `unschedule`")
    say("has the subscribers", [queue for _, queue in client.subscriptions(name)],
        "it remains a topic; to remove them, use `unsubscribe`")


@COMMANDS.add(
    "redrive", (Section.QUEUES, 7, "move dead letters back to their original queues"),
    "Move the messages in a dead-letter queue back to their original queues. Each message goes to "
    "the end of its queue. Messages that did not come from another queue are not moved. Prints the "
    "number of messages moved.", _QUEUE_NEEDED,
    argument("--to", metavar="QUEUE", default="",
             help="move the messages to this queue instead, including messages that did not come "
             "from another queue; refused if one is a workflow with stored steps"),
    one_of(argument("-n", dest="count", metavar="COUNT", type=kinds.positive,
                    help="move only the first COUNT messages (default: all)"),
           argument("--id", dest="ids", metavar="ID", nargs="+",
                    type=lambda text: id_in_uuid(text.strip()) or kinds.positive(text),
                    help="move only the messages with these ids, as shown by inspect; cannot be "
                    "combined with -n")),
    resume_option(), dead_letter_hint=(NOTHING_THERE,),
    examples=("redrive -q jobs.dead", "redrive -q jobs.dead --id 4 7"))
def redrive(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Send dead letters back."""
    ids = arguments.ids and list(dict.fromkeys(arguments.ids))
    moved = client.queue(arguments.queue).redrive(arguments.to, arguments.count, ids)
    if ids and moved < len(ids):
        output.say(f"{len(ids) - moved} of {len(ids)} messages were not moved: they are not among "
                   "this queue's ready messages" + ("" if arguments.to else ", or they are not "
                                                    "dead letters (use --to QUEUE to move such "
                                                    "messages)"))
    elif not ids and not arguments.to and moved.in_vain:
        output.say(f"the remaining messages ({moved.left}) are not dead letters, so they have no "
                   "original queue; use --to QUEUE to move them")
    return _count("moved", moved, output, {"left": moved.left})


def _count(word: str, count: int, output: Output, more: dict | None = None) -> int:
    if output.as_json:
        output.document({word: count} | (more or {}))
    else:
        output.line(str(count))
    return DONE if count else NOTHING_THERE
