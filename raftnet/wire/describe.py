"""The one-line text form of names, messages, commands, requests and batches, for `mqclient log` and
the tools. Results are in describeresults.py.

Rules: each text is one printable line, and nothing here raises: what cannot be read is shown as
what it is. Long messages and long lists are cut, with a note of how much was left out.
"""

import json
from collections.abc import Iterable
from itertools import islice

from raftnet.errors import MalformedError
from raftnet.wire import commands, kvcommands, queuecommands, requests, transactions
from raftnet.wire.commands import Operation
from raftnet.wire.kvcommands import Condition, ConditionKind
from raftnet.wire.queuecommands import Expired, Overflow, Setting
from raftnet.wire.transactions import U64_MAX, KeyCondition, QueueCondition, TransactCondition

MESSAGE_BYTES_SHOWN = 200
MESSAGES_SHOWN = 100
_LISTS = (int(Operation.EXECUTE), int(Operation.TRANSACT))


# --- bytes, names, lists


def describe_bytes(data: bytes) -> str:
    """A message or a name in double quotes; bytes that are no UTF-8 become \\xNN."""
    text = json.dumps(data[:MESSAGE_BYTES_SHOWN].decode("utf-8", "backslashreplace"),
                      ensure_ascii=False)
    # json leaves some characters that would break a line or turn it around on a terminal
    text = "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in text)
    if len(data) > MESSAGE_BYTES_SHOWN:
        text += f"... ({len(data)} bytes)"
    return text


def describe_name(name: bytes) -> str:
    """The name of a queue or a key: bare where that is clear, else in quotes."""
    text = name.decode("utf-8", "backslashreplace")
    if text and text.isprintable() and not any(c in ' "\\' for c in text):
        return text
    return describe_bytes(name)


def describe_number(kinds: type, number: int) -> str:
    """The name of a member of an enum in lower case, also where it is newer than this program."""
    try:
        return kinds(number).name.lower()
    except ValueError:
        return str(number)


def describe_list(texts: Iterable[str], count: int) -> str:
    """The first of `count` texts, and how many were left out."""
    shown = list(islice(texts, MESSAGES_SHOWN))
    left_out = count - len(shown)
    return " ".join(shown) + (f" ... ({left_out} more)" if left_out else "")


# --- commands


def describe_command(command: bytes) -> str:
    """A command without its length, as commands.split_commands gives it."""
    if not command:
        return "malformed command (empty)"
    try:
        operation = Operation(command[0])
    except ValueError:
        return f"unknown command {command[0]} ({len(command)} bytes)"
    name = operation.name.lower()
    try:
        return f"{name} {_ARGUMENTS[operation](command)}".rstrip()
    except MalformedError as error:
        return f"malformed {name}: {error}"


def _nothing(command: bytes) -> str:
    commands.decode_nothing(command)
    return ""


def _cancel(command: bytes) -> str:
    session, sequence = commands.decode_cancel(command)
    return f"{session.hex()}:{sequence}"


# --- commands on queues


def _enqueue(command: bytes) -> str:
    queue, messages = commands.decode_enqueue(command)
    return f"{describe_name(queue)} {describe_list(map(describe_bytes, messages), len(messages))}"


def _dequeue(command: bytes) -> str:
    queue, count, wait_ms = commands.decode_dequeue(command)
    return f"{describe_name(queue)} {count}" + (f" wait {wait_ms} ms" if wait_ms else "")


def _peek(command: bytes) -> str:
    queue, count = commands.decode_peek(command)
    return f"{describe_name(queue)} {count}"


def _queues(command: bytes) -> str:
    after, limit = commands.decode_queues(command)
    return (f"after {describe_name(after)} " if after else "") + f"limit {limit}"


def _enqueue_with(command: bytes) -> str:
    queue, priority, delay_ms, ttl_ms, dedup, messages = queuecommands.decode_enqueue_with(command)
    text = describe_name(queue)
    text += f" priority {priority}" if priority else ""
    text += f" delay {delay_ms} ms" if delay_ms else ""
    text += f" ttl {ttl_ms} ms" if ttl_ms else ""
    shown = (describe_bytes(message) + (f" (dedup {describe_bytes(dedup_id)})" if dedup_id else "")
             for dedup_id, message in zip(dedup, messages))
    return f"{text} {describe_list(shown, len(messages))}"


