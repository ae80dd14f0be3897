"""mqclient execute: a transaction, given as JSON."""

import argparse
import itertools
import json
import os

from raftnet.cli.commands import Commands, Section, argument, resume_option
from raftnet.cli.exitstatus import DONE
from raftnet.cli.output import Output
from raftnet.cli.terminal.results import json_text
from raftnet.client.client import Client
from raftnet.client.transactions import json_object, split_document
from raftnet.client.values.checks import to_bytes
from raftnet.errors import MalformedError
from raftnet.input.bounded import InputLimit, read_file
from raftnet.input.jsontext import read_json
from raftnet.input.names import describe_name, is_padded
from raftnet.input.quoting import shortened, shown
from raftnet.limits import MIB
from raftnet.report.jsonforms import outcome_object

COMMANDS = Commands()
FILE_LIMIT = InputLimit(16 * MIB, "a transaction's JSON", "split it into several transactions")
_NAMED = ("enqueue", "dequeue", "lease", "put", "get", "delete", "peek", "size", "purge", "cancel",
          "promote", "configure", "kv", "queue")  # the fields that hold the name of a queue or key
_JSON = """\
FILE contains a JSON list of operations, or an object of the form
{"when": [conditions], "do": [operations]}. The operations run only if all
conditions hold. A time S is a number of seconds or a string such as "1h30m".

operations, with their optional fields:
  {"enqueue": QUEUE, "messages": [TEXT, ...]}
                                     "priority", "delay", "ttl",
                                     "dedup": [ID, ...], "group", "keep": S
  {"dequeue": QUEUE}                 "count"
  {"lease": QUEUE, "seconds": S}     "count", "consumer"
  {"ack": RECEIPT}                   "result" (any JSON; one receipt only)
  {"nack": RECEIPT}                  "delay": S or "backoff" (the default),
                                     "reason" (truncated to 255 bytes)
  {"release": RECEIPT}               "delay" (default 0; uses no attempt)
  {"reject": RECEIPT}                "reason"
  {"extend": RECEIPT, "seconds": S}
  {"put": KEY, "value": TEXT}        "ttl"
  {"get": KEY}
  {"delete": KEY}
  {"peek": QUEUE}                    "count"
  {"size": QUEUE}
  {"purge": QUEUE}                   "limit" (maximum number of messages),
                                     "leased": true (also leased messages)
  {"configure": QUEUE, "settings": {NAME: VALUE, ...}}
                                     the options of the configure command,
                                     such as {"max-messages": 10, "ttl": "5m"}
  {"cancel": QUEUE, "ids": [ID, ...]}
  {"promote": QUEUE, "ids": [ID, ...]}  "delay"

Operations on a RECEIPT also accept a list of receipts.
One transaction can purge, lease, cancel and promote at most 10000 messages in
total.

conditions:
  {"kv": KEY, "equals": TEXT}        the key has this value
  {"kv": KEY, "version": N}          the key has this version (0: no such key)
  {"kv": KEY, "absent": true}        the key does not exist
  {"kv": KEY, "present": true}       the key exists
  {"queue": QUEUE, "at_least": N, "at_most": N}
                                     the number of ready messages is in range
  {"leased": RECEIPT}                the lease is still active

The command changes nothing and exits with status 1 if a condition does not
hold, a receipt is stale, a queue is full, a message cannot be cancelled or
promoted, or the transaction is too large. The error message names the cause. A
purge that stops at its limit does not make the transaction fail."""


@COMMANDS.add(
    "execute", (Section.KEYS, 3, "run a transaction"),
    "Run a transaction on queues and keys. Either all of its operations take effect, or none of "
    "them do. Prints the result of each operation as JSON.",
    argument("file", metavar="FILE",
             help="a JSON file with the transaction, or - to read it from stdin"),
    resume_option(), epilog=_JSON,
    examples=("execute transaction.json", 'execute \'[{"ack": "3:1"}, {"delete": "job/3"}]\''))
def execute(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Perform a list of operations atomically; a JSON object a line, or one list with --json."""
    name = arguments.file
    if name != "-" and not _is_json(name) and not os.path.lexists(name):
        raise MalformedError(f"{shown(name)} is neither a file nor a command; execute takes a JSON "
                             "file with a transaction, or a command with its arguments")
    operations, when = split_document(read_document(name))
    _tell_names([operations, when], output)
    found = [outcome_object(outcome) for outcome in client.execute(operations, when)]
    if output.as_json:
        output.document(found)
    else:
        output.lines([json_text(outcome, output.stdout) for outcome in found])
    return DONE


def _tell_names(lists: list, output: Output) -> None:
    """Which queues and keys have something in their names that came with copying, perhaps."""
    for each in itertools.chain(*(found for found in lists if isinstance(found, list))):
        for field in _NAMED if isinstance(each, dict) else ():
            name = each.get(field)
            if isinstance(name, str) and (describe_name(name) or is_padded(name)):
                strange = describe_name(name) or "leading or trailing spaces"
                output.say_once(f"the name {shortened(json.dumps(name))} has {strange}")


def read_document(name: str) -> object:
    """The JSON in a file, in stdin for `-`, or in `name` itself. Raises MalformedError."""
    inline = _is_json(name)
    try:
        return read_json(to_bytes(name) if inline else _read_file(name), json_object)
    except MalformedError as error:
        raise MalformedError(str(error) if inline else f"{name}: {error}") from error


def _is_json(name: str) -> bool:
    """Whether the operations themselves stand where a file may be named."""
    return name.lstrip()[:1] in ("[", "{") and not os.path.lexists(name)


def _read_file(name: str) -> bytes:
    if name == "-":
        from raftnet.cli.lines.lineinput import read_all        # slow to load
        return read_all(FILE_LIMIT)
    try:
        return read_file(name, FILE_LIMIT)
    except OSError as error:
        raise MalformedError(str(error.strerror)) from error
