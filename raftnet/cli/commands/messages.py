"""The commands about messages: enqueue, dequeue, peek, ack, nack, extend."""

import argparse
from collections.abc import Callable, Iterator

from raftnet.cli import arguments as kinds
from raftnet.cli.arguments import means_stdin
from raftnet.cli.commands import (QUEUE, Commands, Section, argument, local_option, one_of,
                                  resume_option)
from raftnet.cli.exitstatus import DONE, NOTHING_THERE, REFUSED
from raftnet.cli.lines import lineplace
from raftnet.cli.lines.following import Following, Unsaid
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
                     help="ID:DELIVERY, as dequeue --lease printed it")


@COMMANDS.add(
    "enqueue", (Section.MESSAGES, 1, "append messages"),
    "append messages to a queue; prints a message id a line", QUEUE,
    argument("message", metavar="MESSAGE", nargs="+", help="a message; a single - reads a message "
             "per line of stdin. Behind -- every word is a message, whatever it begins with"),
    argument("--raw", action="store_true", help="with -: keep every byte between two line feeds. "
             "Without it, Windows line ends, a byte-order mark and UTF-16 give the same messages "
             "as a clean file"),
    argument("--priority", metavar="0..7", type=kinds.priority, default=0,
             help="higher ones are delivered first (default: 0)"),
    argument("--delay", metavar="TIME", type=kinds.delay, default=0.0,
             help="deliver it so much later at the earliest"),
    argument("--ttl", metavar="TIME", type=kinds.ttl, default=0.0,
             help="drop it if nobody takes it within this time of being ready (with --delay: after "
             "the delay). Default: 0, which means the queue's setting"),
    argument("--dedup", metavar="ID", type=kinds.dedup_id, help="an id of yours: the same one again"
             " within the queue's window adds nothing, and prints the id of the earlier message"),
    resume_option(lineplace.resumed, "; with -, the same input"),
    takes_text=True, creates_names=True, stray_word="message")