def _lease(command: bytes) -> str:
    queue, count, wait_ms, lease_ms, consumer = queuecommands.decode_lease(command)
    return (f"{describe_name(queue)} {count} for {lease_ms} ms"
            + (f" wait {wait_ms} ms" if wait_ms else "")
            + (f" by {describe_name(consumer)}" if consumer else ""))


def _receipts(receipts: list[tuple[int, int]]) -> str:
    return describe_list((f"{message_id}:{delivery}" for message_id, delivery in receipts),
                         len(receipts))


def _nack(command: bytes) -> str:
    delay_ms, reason, receipts = queuecommands.decode_nack(command)
    text = " backoff" if delay_ms is None else f" delay {delay_ms} ms" if delay_ms else ""
    text += f" reason {describe_bytes(reason)}" if reason else ""
    return _receipts(receipts) + text


def _extend(command: bytes) -> str:
    lease_ms, receipts = queuecommands.decode_extend(command)
    return f"{_receipts(receipts)} to {lease_ms} ms"


def describe_settings(settings: dict[int, int | bytes]) -> str:
    """`name value` of each."""
    texts = []
    for setting, value in settings.items():
        if setting == Setting.DEAD_LETTER:
            value = describe_name(value) if value else "default"
        elif setting == Setting.OVERFLOW:
            value = describe_number(Overflow, value)
        elif setting == Setting.EXPIRED:
            value = describe_number(Expired, value)
        texts.append(f"{describe_number(Setting, setting)} {value}")
    return " ".join(texts)


def _configure(command: bytes) -> str:
    queue, settings = queuecommands.decode_configure(command)
    return f"{describe_name(queue)} {describe_settings(settings)}"


def _limited(command: bytes) -> str:
    queue, limit = queuecommands.decode_purge(command)
    return f"{describe_name(queue)} limit {limit}"


def _redrive(command: bytes) -> str:
    queue, to, limit = queuecommands.decode_redrive(command)
    return describe_name(queue) + (f" to {describe_name(to)}" if to else "") + f" limit {limit}"


def _purge_with(command: bytes) -> str:
    queue, limit, leased = queuecommands.decode_purge_with(command)
    return f"{describe_name(queue)} limit {limit}" + (" leased ones too" if leased else "")


def _redrive_with(command: bytes) -> str:
    queue, to, limit, after, ids = queuecommands.decode_redrive_with(command)
    text = describe_name(queue) + (f" to {describe_name(to)}" if to else "") + f" limit {limit}"
    if after is not None:
        text += f" behind priority {after[0]} place {after[1]}"
    return text + (f" ids {describe_list(map(str, ids), len(ids))}" if ids else "")


def _queue(command: bytes) -> str:
    return describe_name(queuecommands.decode_describe(command))


# --- commands on keys


def _condition(condition: Condition) -> str:
    if condition.kind == ConditionKind.EQUALS:
        return f"equals {describe_bytes(condition.value)}"
    if condition.kind == ConditionKind.VERSION:
        return f"version {condition.value}"
    return ConditionKind(condition.kind).name.lower() if condition.kind else ""


def _if(condition: Condition) -> str:
    return f" if {_condition(condition)}" if condition.kind else ""


def _kv_put(command: bytes) -> str:
    key, ttl_ms, condition, value = kvcommands.decode_kv_put(command)
    return (f"{describe_name(key)} {describe_bytes(value)}"
            + (f" ttl {ttl_ms} ms" if ttl_ms else "") + _if(condition))


def _kv_delete(command: bytes) -> str:
    key, condition = kvcommands.decode_kv_delete(command)
    return describe_name(key) + _if(condition)


def _kv_list(command: bytes) -> str:
    prefix, after, limit = kvcommands.decode_kv_list(command)
    return ((f"prefix {describe_name(prefix)} " if prefix else "")
            + (f"after {describe_name(after)} " if after else "") + f"limit {limit}")


# --- lists of commands


