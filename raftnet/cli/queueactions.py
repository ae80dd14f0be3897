"""What mqclient's commands about leases, dead letters and whole queues do. The same form as in
actions.py, with the same rules.
"""

import argparse
from collections.abc import Callable, Iterator

from raftnet.cli.output import Output
from raftnet.client.client import Client
from raftnet.client.queue import Moved, Queue
from raftnet.client.values.checks import check_receipt_count, to_bytes
from raftnet.client.values.messages import Message
from raftnet.client.values.receipts import format_receipt
from raftnet.client.values.settings import NAMES, WORDS, setting_value
from raftnet.client.values.statuses import STALE_MEANING
from raftnet.client.values.units import seconds_text
from raftnet.config import MachineConfig
from raftnet.errors import MalformedError, NoAnswerError, RefusedError
from raftnet.report.jsonforms import (
    default_dead_letter, description_object, inspected_object, lease_object, leased_object,
    reason_name, receipt_objects, settings_object)
from raftnet.report.textrows import description_rows, setting_rows
from raftnet.wire.queuecommands import Setting
from raftnet.wire.queueresults import Event, Inspected, Outcome

DONE, REFUSED, NOTHING_THERE = 0, 1, 3
# The options of `configure`, by the names that Queue.configure has for them.
SETTING_OPTIONS = {name: name.replace("_", "-") for name in NAMES}


def lease(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """dequeue --lease: take messages for a time."""
    pieces = client.queue(arguments.queue).lease_pieces(
        arguments.lease, arguments.count, arguments.wait, arguments.consumer)
    return tell_taken(client, pieces, arguments, output,
                      lambda message: f"{message.receipt}\t".encode() + message.data,
                      leased_object)


def tell_taken(client: Client, pieces: Iterator[list], arguments: argparse.Namespace,
               output: Output, as_line: Callable[[Message], bytes],
               as_object: Callable[[Message], dict]) -> int:
    """Print the messages of each request before the next one tells the cluster that they have
    arrived."""
    listed = output.json_list()
    told, asked_with = 0, ""
    try:
        for messages in pieces:
            if output.as_json:
                listed.add([as_object(message) for message in messages])
            else:
                output.lines([as_line(message) for message in messages])
            output.printed_token = client.resume_token
            told += len(messages)
            asked_with = output.resumed_with
            if arguments.count is not None:
                output.resumed_with = f"-n {arguments.count - told} "       # for the next request
    except (NoAnswerError, RefusedError) as error:
        if told:
            if output.as_json:
                listed.end()        # what was taken must be readable
            error.args = (f"{told} messages were taken and printed; of the others: {error}",)
        raise
    output.resumed_with = asked_with        # there was none
    if output.as_json:
        listed.end()
    if told:
        return DONE
    output.nothing_in(arguments.queue)
    return NOTHING_THERE


def ack(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """The messages are done with."""
    check_receipt_count(len(arguments.receipt))
    return _tell(arguments, client.ack(arguments.receipt), "acknowledged", output)


def nack(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """The messages are to be delivered again."""
    check_receipt_count(len(arguments.receipt))
    delay = None if arguments.backoff else arguments.delay
    outcomes = client.nack(arguments.receipt, delay, arguments.reason)
    return _tell(arguments, outcomes, "returned", output)


def extend(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """The leases are to end later."""
    check_receipt_count(len(arguments.receipt))
    return _tell(arguments, client.extend(arguments.receipt, arguments.lease), "extended", output)


def _tell(arguments: argparse.Namespace, outcomes: list[Outcome], done: str,
          output: Output) -> int:
    words = {Outcome.DONE: done, Outcome.STALE: "stale", Outcome.DEAD_LETTERED: "dead-lettered"}
    told = list(zip(arguments.receipt, outcomes))
    if output.as_json:
        output.document(receipt_objects(arguments.receipt, outcomes))
    else:
        output.lines([f"{receipt} {words[outcome]}" for receipt, outcome in told])
    stale = outcomes.count(Outcome.STALE)
    if stale:
        output.say(f"{stale} of {len(told)} receipts {'is' if stale == 1 else 'are'} stale: "
                   f"{STALE_MEANING}; take a longer lease, or extend it in time")
    return REFUSED if stale else DONE


# --- a queue as a whole


def purge(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Remove what nobody holds under a lease, or everything."""
    removed = client.queue(arguments.queue).purge(arguments.leased)
    return _count("removed", removed, output)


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


def delete(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Forget an empty queue."""
    found = client.queue(arguments.queue).delete()
    if output.as_json:
        output.document({"deleted": found})
    return DONE if found else NOTHING_THERE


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


def describe(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Print what a queue holds, and its settings."""
    found = client.queue(arguments.queue).describe(arguments.local)
    output.read_at(arguments.local, client.read_index)
    if output.as_json:
        output.document(description_object(arguments.queue, found))
        return DONE
    output.rows(description_rows(arguments.queue, found))
    return DONE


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
