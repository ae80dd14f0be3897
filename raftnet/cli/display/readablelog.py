"""The output of `request_log`. The output of `log`, for scripts, is in report/entries.py.

Each command gets one printable line, with its result if that is known. A membership entry shows its
changes. Commands that only end a client's session or advance the time are hidden.

A command is encoded as bytes, and its first byte is the `Operation`. The log holds no results, so
they come from a replay (replayed.py), which returns a `Done` for each command: the command with its
outcome. `readable` selects the wording for a terminal; piped output keeps the wording that scripts
may rely on.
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

_HIDDEN = select(lambda row: row.hidden)
_DISPLAY_NAMES = {operation.name.lower(): operation.row.display_name for operation in Operation}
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
    """Return the template with the values filled in.

    `template` is the wording for a pipe. If `readable`, its plainer version in _PLAIN is used.
    """
    if readable:
        template = _PLAIN[template]
    return template.format(*values)


class ReadableLog:
    """A formatter for log entries, which must be passed in log order.

    `readable` selects the form for a terminal.
    """

    def __init__(self, readable: bool = False) -> None:
        self._readable = readable
        self._membership: Membership | None = None  # of the last membership entry, if any was seen

    def lines(self, entry: Entry, done: list[Done]) -> list[str]:
        """Return the lines of an entry. `done` has the commands that it contains or completes."""
        if entry.kind == EntryKind.EMPTY:  # each new leader appends an empty entry
            texts = [_phrase(self._readable, "a leader begins term {}", entry.term)]
        elif entry.kind == EntryKind.MEMBERSHIP:
            texts = [self._membership_text(entry)]
        else:
            texts = []
            for outcome in done:
                is_hidden = outcome.command and outcome.command[0] in _HIDDEN
                if not is_hidden:
                    texts.append(_done_text(outcome, self._readable))
        return aligned_lines(entry, texts)

    def _membership_text(self, entry: Entry) -> str:
        """Describe what a membership entry changes, and remember its membership.

        If the previous membership is unknown, list the members instead.
        """
        try:
            after = decode_membership(entry.payload)
        except MalformedError:
            return entry_commands(entry)[0]  # a text that says why it is malformed
        before = self._membership
        self._membership = after
        if before is None and entry.index > 1:  # only entry 1 really has no previous membership
            members = [describe_member(after, member) for member in after.members]
            return f"members: {', '.join(members)}"
        changes = list(_membership_changes(before, after))
        if not changes:
            return _phrase(self._readable, "the members stay as they are")
        return ", ".join(_phrase(self._readable, *change) for change in changes)


def _membership_changes(before: Membership | None, after: Membership) -> Iterator[tuple[str, ...]]:
    """Yield (template, *values) for each difference between two memberships.

    The caller formats them with `_phrase`. `before` is None for the log's first entry.
    """
    if before is None:
        for member in after.members:
            yield "+ {}", describe_member(after, member)
        return

    for member in before.members:
        if after.member(member.node_id) is None:
            yield "- {}", member.address
    for member in after.members:
        old = before.member(member.node_id)
        if old is None:
            yield "+ {}", describe_member(after, member)
            continue
        if old.address != member.address:
            yield "{} is at {} now", old.address, member.address
        if old.voter != member.voter:
            if member.voter:
                yield "{} votes now", member.address
            else:
                yield "{} votes no more", member.address

    if after.founded and not before.founded:  # a new cluster is formed, and starts to serve clients
        yield ("the cluster is founded",)
    # `target` has the addresses that the members are being changed to. It is empty if no change is
    # in progress.
    if after.target != before.target:
        if after.target:
            yield "members are to be {}", ", ".join(after.target)
        else:
            yield ("the members are as they were to be",)  # the change is complete
    if after.state_version != before.state_version:
        yield "version {} of the replicated state begins", str(after.state_version)


# --- commands and their results


def _done_text(done: Done, readable: bool) -> str:
    """Describe a command, followed by its refusal or its result if that is known."""
    waiting_since_index = done.asked_at  # the earlier log entry in which it began to wait, or 0
    text = _command_text(done.command, waiting_since_index, readable)
    if done.refusal:
        return f"{text} -> refused: {done.refusal}"
    if done.result is not None:
        status, payload = done.result
        result = _result_text(done.command, status, payload, readable)
        if result:
            text += f" -> {result}"
    if done.repeated:
        # A pipe gets this wording. For a terminal, `_phrase` looks up a plainer one.
        text += _phrase(readable, " (sent again: not done twice)")
    return text


def _command_text(command: bytes, asked_at: int, readable: bool) -> str:
    """Describe a command and its arguments.

    A command such as a dequeue may wait, and be completed by a later entry. For that later entry,
    `asked_at` is the index of the command's own entry. Otherwise it is 0.
    """
    special_text = _unsubscribe_or_unschedule_text(command)
    if special_text:  # these commands never wait
        return special_text
    wait_note = ""
    if asked_at:
        wait_note = f", waiting since entry {asked_at}"

    if command[:1] != bytes((Operation.DEQUEUE,)):
        name, space, arguments = describe_command(command, readable).partition(" ")
        return _DISPLAY_NAMES.get(name, name) + space + arguments + wait_note

    try:
        queue, count, wait_ms = commands.decode_dequeue(command)
    except MalformedError:
        return describe_command(command)
    if wait_ms and not asked_at:
        if readable:
            wait_note = f", waits up to {readable_duration(wait_ms)}"
        else:
            wait_note = f", waits up to {wait_ms / 1000:g} s"
    text = f"dequeue {describe_name(queue)}"
    if count > 1:
        if readable:
            text += " count"
        text += f" {count}"
    return text + wait_note


def _unsubscribe_or_unschedule_text(command: bytes) -> str:
    """Describe a command that removes a subscription or a schedule; return "" for any other.

    The protocol has no operations for these. A removal is a SUBSCRIBE whose flag `subscribed` is
    false, or a SCHEDULE with an empty rule.
    """
    with contextlib.suppress(MalformedError):
        if command[:1] == bytes((Operation.SUBSCRIBE,)):
            queue, topic, subscribed = topics.decode_subscribe(command)
            if not subscribed:
                return f"unsubscribe {describe_name(queue)} from {describe_name(topic)}"
        if command[:1] == bytes((Operation.SCHEDULE,)):
            schedule = schedules.decode_schedule(command)
            if not schedule.rule:
                return f"unschedule {describe_name(schedule.queue)} {describe_name(schedule.name)}"
    return ""


def _result_text(command: bytes, status: int, payload: bytes, readable: bool) -> str:
    """Describe a command's result; return an empty string for a plain success."""
    operation = command[0] if command else 0
    if status == Status.EMPTY and operation in _MAY_FIND_NOTHING:
        return "nothing"
    if status != Status.OK:
        return describe_result(status, payload, operation, readable)
    if operation == Operation.ENQUEUE:
        return ""
    try:
        if operation == Operation.DEQUEUE:
            messages = commands.decode_messages(payload)
            return describe_list((describe_bytes(body) for _, body in messages), len(messages))
        if operation in _ENQUEUES:  # the variants of ENQUEUE with options, such as deduplication
            return _duplicates_text(payload, readable)
        if operation in LISTS:  # a transaction, which is a list of commands
            return _transaction_result_text(command, payload, readable)
    except MalformedError as error:
        return f"malformed: {error}"
    status_and_details = describe_result(status, payload, operation, readable)  # "OK DETAILS"
    return status_and_details.removeprefix("OK").strip()


def _duplicates_text(payload: bytes, readable: bool) -> str:
    """Name the existing messages that an enqueue's result reports as duplicates, or return ""."""
    results = queueresults.decode_enqueue_with_result(payload)
    ids = [str(message_id) for message_id, is_duplicate in results if is_duplicate]
    if not ids:
        return ""
    return _phrase(readable, "there already: {}", describe_list(ids, len(ids)))


def _transaction_result_text(command: bytes, payload: bytes, readable: bool) -> str:
    """Describe the result of each operation of a transaction."""
    _conditions, operations = transactions.decode_list(command)
    results = commands.decode_execute_result(payload)
    texts = []
    for operation, (status, result) in zip(operations, results, strict=True):
        texts.append(_result_text(operation, status, result, readable) or "done")
    return f"[{'; '.join(texts)}]"