def _execute(command: bytes) -> str:
    return _command_list(commands.decode_execute(command))


def _command_list(inner: list[bytes]) -> str:
    shown = []
    for piece in inner[:MESSAGES_SHOWN]:
        # a list inside a list is refused; shown without going deeper than the first
        nested = piece and piece[0] in _LISTS
        shown.append(f"{Operation(piece[0]).name.lower()} ..." if nested
                     else describe_command(piece))
    return f"[{_clauses(shown, len(inner))}]"


def _transact(command: bytes) -> str:
    conditions, inner = transactions.decode_transact(command)
    shown = [_transact_condition(condition) for condition in conditions[:MESSAGES_SHOWN]]
    return ((f"when [{_clauses(shown, len(conditions))}] " if conditions else "")
            + _command_list(inner))


def _clauses(shown: list[str], count: int) -> str:
    left_out = count - len(shown)
    return "; ".join(shown) + (f"; ... ({left_out} more)" if left_out else "")


def _transact_condition(condition: TransactCondition) -> str:
    if isinstance(condition, KeyCondition):
        return f"key {describe_name(condition.key)} {_condition(condition.condition)}".rstrip()
    if isinstance(condition, QueueCondition):
        most = "" if condition.at_most == U64_MAX else f" at most {condition.at_most}"
        return f"queue {describe_name(condition.queue)} at least {condition.at_least}{most}"
    return f"leased {condition.id}:{condition.delivery}"


_ARGUMENTS = {
    Operation.ENQUEUE: _enqueue,
    Operation.DEQUEUE: _dequeue,
    Operation.EXECUTE: _execute,
    Operation.PEEK: _peek,
    Operation.SIZE: lambda command: describe_name(commands.decode_size(command)),
    Operation.QUEUES: _queues,
    Operation.CLOSE: _nothing,
    Operation.CANCEL: _cancel,
    Operation.TIME: _nothing,
    Operation.TRANSACT: _transact,
    Operation.ENQUEUE_WITH: _enqueue_with,
    Operation.LEASE: _lease,
    Operation.LEASE_WITH: _lease,
    Operation.ACK: lambda command: _receipts(queuecommands.decode_ack(command)),
    Operation.NACK: _nack,
    Operation.EXTEND: _extend,
    Operation.CONFIGURE: _configure,
    Operation.DELETE_QUEUE: _queue,
    Operation.PURGE: _limited,
    Operation.REDRIVE: _redrive,
    Operation.PURGE_WITH: _purge_with,
    Operation.REDRIVE_WITH: _redrive_with,
    Operation.DESCRIBE: _queue,
    Operation.DESCRIBE_WITH: _queue,
    Operation.LEASES: _limited,
    Operation.INSPECT: _limited,
    Operation.INSPECT_WITH: _limited,
    Operation.KV_GET: lambda command: describe_name(kvcommands.decode_kv_get(command)),
    Operation.KV_PUT: _kv_put,
    Operation.KV_DELETE: _kv_delete,
    Operation.KV_LIST: _kv_list,
}


# --- requests and batches


def describe_request(body: bytes) -> list[str]:
    """A REQUEST's body: a line for each command, `session:sequence command`."""
    try:
        session, first, _, count = requests.decode_request_head(body)
        pieces = commands.split_commands(body, requests.REQUEST_HEAD_BYTES)
    except MalformedError as error:
        return [f"malformed request: {error}"]
    lines = [f"{session.hex()}:{first + place} {describe_command(piece)}"
             for place, piece in enumerate(pieces)]
    if len(pieces) != count:
        lines.append(f"malformed request: {count} commands announced, {len(pieces)} there")
    return lines


def describe_batch(payload: bytes) -> list[str]:
    """A BATCH entry's payload: a line for each command, in the order in which they are applied."""
    try:
        bodies = commands.decode_batch(payload)
    except MalformedError as error:
        return [f"malformed batch: {error}"]
    lines = []
    for body in bodies:
        try:
            pieces = commands.split_commands(body, requests.REQUEST_HEAD_BYTES)
        except MalformedError as error:
            lines.append(f"malformed request: {error}")
            continue
        lines += [describe_command(piece) for piece in pieces]
    return lines
