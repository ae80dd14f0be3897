"""The commands about keys: kv get, put, delete, list, cas.

Keys and values are printed byte for byte; in JSON as text, with `base64` where they are no UTF-8.
A value of the arguments that is `-` stands for all of stdin.
"""

import argparse
import itertools
from collections.abc import Callable

from raftnet.cli import arguments as kinds
from raftnet.cli.arguments import means_stdin
from raftnet.cli.commands import Commands, Section, argument, local_option, one_of, resume_option
from raftnet.cli.exitstatus import DONE, NOTHING_THERE, REFUSED
from raftnet.cli.output import Output
from raftnet.client.client import Client
from raftnet.client.values.checks import message_data, to_bytes
from raftnet.client.values.units import seconds_text
from raftnet.errors import ErrorCode, MalformedError, NoAnswerError, RefusedError, StateRefusedError
from raftnet.input.bounded import InputLimit, InputTooLargeError
from raftnet.input.quoting import shown
from raftnet.limits import WireConfig
from raftnet.report.jsonforms import item_object, key_object
from raftnet.wire.commands import Status
from raftnet.wire.kvcommands import NO_CONDITION, Condition, ConditionKind, KvItem

COMMANDS = Commands()
TIME_WAIT_S = 5.0               # for the time that is left: no more, where nothing can be written
KEYS_AT_ONCE = 100              # listed: they are written before more are asked for
_VALUE_LIMIT = InputLimit(WireConfig().message_bytes_max, "a value", "split it among several keys")
_STDIN = "- reads it from stdin, including any final newline (after --, a - is taken literally)"
_KEY = argument("key", metavar="KEY", type=kinds.key, help="the key, 1 to 255 bytes long")
_TTL = argument("--ttl", metavar="TIME", type=kinds.ttl, default=0.0,
                help="time to live: the key expires after this time (default: never)")


class _Value(argparse.Action):
    """A value, - for all of stdin. The prompt, which has none to give, refuses a - that it finds
    as `value`."""

    def __call__(self, parser, namespace, values, option_string=None):
        setattr(namespace, self.dest, values)
        if means_stdin(values):
            namespace.value = values


class _Where(argparse.Action):
    """A condition of the kind `const`."""

    def __call__(self, parser, namespace, values, option_string=None):
        namespace.condition = self.const, values if self.const != ConditionKind.ABSENT else None
        if means_stdin(values):
            namespace.value = values


COMMANDS.add("kv", (Section.KEYS, 1, "read and write keys (get, put, delete, list, cas)"),
             "Read and write keys in the key-value store.",
             examples=("kv put colour blue", "kv get colour"))


@COMMANDS.add(
    "kv get", None, "Print a key's value. Exits with status 3 if the key does not exist.", _KEY,
    argument("--verbose", action="store_true", help="also print the version and the remaining time "
             "to live, and print on stderr the log index to pass to watch --from; for a key with a "
             "time to live, --verbose and --json write a log entry to get the current time"),
    local_option(),
    examples=("kv get colour",))
