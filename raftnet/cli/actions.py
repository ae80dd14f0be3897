"""What each command of mqclient does: a function (client, arguments, output) -> exit status.

Rules: a function prints what its command found and lets errors pass; run.py turns them into
a line and an exit status. Shared by the command line and the prompt. Commands about the cluster
itself: memberactions.py; enqueue from stdin: lineactions.py.
"""

import argparse
import itertools
import json
import os
from collections.abc import Callable

from raftnet.cli import queueactions
from raftnet.cli.arguments import means_stdin
from raftnet.cli.lines.following import follow
from raftnet.cli.lines.lineactions import enqueue_lines
from raftnet.cli.lines.lineinput import read_all
from raftnet.cli.lines.lineplace import LinePlace
from raftnet.cli.output import Output
from raftnet.client.client import Client
from raftnet.client.core.resume import is_of
from raftnet.client.transactions import json_object, split_document
from raftnet.client.values.checks import message_data, to_bytes
from raftnet.client.values.messages import Enqueued
from raftnet.errors import MalformedError
from raftnet.input.jsontext import read_json
from raftnet.input.names import describe_name, is_padded
from raftnet.raft.entry import EntryKind
from raftnet.report.entries import entry_commands, entry_lines
from raftnet.report.jsonforms import (
    enqueued_object, listed_object, message_object, outcome_object)

DONE, REFUSED, WRONG_ARGUMENTS, NOTHING_THERE, NO_ANSWER = 0, 1, 2, 3, 4
# Messages given as arguments travel in requests cut by these two alone, so that --resume can build
# the same requests again.
REQUEST_MESSAGES_MAX = 1_000
REQUEST_MESSAGE_BYTES_MAX = 256 * 1024
EXECUTE_FILE_BYTES_MAX = 16 * 1024 * 1024
_NAMED = ("enqueue", "dequeue", "lease", "put", "get", "delete", "peek", "size", "purge", "kv",
          "queue")          # what an operation or a condition has beside the name of a queue or key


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
        return enqueue_lines(client, arguments, output)
    if isinstance(arguments.resume, LinePlace):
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


def dequeue(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Take messages from the head, with --lease for a time."""
    if arguments.follow:
        return follow(client, arguments, output)
    if arguments.lease is not None:
        return queueactions.lease(client, arguments, output)
    if arguments.consumer is not None:
        raise MalformedError("--consumer needs --lease")
    pieces = client.queue(arguments.queue).dequeue_pieces(arguments.count, arguments.wait)
    return queueactions.tell_taken(client, pieces, arguments, output,
                                   lambda message: message.data, message_object)


def peek(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Show the first messages."""
    messages = client.queue(arguments.queue).peek(arguments.count, arguments.local)
    output.read_at(arguments.local, client.read_index)
    output.messages(messages)
    if messages:
        return DONE
    output.nothing_in(arguments.queue)
    return NOTHING_THERE


def size(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Count the messages."""
    found = client.queue(arguments.queue).size(arguments.local)
    output.read_at(arguments.local, client.read_index)
    if output.as_json:
        output.document({"messages": found.messages, "bytes": found.bytes})
    else:
        output.line(str(found.messages))
    return DONE


def queues(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """List the queues that hold messages."""
    found = client.queues(arguments.local)
    output.read_at(arguments.local, client.read_index)
    if output.as_json:
        output.document([listed_object(name, count) for name, count in found])
    else:
        output.rows([(name, str(count)) for name, count in found])
    return DONE


def execute(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Perform a list of operations atomically; a JSON object a line, or one list with --json."""
    name = arguments.file
    if name != "-" and not _is_json(name) and not os.path.lexists(name):
        raise MalformedError(f"{name!r}: there is no such file, and no such command (execute takes "
                             "a file of operations, or a command with its words)")
    operations, when = split_document(read_document(name, output.say))
    _tell_names([operations, when], output)
    found = [outcome_object(outcome) for outcome in client.execute(operations, when)]
    if output.as_json:
        output.document(found)
    else:
        output.lines([json.dumps(outcome, ensure_ascii=False) for outcome in found])
    return DONE


def _tell_names(lists: list, output: Output) -> None:
    """Which queues and keys have something in their names that came with copying, perhaps."""
    for each in itertools.chain(*(found for found in lists if isinstance(found, list))):
        for field in _NAMED if isinstance(each, dict) else ():
            name = each.get(field)
            if isinstance(name, str) and (describe_name(name) or is_padded(name)):
                strange = describe_name(name) or "blanks around it"
                output.say_once(f"{json.dumps(name)} has {strange} in its name")


def read_document(name: str, say: Callable[[str], None]) -> object:
    """The JSON in a file, `-` for stdin, or `name` itself where it is JSON; raises MalformedError.
    `say` gets a line for bytes that are no UTF-8."""
    inline = _is_json(name)
    try:
        return read_json(to_bytes(name) if inline else _read_file(name), say, json_object)
    except MalformedError as error:
        raise MalformedError(str(error) if inline else f"{name}: {error}") from error


def _is_json(name: str) -> bool:
    """Whether the operations themselves stand where a file may be named."""
    return name.lstrip()[:1] in ("[", "{") and not os.path.lexists(name)


def _read_file(name: str) -> bytes:
    try:
        if name == "-":
            data = read_all(EXECUTE_FILE_BYTES_MAX)
        else:
            with open(name, "rb") as file:
                data = file.read(EXECUTE_FILE_BYTES_MAX + 1)
    except OSError as error:
        raise MalformedError(str(error.strerror)) from error
    if len(data) > EXECUTE_FILE_BYTES_MAX:
        raise MalformedError(f"longer than {EXECUTE_FILE_BYTES_MAX} bytes")
    return data


def log(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Print committed entries, a line for each command in them."""
    if arguments.for_people and not output.as_json:
        return _log_for_people(client, arguments, output)
    first = True
    for entry in client.log(arguments.first, arguments.limit, arguments.local):
        if first and entry.index > arguments.first:
            output.say(f"entries before {entry.index} are kept in a snapshot only")
        first = False
        if not output.as_json:
            output.lines(entry_lines(entry))
            continue
        for offset, text in enumerate(entry_commands(entry)):
            output.document({"index": entry.index, "offset": offset, "term": entry.term,
                             "kind": EntryKind(entry.kind).name.lower(), "command": text})
    return DONE


def _log_for_people(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """The same with results, which need all entries from the first on."""
    from raftnet.cli.display import readablelog, replayed   # slow to load, seldom needed
    first, limit = arguments.first, arguments.limit
    readable, replay = readablelog.ReadableLog(), replayed.Replay()
    begins = 1 if first <= replayed.ENTRIES_MAX else first
    shown = unseen = 0
    for entry in client.log(begins, limit and limit + first - begins, arguments.local):
        told = replay.over
        done = replay.apply(entry)
        if replay.over != told:
            output.say(f"no results are shown from entry {max(entry.index, first)} on: "
                       f"{replay.over}")
        lines = readable.lines(entry, done)
        if entry.index < first:
            continue
        output.lines(lines if shown else [readablelog.heading(entry.index), *lines])
        shown, unseen = shown + 1, unseen + (not lines)
        if shown == limit:
            break
    if not shown:
        output.say(f"the log has no entry from {first} on")
    if unseen:
        output.say(f"entries without a line: {unseen}, which end clients' sessions or let time "
                   "pass; log prints them too")
    return DONE
