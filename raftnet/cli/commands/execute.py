"""mqclient execute: a transaction, given as JSON."""

import argparse
import itertools
import json
import os
from collections.abc import Callable

from raftnet.cli.commands import Commands, Section, argument, resume_option
from raftnet.cli.exitstatus import DONE
from raftnet.cli.output import Output
from raftnet.client.client import Client
from raftnet.client.transactions import json_object, split_document
from raftnet.client.values.checks import to_bytes
from raftnet.errors import MalformedError
from raftnet.input.jsontext import read_json
from raftnet.input.names import describe_name, is_padded
from raftnet.report.jsonforms import outcome_object

COMMANDS = Commands()
EXECUTE_FILE_BYTES_MAX = 16 * 1024 * 1024
_NAMED = ("enqueue", "dequeue", "lease", "put", "get", "delete", "peek", "size", "purge", "kv",
          "queue")          # what an operation or a condition has beside the name of a queue or key
_JSON = """\
FILE holds a list of operations, or {"when": [conditions], "do": [operations]}: all of them are
done, where all conditions hold, or none. A time S is a number of seconds, or a text like "1h30m".

operations:
  {"enqueue": QUEUE, "messages": [TEXT, ...]}   "priority", "delay", "ttl", "dedup": [ID, ...]
  {"dequeue": QUEUE}                            "count"
  {"lease": QUEUE, "seconds": S}                "count", "consumer"
  {"ack": RECEIPT}                              or a list of receipts, here and below
  {"nack": RECEIPT}                             "delay": S or "backoff", "reason" (of
                                                which at most 255 bytes are kept)
  {"extend": RECEIPT, "seconds": S}
  {"put": KEY, "value": TEXT}                   "ttl"
  {"get": KEY}  {"delete": KEY}
  {"peek": QUEUE}                               "count"
  {"size": QUEUE}
  {"purge": QUEUE}                              "limit": of messages, at most 10000, which all
                                                purges and leases of a list may take together;
                                                "leased": true, also those under a lease

conditions:
  {"kv": KEY, "equals": TEXT}    {"kv": KEY, "version": N}      (0: it is absent)
  {"kv": KEY, "absent": true}    {"kv": KEY, "present": true}
  {"queue": QUEUE, "at_least": N, "at_most": N}     messages that are ready
  {"leased": RECEIPT}                               that lease has not ended

exit status 1 where a condition does not hold, a receipt is stale or a queue is full: then nothing
was done, and the line says which one it was; also where the list would do too much at once. A purge
that did not reach all messages is done all the same
"""


@COMMANDS.add(
    "execute", (Section.KEYS, 3, "many steps, all or none"),
    "perform a list of operations on any queues and keys atomically, all or none, given as JSON",
    argument("file", metavar="FILE", help="a JSON file; - for stdin"),
    resume_option(), epilog=_JSON)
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
            from raftnet.cli.lines.lineinput import read_all        # slow to load
            data = read_all(EXECUTE_FILE_BYTES_MAX)
        else:
            with open(name, "rb") as file:
                data = file.read(EXECUTE_FILE_BYTES_MAX + 1)
    except OSError as error:
        raise MalformedError(str(error.strerror)) from error
    if len(data) > EXECUTE_FILE_BYTES_MAX:
        raise MalformedError(f"longer than {EXECUTE_FILE_BYTES_MAX} bytes")
    return data
