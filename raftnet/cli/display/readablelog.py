"""The output of `request_log`. The output of `log`, for scripts, is in report/entries.py.

Each command gets one printable line, with its result if that is known. A membership entry shows its
changes. Commands that only end a client's session or advance the time are hidden.
"""

import contextlib
from collections.abc import Iterator

from raftnet.cli.display.replayed import Done
from raftnet.errors import MalformedError
from raftnet.raft.entry import Entry, EntryKind
from raftnet.raft.membership import Membership, decode_membership
from raftnet.report.entries import aligned_lines, describe_member, entry_commands
from raftnet.wire import commands, queueresults, schedules, topics, transactions
from raftnet.wire.commands import Status
from raftnet.wire.operations import LISTS, Operation, select
from raftnet.wire.text.describe import describe_command, describe_result
from raftnet.wire.text.describevalues import (
    describe_bytes,
    describe_list,
    describe_name,
    readable_duration,
)

_UNSEEN = select(lambda row: row.hidden)
_NAMES = {operation.name.lower(): operation.row.display_name for operation in Operation}
_MAY_FIND_NOTHING = select(lambda row: row.may_miss)
_ENQUEUES = select(lambda row: row.display_name == "enqueue")
# The phrases of piped output, which scripts may read, and their replacements on a terminal.
_PLAIN = {
    "a leader begins term {}": "a new leader starts term {}",
    "the members stay as they are": "membership unchanged",
    "- {}": "remove {}",
    "+ {}": "add {}",
    "{} is at {} now": "{} moves to {}",
    "{} votes now": "{} becomes a voter",
    "{} votes no more": "{} becomes a learner",
    "the cluster is founded": "the cluster has formed",
    "members are to be {}": "start changing the members to {}",
    "the members are as they were to be": "membership change finished",
    "version {} of the replicated state begins": "upgrade the replicated state to version {}",
    " (sent again: not done twice)": " (retried request, not executed again)",
    "there already: {}": "duplicate of message {}",
}


def _phrase(readable: bool, template: str, *values: object) -> str:
    return (_PLAIN[template] if readable else template).format(*values)


class ReadableLog:
    """A formatter for log entries, which must be passed in log order.

    `readable` selects the form for a terminal.
    """

    def __init__(self, readable: bool = False) -> None:
        self._readable = readable
        self._membership: Membership | None = None  # the latest, or None if unknown

    def lines(self, entry: Entry, done: list[Done]) -> list[str]:
        """Return the lines of an entry. `done` is the result of `Replay.apply` for it."""
        if entry.kind == EntryKind.EMPTY:
            texts = [_phrase(self._readable, "a leader begins term {}", entry.term)]
        elif entry.kind == EntryKind.MEMBERSHIP:
            texts = [self._changes(entry)]
        else:
            texts = [
                _done_text(each, self._readable)
                for each in done
                if not each.command or each.command[0] not in _UNSEEN
            ]
        return aligned_lines(entry, texts)

    def _changes(self, entry: Entry) -> str:
        try:
            after = decode_membership(entry.payload)
        except MalformedError:
            return entry_commands(entry)[0]
        before, self._membership = self._membership, after
        if before is None and entry.index > 1:
            return f"members: {', '.join(describe_member(after, m) for m in after.members)}"
        changes = list(_membership_changes(before, after)) or [("the members stay as they are",)]
        return ", ".join(_phrase(self._readable, *change) for change in changes)


def _membership_changes(before: Membership | None, after: Membership) -> Iterator[tuple[str, ...]]:
    """Yield a phrase and its values for each change."""
    for member in before.members if before is not None else ():
        if after.member(member.node_id) is None:
            yield "- {}", member.address
    for member in after.members:
        old = before.member(member.node_id) if before is not None else None
        if old is None:
            yield "+ {}", describe_member(after, member)
            continue
        if old.address != member.address:
            yield "{} is at {} now", old.address, member.address
        if old.voter != member.voter:
            yield "{} votes now" if member.voter else "{} votes no more", member.address
    if before is None:
        return
    if after.founded and not before.founded:
        yield ("the cluster is founded",)
    if after.target != before.target:
        yield (
            ("members are to be {}", ", ".join(after.target))
            if after.target
            else ("the members are as they were to be",)
        )
    if after.state_version != before.state_version:
        yield "version {} of the replicated state begins", str(after.state_version)


# --- commands and their results


def _done_text(done: Done, readable: bool) -> str:
    text = _command_text(done.command, done.asked_at, readable)
    if done.refusal:
        return f"{text} -> refused: {done.refusal}"
    found = "" if done.result is None else _result_text(done.command, *done.result, readable)
    again = _phrase(readable, " (sent again: not done twice)") if done.repeated else ""
    return text + (f" -> {found}" if found else "") + again


def _command_text(command: bytes, asked_at: int, readable: bool) -> str:
    waited = f", waiting since entry {asked_at}" if asked_at else ""
    if removal := _removal_text(command):
        return removal
    if command[:1] == bytes((Operation.DEQUEUE,)):
        try:
            queue, count, wait_ms = commands.decode_dequeue(command)
        except MalformedError:
            return describe_command(command)
        if wait_ms and not asked_at:
            wait = readable_duration(wait_ms) if readable else f"{wait_ms / 1000:g} s"
            waited = f", waits up to {wait}"
        text = f"dequeue {describe_name(queue)}"
        if count > 1:
            text += f" count {count}" if readable else f" {count}"
        return text + waited
    name, space, rest = describe_command(command, readable).partition(" ")
    return _NAMES.get(name, name) + space + rest + waited


def _removal_text(command: bytes) -> str:
    """Describe a command that removes a subscription or a schedule; return "" for any other."""
    with contextlib.suppress(MalformedError):
        if command[:1] == bytes((Operation.SUBSCRIBE,)):
            queue, topic, subscribed = topics.decode_subscribe(command)
            if not subscribed:
                return f"unsubscribe {describe_name(queue)} from {describe_name(topic)}"
        if command[:1] == bytes((Operation.SCHEDULE,)):
            found = schedules.decode_schedule(command)
            if not found.rule:
                return f"unschedule {describe_name(found.queue)} {describe_name(found.name)}"
    return ""


def _result_text(command: bytes, status: int, payload: bytes, readable: bool) -> str:
    """Describe a result; return an empty string for a plain success."""
    operation = command[0] if command else 0
    if status == Status.EMPTY and operation in _MAY_FIND_NOTHING:
        return "nothing"
    if status != Status.OK:
        return describe_result(status, payload, operation, readable)
    if operation == Operation.ENQUEUE:
        return ""
    try:
        if operation == Operation.DEQUEUE:
            found = commands.decode_messages(payload)
            return describe_list((describe_bytes(data) for _, data in found), len(found))
        if operation in _ENQUEUES:
            twice = [
                str(number)
                for number, known in queueresults.decode_enqueue_with_result(payload)
                if known
            ]
            ids = describe_list(twice, len(twice))
            return _phrase(readable, "there already: {}", ids) if twice else ""
        if operation in LISTS:
            return _results_text(command, payload, readable)
    except MalformedError as error:
        return f"malformed: {error}"
    return describe_result(status, payload, operation, readable).removeprefix("OK").strip()


def _results_text(command: bytes, payload: bytes, readable: bool) -> str:
    """Describe the results of a transaction."""
    inner = transactions.decode_list(command)[1]
    found = [
        _result_text(piece, status, result, readable) or "done"
        for piece, (status, result) in zip(
            inner, commands.decode_execute_result(payload), strict=True
        )
    ]
    return f"[{'; '.join(found)}]"