def get(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Print a key's value; with --verbose what else is known of it, too."""
    key = to_bytes(arguments.key)
    found = client.kv_get(key, arguments.local)
    index = client.read_index
    _tell_index(arguments, index, output)
    left_ms = None
    if found is not None and found.expires_ms and (output.as_json or arguments.verbose):
        left_ms = _time_left_ms(client, key, found, arguments.local, output)
    if output.as_json:
        told = found is not None or arguments.verbose
        output.document(item_object(key, found, left_ms, index) if told else None)
    elif found is not None and arguments.verbose:
        output.rows([("version", str(found.version)), ("expires-in", _left_text(found, left_ms)),
                     ("value", found.value)])
    elif found is not None:
        output.write(found.value + b"\n")
    return NOTHING_THERE if found is None else DONE


@COMMANDS.add(
    "kv put", None, "Set a key and print its new version. If the condition of --if-absent or "
    "--if-version does not hold, the command prints the current value and exits with status 1.",
    resume_option(), _KEY,
    argument("value", metavar="VALUE", help=f"the value, which may be empty; {_STDIN}"), _TTL,
    one_of(argument("--if-absent", action=_Where, nargs=0, const=ConditionKind.ABSENT,
                    help="set the key only if it does not exist"),
           argument("--if-version", metavar="N", action=_Where, const=ConditionKind.VERSION,
                    type=kinds.number,
                    help="set the key only if it has this version (0: only if it does not exist); "
                    "cannot be combined with --if-absent")),
    takes_text=True, creates_names=True,
    examples=("kv put colour blue",
              "kv put session/42 active --ttl 1h --if-absent",
              "kv put config - < config.json"))
def put(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Set a key; prints its new version."""
    value, condition = value_given(arguments.value), condition_given(arguments)
    return _attempt(arguments, output, lambda key: client.kv_put(
        key, value, arguments.ttl, condition))


@COMMANDS.add(
    "kv delete", None, "Delete a key and print the version of the deletion. Exits with status 3 if "
    "the key does not exist. If the condition of --if-value or --if-version does not hold, the "
    "command prints the current value and exits with status 1.\n\nWith --prefix, it asks for a "
    "confirmation, deletes all keys with that prefix in slices, and prints their number. It keeps "
    "the keys that pending jobs and unfinished workflows need.",
    resume_option(),
    argument("key", metavar="KEY", type=kinds.key, help="the key, or with --prefix the start of "
             "the keys; 1 to 255 bytes long"),
    argument("--prefix", action="store_true", help="delete all keys that start with KEY"),
    argument("--yes", action="store_true", help="with --prefix, do not ask for a confirmation"),
    argument("--force", action="store_true", help="with --prefix, also delete the keys of "
             "unfinished jobs, which then lose their results and repeat their steps"),
    one_of(argument("--if-value", metavar="V", action=_Where, const=ConditionKind.EQUALS,
                    help=f"delete the key only if it has this value; {_STDIN}"),
           argument("--if-version", metavar="N", action=_Where, const=ConditionKind.VERSION,
                    type=kinds.positive, help="delete the key only if it has this version; cannot "
                    "be combined with --if-value")),
    examples=("kv delete colour", "kv delete colour --if-value blue",
              "kv delete --prefix shop/jobs/ --yes"))
def delete(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Remove a key; prints the version of the deletion."""
    if arguments.prefix:
        if hasattr(arguments, "condition") or arguments.resume:
            raise MalformedError("--prefix cannot be combined with --if-value, --if-version or "
                                 "--resume: remove that option")
        from raftnet.cli.commands.keyprefix import delete_prefix    # slow to load
        return delete_prefix(client, to_bytes(arguments.key), arguments.yes, arguments.force,
                             output)
    if arguments.yes or arguments.force:
        raise MalformedError("--yes and --force apply only to --prefix: add it, or remove them")
    condition = condition_given(arguments)
    return _attempt(arguments, output, lambda key: client.kv_delete(key, condition))


@COMMANDS.add(
    "kv list", None, "List keys and their values. Each line has a key, a tab and the value, and "
    "the keys are sorted in byte order. Exits with status 3 if no key matches.",
    argument("prefix", metavar="PREFIX", nargs="?", default="",
             help="list only the keys that start with this prefix (default: all keys)"),
    argument("--prefix", dest="prefix_option", metavar="PREFIX", nargs="?", default="", const="",
             help="another way to pass PREFIX, as in kv delete"),
    argument("--verbose", action="store_true", help='print on stderr the log index to pass to '
             'watch --from, so that no change is missed; with --json, print an object with "index" '
             'and "keys"'),
    local_option(),
    examples=("kv list", "kv list session/"))
def list_keys(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Print keys and values in byte order."""
    if arguments.prefix and arguments.prefix_option:
        raise MalformedError(f"kv list takes one prefix, but got {shown(arguments.prefix)} and "
                             f"{shown(arguments.prefix_option)}: remove one of them")
    prefix = arguments.prefix or arguments.prefix_option
    items = client.kv_list(to_bytes(prefix), arguments.local)
    first = list(itertools.islice(items, 1))
    index = client.read_index       # of the first page: a watch from there misses nothing
    listed = (output.json_list(f'{{"index": {index}, "keys": ', "}") if arguments.verbose
              else output.json_list())
    some = first + list(itertools.islice(items, KEYS_AT_ONCE - 1))
    while some:
        if output.as_json:
            listed.add([key_object(*item) | {"index": index} for item in some])
        else:
            output.rows([(key, value) for key, _, value in some])
        some = list(itertools.islice(items, KEYS_AT_ONCE))
    _tell_index(arguments, index, output)
    if output.as_json:
        listed.end()
    return DONE if first else NOTHING_THERE


@COMMANDS.add(
    "kv cas", None, "Set a key to NEW if its value is OLD (compare-and-swap). Prints the new "
    "version. If the key has a different value, the command prints that value and exits with "
    "status 1.", resume_option(), _KEY,
    argument("old", metavar="OLD", action=_Value,
             help=f"the value that the key must have now; {_STDIN}"),
    argument("new", metavar="NEW", action=_Value,
             help="the new value; - reads it from stdin, unless OLD is also -"),
    _TTL, takes_text=True, creates_names=True,
    examples=("kv cas colour blue red",))
def cas(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Set a key that has a certain value; where it has another, print that one."""
    if means_stdin(arguments.old) and means_stdin(arguments.new):
        raise MalformedError("OLD and NEW cannot both be read from stdin")
    condition = Condition(ConditionKind.EQUALS, value_given(arguments.old))
    value = value_given(arguments.new)
    return _attempt(arguments, output, lambda key: client.kv_put(
        key, value, arguments.ttl, condition))


def value_given(text: str, limit: InputLimit = _VALUE_LIMIT) -> bytes:
    """A value of the arguments; `-`: all of stdin. Raises RefusedError if stdin exceeds `limit`."""
    if not means_stdin(text):
        return message_data(to_bytes(text), "value")
    from raftnet.cli.lines.lineinput import read_all        # slow to load
    try:
        return read_all(limit)
    except InputTooLargeError as error:
        raise RefusedError(ErrorCode.TOO_LARGE, str(error), status=Status.LIMIT) from error


def condition_given(arguments: argparse.Namespace) -> Condition:
    """What --if-absent, --if-version or --if-value asks for."""
    if not hasattr(arguments, "condition"):
        return NO_CONDITION
    kind, value = arguments.condition
    if kind == ConditionKind.EQUALS:
        return Condition(kind, value_given(value))
    if kind == ConditionKind.VERSION and value == 0:
        return Condition(ConditionKind.ABSENT)
    return Condition(kind, value)


def _attempt(arguments: argparse.Namespace, output: Output,
             change: Callable[[bytes], int | None]) -> int:
    """A change with a condition: where that does not hold, prints the value that the key has."""
    key = to_bytes(arguments.key)
    try:
        version = change(key)
    except StateRefusedError as error:
        if error.status != Status.CONFLICT:
            raise
        output.say(str(error))
        if output.as_json:
            output.document({"conflict": key_object(key, error.version, error.value)
                             if error.version else {"version": 0, "value": None}})
        elif error.version:
            output.write(error.value + b"\n")
        return REFUSED
    if output.as_json:
        output.document({"version": version})
    elif version is not None:
        output.line(str(version))
    return NOTHING_THERE if version is None else DONE


# --- what is known of a key beside its value


def _tell_index(arguments: argparse.Namespace, index: int, output: Output) -> None:
    if arguments.verbose or arguments.local is not None:
        output.say(f"at index {index}")


def _left_text(found: KvItem, left_ms: int | None) -> str:
    if not found.expires_ms:
        return "never"
    return "unknown" if left_ms is None else f"{seconds_text(left_ms)} s"


def _time_left_ms(client: Client, key: bytes, found: KvItem, local: str | None,
                  output: Output) -> int | None:
    """How long that key stays. None where that is not known: of one node's own state, whose time
    may be old, and where nothing can be written."""
    if local is not None:
        return None
    try:
        return client.kv_time_left_ms(key, found, TIME_WAIT_S)
    except (RefusedError, NoAnswerError) as error:
        output.say(f"cannot determine the remaining time to live: {error}")
        return None