def enqueue(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Messages from the arguments, or with `-` from stdin."""
    queue = client.queue(arguments.queue)
    if any(map(means_stdin, arguments.message)):
        if len(arguments.message) > 1:
            raise MalformedError("- reads messages from stdin and must be the only argument; to "
                                 "send the text -, put it after --: enqueue -- - ...")
        if isinstance(arguments.resume, tuple):
            raise MalformedError("that --resume is of messages that were arguments, not -")
        if arguments.dedup is not None:
            raise MalformedError("--dedup needs its message as an argument, not -")
        from raftnet.cli.lines.lineactions import enqueue_lines     # slow to load
        return enqueue_lines(client, arguments, output)
    if isinstance(arguments.resume, lineplace.LinePlace):
        raise MalformedError("that --resume is of lines: give - and the same input")
    if arguments.dedup is not None and len(arguments.message) > 1:
        raise MalformedError("--dedup is for one message: enqueue them one by one")
    requests = _cut([message_data(to_bytes(message)) for message in arguments.message])
    options = (arguments.priority, arguments.delay, arguments.ttl,
               None if arguments.dedup is None else [arguments.dedup])
    first = 0
    if arguments.resume is not None:
        first = _resumed_place(arguments.resume, [queue.enqueue_command(request, *options)
                                                  for request in requests])
    found: list[int] = []
    duplicates = []
    for request in requests[first:]:
        ids = queue.enqueue_batch(request, *options)
        found += ids
        duplicates += ids.duplicates if isinstance(ids, Enqueued) else []
        if not output.as_json:
            output.ids(ids)
    if output.as_json:
        output.document(enqueued_object(found, duplicates))
    elif duplicates:
        output.say("nothing was added: that id was enqueued before, as the message printed")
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
        raise MalformedError(f"--resume: none of the {len(commands)} requests of these messages is "
                             "the earlier one: give the same arguments as before")
    return places[0]


@COMMANDS.add(
    "dequeue", (Section.MESSAGES, 2, "take the first messages"),
    "take messages from the head of a queue; prints a message a line, with --lease: receipt, tab, "
    "message", QUEUE,
    argument("--wait", metavar="TIME", type=kinds.wait, default=0.0,
             help="wait up to so long for a first message. Consumers are served in the order in "
             "which they began to wait; after each hour a wait begins again, at the end"),
    argument("--lease", metavar="TIME", type=kinds.lease, help="lease them for so long: a message "
             "that is not acknowledged (ack) by then returns to its old place, and is delivered "
             "again"),
    argument("--consumer", metavar="NAME",
             help="with --lease: the name that leases and histories show (default: host:pid)"),
    argument("-n", dest="count", metavar="COUNT", type=kinds.taken_count, default=Unsaid(1),
             help="at most this many messages, or all (default: 1; with --follow: no end)"),
    argument("--follow", action="store_true", help="go on with those that come later, until "
             "Ctrl-C, or none came for S seconds where --wait S is given"),
    resume_option(), stray_word="count", dead_letter_hint=(NOTHING_THERE,), is_polled=True)
def dequeue(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Take messages from the head, with --lease for a time."""
    if arguments.follow:
        if arguments.lease is not None:
            raise MalformedError("--follow takes messages for good: leave out --lease, or lease "
                                 "them one after the other")
        return Following(client, arguments, output).run()
    if arguments.lease is not None:
        pieces = client.queue(arguments.queue).lease_pieces(
            arguments.lease, arguments.count, arguments.wait, arguments.consumer)
        return tell_taken(client, pieces, arguments, output,
                          lambda message: f"{message.receipt}\t".encode() + message.data,
                          leased_object)
    if arguments.consumer is not None:
        raise MalformedError("--consumer needs --lease")
    pieces = client.queue(arguments.queue).dequeue_pieces(arguments.count, arguments.wait)
    return tell_taken(client, pieces, arguments, output,
                      lambda message: message.data, message_object)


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


@COMMANDS.add(
    "peek", (Section.MESSAGES, 3, "look at the first ones"),
    "show the first messages of a queue that are ready, and leave them there", QUEUE,
    argument("-n", dest="count", metavar="COUNT", type=kinds.message_count, default=1,
             help="at most this many messages (default: 1)"),
    local_option(), stray_word="count", dead_letter_hint=(NOTHING_THERE,))
def peek(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Show the first messages."""
    messages = client.queue(arguments.queue).peek(arguments.count, arguments.local)
    output.read_at(arguments.local, client.read_index)
    output.messages(messages)
    if messages:
        return DONE
    output.nothing_in(arguments.queue)
    return NOTHING_THERE


@COMMANDS.add(
    "ack", (Section.MESSAGES, 4, "leased ones are done"),
    "acknowledge leased messages, which removes them for good; prints what was done, a line each. "
    "Exit status 1 where a receipt is stale: that lease has ended", _RECEIPTS, resume_option())
def ack(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """The messages are done with."""
    check_receipt_count(len(arguments.receipt))
    return _tell(arguments, client.ack(arguments.receipt), "acknowledged", output)


@COMMANDS.add(
    "nack", (Section.MESSAGES, 5, "give leased ones back"),
    "give leased messages back: at once to their old place, or later to the tail, with --delay or "
    "--backoff; at the queue's delivery limit, to the dead letters. Exit status 1 where a receipt "
    "is stale",
    one_of(argument("--delay", metavar="TIME", type=kinds.delay, default=0.0,
                    help="to the tail, so much later (default: 0, at once and to their old place)"),
           argument("--backoff", action="store_true", help="to the tail, after the queue's "
                    "back-off, which doubles with every delivery")),
    argument("--reason", metavar="TEXT", type=kinds.reason, default="",
             help="what its history shows, cut where it has more than 255 bytes"),
    _RECEIPTS, resume_option())
def nack(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """The messages are to be delivered again."""
    check_receipt_count(len(arguments.receipt))
    delay = None if arguments.backoff else arguments.delay
    outcomes = client.nack(arguments.receipt, delay, arguments.reason)
    return _tell(arguments, outcomes, "returned", output)


@COMMANDS.add(
    "extend", (Section.MESSAGES, 6, "make leases end later"),
    "make leases end so long from now. Exit status 1 where a receipt is stale",
    argument("--lease", metavar="TIME", type=kinds.lease, required=True, help="from now"),
    _RECEIPTS, resume_option())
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
