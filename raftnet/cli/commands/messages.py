"""The commands about messages: enqueue, dequeue, peek, ack, nack, reject, extend."""

import argparse
from collections.abc import Callable, Iterator

from raftnet.cli import arguments as kinds
from raftnet.cli.arguments import means_stdin
from raftnet.cli.commands import (QUEUE, Commands, Section, argument, local_option, one_of,
                                  resume_option)
from raftnet.cli.display.hints import say_why_empty
from raftnet.cli.exitstatus import DONE, NOTHING_THERE, REFUSED
from raftnet.cli.lines import lineplace, outputpipe
from raftnet.cli.lines.following import Following
from raftnet.cli.lines.plainlines import PlainLines
from raftnet.cli.output import Output
from raftnet.client.client import Client
from raftnet.client.core.resume import is_of
from raftnet.client.values.checks import check_receipt_count, message_data, to_bytes
from raftnet.client.values.messages import Enqueued, Message
from raftnet.client.values.statuses import STALE_MEANING
from raftnet.errors import MalformedError, NoAnswerError, RefusedError
from raftnet.report.jsonforms import enqueued_object, leased_object, message_object, receipt_objects
from raftnet.wire.queueresults import Outcome

COMMANDS = Commands()
# Messages given as arguments travel in requests cut by these two alone, so that --resume can build
# the same requests again.
REQUEST_MESSAGES_MAX = 1_000
REQUEST_MESSAGE_BYTES_MAX = 256 * 1024
_RECEIPTS = argument("receipt", metavar="RECEIPT", nargs="+", type=kinds.receipt,
                     help="a receipt (ID:DELIVERY), as printed by dequeue --lease")
_REASON = argument("--reason", metavar="TEXT", type=kinds.reason, default="",
                   help="reason to record in each message's history, truncated to 255 bytes")


@COMMANDS.add(
    "enqueue", (Section.MESSAGES, 0, "add messages to a queue"),
    "Add messages to the end of a queue. Prints the id of each message, one per line.", QUEUE,
    argument("message", metavar="MESSAGE", nargs="+", help="the text of a message, or a single - "
             "to read one message per line from stdin; every argument after -- is a message, even "
             "if it starts with -"),
    argument("--encoding", metavar="NAME", type=kinds.encoding,
             help="encoding of stdin, such as utf-16, latin-1 or cp1252; the messages are stored "
             "as UTF-8 (default: UTF-8)"),
    argument("--raw", action="store_true", help="when reading stdin, keep each line byte for byte "
             "(default: decode the text, remove Windows line endings and a byte-order mark, and "
             "skip blank lines)"),
    argument("--priority", metavar="0..7", type=kinds.priority, default=0,
             help="messages with a higher priority are delivered first (default: 0)"),
    argument("--delay", metavar="TIME", type=kinds.delay, default=0.0,
             help="do not deliver the messages until this time has passed (default: no delay)"),
    argument("--ttl", metavar="TIME", type=kinds.ttl, default=0.0,
             help="time to live: a message expires if it is not dequeued within this time, counted "
             "from the end of any --delay; it is then dropped, unless the queue was configured "
             "with --dead-letter (default: 0, which uses the queue's ttl setting)"),
    argument("--dedup", metavar="ID", type=kinds.dedup_id, help="deduplication id; if the same id "
             "was used within the queue's dedup-window, add nothing and print the id of the "
             "earlier message"),
    argument("--group", metavar="GROUP", help="group of the messages, 1 to 255 bytes; the messages "
             "of a group are delivered in order, one at a time, and groups take turns (default: "
             "no group)"),
    argument("--keep", metavar="TIME", type=kinds.ttl, default=0.0,
             help="store the result of each message's job, and keep it for this long after the job "
             "has ended; the result command prints it (default: 0, no stored result)"),
    resume_option(lambda text: lineplace.resumed(text),     # loads lineplace only for --resume
                  "; when reading stdin, also pass the same input"),
    takes_text=True, creates_names=True, stray_word="message",
    examples=("enqueue -q jobs 'send mail'",
              "enqueue -q jobs --delay 10m --priority 7 reminder",
              "enqueue -q jobs --group customer-7 --keep 1h invoice",
              "enqueue -q jobs - < jobs.txt"))
def enqueue(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Messages from the arguments, or with `-` from stdin."""
    queue = client.queue(arguments.queue)
    if any(map(means_stdin, arguments.message)):
        if len(arguments.message) > 1:
            raise MalformedError("- reads messages from stdin and must be the only argument; to "
                                 "send - as a message, put it after --: enqueue -- - ...")
        if isinstance(arguments.resume, tuple):
            raise MalformedError("this --resume token is for messages that were passed as "
                                 "arguments; pass the same messages instead of -")
        if arguments.dedup is not None:
            raise MalformedError("--dedup does not work with stdin (-); pass the message as an "
                                 "argument")
        from raftnet.cli.lines.lineactions import enqueue_lines     # slow to load
        return enqueue_lines(client, arguments, output)
    if arguments.resume is not None and isinstance(arguments.resume, lineplace.LinePlace):
        raise MalformedError("this --resume token is for messages that were read from stdin; pass "
                             "- and the same input")
    if arguments.dedup is not None and len(arguments.message) > 1:
        raise MalformedError("--dedup applies to a single message; enqueue the messages one at a "
                             "time")
    requests = _cut([message_data(to_bytes(message)) for message in arguments.message])
    options = (arguments.priority, arguments.delay, arguments.ttl,
               None if arguments.dedup is None else [arguments.dedup])
    tags = {"group": arguments.group, "keep_s": arguments.keep}
    first = 0
    if arguments.resume is not None:
        first = _resumed_place(arguments.resume, [queue.enqueue_command(request, *options, **tags)
                                                  for request in requests])
    found: list[int] = []
    duplicates = []
    for request in requests[first:]:
        ids = queue.enqueue_batch(request, *options, **tags)
        found += ids
        duplicates += ids.duplicates if isinstance(ids, Enqueued) else []
        if not output.as_json:
            output.ids(ids)
    if output.as_json:
        output.document(enqueued_object(found, duplicates))
    elif duplicates:
        output.say("duplicate --dedup id, so nothing was added; the printed id belongs to the "
                   "earlier message")
    return DONE


def _cut(messages: list[bytes]) -> list[list[bytes]]:
    requests: list[list[bytes]] = []
    size = 0
    for message in messages:
        size += len(message)
        if not requests or size > REQUEST_MESSAGE_BYTES_MAX \
                or len(requests[-1]) == REQUEST_MESSAGES_MAX:
            requests.append([])
            size = len(message)
        requests[-1].append(message)
    return requests


def _resumed_place(resume: tuple[bytes, int, int | None], commands: list[bytes]) -> int:
    """Which request of one command is the earlier one. Each before it was answered, or there would
    have been none to resume."""
    _, sequence, checksum = resume
    if checksum is None:
        places = [sequence - 1] if sequence <= len(commands) else []
    else:
        places = [place for place, command in enumerate(commands) if is_of(checksum, command)]
        if sequence - 1 in places:      # always, unless it was the prompt, whose session goes on
            places = [sequence - 1]
    if len(places) != 1:
        raise MalformedError("--resume: the token does not match these messages; pass the same "
                             "arguments as before")
    return places[0]


@COMMANDS.add(
    "dequeue", (Section.MESSAGES, 1, "receive messages, with or without a lease"),
    "Remove messages from the head of a queue and print them, one per line. With --lease, each "
    "line has a receipt, a tab and the message. Exits with status 3 if no message is ready.", QUEUE,
    argument("--wait", metavar="TIME", type=kinds.wait, default=0.0,
             help="if no message is ready, wait up to this long for one (default: do not wait); "
             "waiting consumers are served in order of arrival, and a consumer moves to the back "
             "of the line after each hour"),
    argument("--lease", metavar="TIME", type=kinds.lease, help="lease the messages for this long "
             "(a visibility timeout) instead of removing them; a message that is not acknowledged "
             "in time returns to its position in the queue and is redelivered"),
    argument("--consumer", metavar="NAME",
             help="with --lease, the consumer name that the leases and inspect commands show "
             "(default: host:pid)"),
    argument("-n", dest="count", metavar="COUNT", type=kinds.taken_count, default=kinds.Unsaid(1),
             help='maximum number of messages, or "all" (default: 1; unlimited with --follow)'),
    argument("--follow", action="store_true", help="keep printing messages as they arrive, until "
             "Ctrl-C; with --wait, stop when no message has arrived for that long; into a pipe, "
             "take messages only as fast as they are read, and stop when the reader exits"),
    resume_option(), stray_word="count", dead_letter_hint=(NOTHING_THERE,), is_polled=True,
    examples=("dequeue -q jobs",
              "dequeue -q jobs --lease 30s --wait 10s",
              "dequeue -q jobs --follow"))
def dequeue(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Take messages from the head, with --lease for a time."""
    if arguments.follow:
        if arguments.lease is not None:
            raise MalformedError("--follow removes messages permanently, so it cannot be combined "
                                 "with --lease; omit one of the two options")
        return Following(client, arguments, output).run()
    if arguments.lease is not None:
        pieces = client.queue(arguments.queue).lease_pieces(
            arguments.lease, arguments.count, arguments.wait, arguments.consumer)
        return tell_taken(client, pieces, arguments, output,
                          lambda message: f"{message.receipt}\t".encode() + message.data,
                          leased_object)
    if arguments.consumer is not None:
        raise MalformedError("--consumer needs --lease")
    pieces = outputpipe.dequeue_pieces(client, arguments, output)
    return tell_taken(client, pieces, arguments, output,
                      lambda message: message.data, message_object)


def tell_taken(client: Client, pieces: Iterator[list], arguments: argparse.Namespace,
               output: Output, as_line: Callable[[Message], bytes],
               as_object: Callable[[Message], dict]) -> int:
    """Print the messages of each request before the next one tells the cluster that they have
    arrived."""
    listed, lines = output.json_list(), PlainLines(output)
    told, asked_with = 0, ""
    try:
        for messages in pieces:
            token = client.resume_token     # before printing: it may load a module, which is slow
            if output.as_json:
                listed.add([as_object(message) for message in messages])
            else:
                lines.write(list(map(as_line, messages)))
            output.printed_token = token
            told += len(messages)
            asked_with = output.resumed_with
            if arguments.count is not None:
                output.resumed_with = f"-n {arguments.count - told} "       # for the next request
    except (NoAnswerError, RefusedError) as error:
        if told:
            if output.as_json:
                listed.end()        # what was taken must be readable
            error.args = (f"{told} messages were dequeued and printed, then the next request "
                          f"failed: {error}",)
        raise
    output.resumed_with = asked_with        # there was none
    if output.as_json:
        listed.end()
    if told:
        return DONE
    say_why_empty(client, arguments, output)
    return NOTHING_THERE


@COMMANDS.add(
    "peek", (Section.MESSAGES, 2, "show messages without removing them"),
    "Print the first ready messages of a queue without removing them. Exits with status 3 if no "
    "message is ready.", QUEUE,
    argument("-n", dest="count", metavar="COUNT", type=kinds.message_count, default=1,
             help="maximum number of messages (default: 1)"),
    local_option(), stray_word="count", dead_letter_hint=(NOTHING_THERE,),
    examples=("peek -q jobs -n 10",))
def peek(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Show the first messages."""
    messages = client.queue(arguments.queue).peek(arguments.count, arguments.local)
    output.read_at(arguments.local, client.read_index)
    output.messages(messages)
    if messages:
        return DONE
    say_why_empty(client, arguments, output)
    return NOTHING_THERE


@COMMANDS.add(
    "ack", (Section.MESSAGES, 3, "acknowledge leased messages"),
    "Acknowledge leased messages, which removes them permanently. Prints the outcome for each "
    "receipt. Exits with status 1 if a receipt is stale, for example because its lease has "
    "expired.", _RECEIPTS,
    argument("--result", metavar="TEXT", help="store TEXT as the result of the job; needs a single "
             "receipt, and has no effect if the message was enqueued without --keep"),
    resume_option(),
    examples=("ack 3:1", "ack 3:1 4:2", "ack 3:1 --result 42"))
def ack(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """The messages are done with."""
    check_receipt_count(len(arguments.receipt))
    result = None if arguments.result is None else to_bytes(arguments.result)
    if result is not None and len(arguments.receipt) > 1:
        raise MalformedError(f"--result applies to a single receipt, not {len(arguments.receipt)}; "
                             "acknowledge the messages one at a time")
    return _tell(arguments, client.ack(arguments.receipt, result), "acknowledged", output)


@COMMANDS.add(
    "nack", (Section.MESSAGES, 4, "return leased messages to the queue for a retry"),
    "Return leased messages to their queue, so that they are redelivered. By default, a message "
    "waits for the queue's backoff, which doubles with each delivery. A message that has reached "
    "the queue's delivery-limit moves to the dead-letter queue instead. Exits with status 1 if a "
    "receipt is stale, for example because its lease has expired.",
    one_of(argument("--delay", metavar="TIME", type=kinds.delay,
                    help="return the messages to the end of the queue after this delay, or with 0 "
                    "to their original position immediately (default: the queue's backoff)"),
           argument("--backoff", action="store_true", help="wait for the queue's backoff, which is "
                    "the default; cannot be combined with --delay")),
    _REASON, _RECEIPTS, resume_option(),
    examples=("nack 3:1", "nack --delay 5m --reason 'connection refused' 3:1"))
def nack(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """The messages are to be delivered again."""
    check_receipt_count(len(arguments.receipt))
    outcomes = client.nack(arguments.receipt, arguments.delay, arguments.reason)
    return _tell(arguments, outcomes, "returned", output)


@COMMANDS.add(
    "reject", (Section.MESSAGES, 5, "move leased messages to the dead-letter queue"),
    "Move leased messages to the dead-letter queue now, without further retries. If a message's "
    "queue has no dead-letter queue, the message is retried after the backoff instead. Exits with "
    "status 1 if a receipt is stale, for example because its lease has expired.",
    _REASON, _RECEIPTS, resume_option(),
    examples=("reject --reason 'no such customer' 3:1",))
def reject(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Make the messages dead letters."""
    check_receipt_count(len(arguments.receipt))
    outcomes = client.reject(arguments.receipt, arguments.reason)
    status = _tell(arguments, outcomes, "returned", output)
    if Outcome.DONE in outcomes:
        output.say(f"{outcomes.count(Outcome.DONE)} of {len(outcomes)} messages will be retried "
                   "after the backoff, because the queue has no dead-letter queue; set one with "
                   "`configure -q QUEUE --dead-letter NAME`")
    return status


@COMMANDS.add(
    "extend", (Section.MESSAGES, 6, "extend leases"),
    "Extend the leases of messages in flight. Exits with status 1 if a receipt is stale, for "
    "example because its lease has expired.",
    argument("--lease", metavar="TIME", type=kinds.lease, required=True,
             help="new duration of the leases, counted from now"),
    _RECEIPTS, resume_option(),
    examples=("extend --lease 5m 3:1",))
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
                   f"{STALE_MEANING}; use a longer lease, or extend it before it expires")
    return REFUSED if stale else DONE
