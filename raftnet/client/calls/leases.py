"""Leases: taking, extending and settling them. The last two return an outcome for each receipt."""

import functools
from collections.abc import Callable
from typing import Any

from raftnet.client.calls import dequeues
from raftnet.client.calls.state import CallerState
from raftnet.client.calls.steps import (
    Command,
    ItemSteps,
    Operation,
    Steps,
    in_newest_form,
    needing_version_4,
)
from raftnet.client.calls.transactions import decode_outcomes, encode_ack_with
from raftnet.client.values.checks import (
    check_count,
    check_request_bytes,
    milliseconds,
    reason_text,
    short_text,
)
from raftnet.client.values.endings import ACK, Ending, checked_ending
from raftnet.client.values.options import Delay, fixed_delay
from raftnet.client.values.receipts import (
    LeasedMessage,
    Receipts,
    as_messages,
    default_consumer,
    has_plain_receipt,
    note_outcomes,
    note_settling,
    parse_receipts,
    read_leased,
)
from raftnet.client.values.results import JobResult
from raftnet.client.values.statuses import is_too_old
from raftnet.client.values.times import Time, to_seconds
from raftnet.errors import MalformedError, RefusedError
from raftnet.wire import commands, jobs, queuecommands, queueresults
from raftnet.wire.queueresults import Outcome

_Leasing = Steps[list[LeasedMessage]]  # built once, not in each call


def lease(
    caller: CallerState, queue: bytes, lease_s: Time, count: int, wait_s: Time, consumer: str | None
) -> Steps[list[LeasedMessage]]:
    """Lease up to `count` messages in one request."""
    check_count(count)
    return _taking(caller, queue, lease_s, consumer)(count, wait_s, count)


def lease_one(
    caller: CallerState, queue: bytes, lease_s: Time, wait_s: Time
) -> Steps[LeasedMessage | None]:
    """Lease the first message, or return None if none arrives."""
    found = yield from lease(caller, queue, lease_s, 1, wait_s, None)
    return found[0] if found else None


def lease_once(
    caller: CallerState,
    queue: bytes,
    lease_s: float,
    count: int,
    wait_s: float,
    consumer: str | None,
    wrap: Callable[[Command], Any] = lambda command: command,
) -> Steps[list[LeasedMessage]]:
    """Lease with a single wait of at most WAIT_PIECE_S, for a loop that retries by itself. Returns
    [] if the wait ends without a message, for any reason. `wrap` makes the step for a command."""
    name, lease_ms = consumer_name(consumer), milliseconds(lease_s, "lease_s")
    command = queuecommands.encode_lease(queue, lease_ms, count, round(wait_s * 1000), name)
    read = reader(caller, queue, lease_s)
    return in_newest_form(caller, command, lambda form: wrap(Command(form, read, wait_s, command)))


def lease_pieces(
    caller: CallerState,
    queue: bytes,
    lease_s: Time,
    count: int | None,
    wait_s: Time,
    consumer: str | None,
) -> ItemSteps:
    """Lease up to `count` messages, or all, and yield Items with one list per request."""
    return dequeues.pieces(caller, queue, _taking(caller, queue, lease_s, consumer), count, wait_s)


def _taking(
    caller: CallerState, queue: bytes, lease_s: Time, consumer: str | None
) -> dequeues.Take:
    lease_s = to_seconds(lease_s, "lease_s")
    lease_ms = milliseconds(lease_s, "lease_s")
    name = consumer_name(consumer)
    given = b"" if consumer is None else name

    def take(count: int, wait_s: Time, wanted: int) -> _Leasing:
        def encode(wait_ms: int) -> bytes:
            return queuecommands.encode_lease(queue, lease_ms, count, wait_ms, name)

        # a process that resumes the request has a different default name
        marked = queuecommands.encode_lease(queue, lease_ms, wanted, 0, given)
        return dequeues.take(encode, marked, reader(caller, queue, lease_s), count, wait_s, caller)

    return take


def reader(
    caller: CallerState, queue: bytes, lease_s: float
) -> Callable[[int, bytes], list[LeasedMessage]]:
    """Return a decoder whose messages know their client, their queue and their lease's length."""
    return functools.partial(
        read_leased,
        client=caller.client_state.client(),
        lease_s=lease_s,
        queue=queue.decode("utf-8", "surrogateescape"),
    )


def consumer_name(name: str | None) -> bytes:
    """Return the label of a lease. The default names this process."""
    return default_consumer().encode() if name is None else short_text(name, "consumer")


def messages_of(caller: CallerState, receipts: Receipts) -> Receipts:
    """Replace each receipt by its message, if a loop with auto_ack=False has yielded that."""
    receipts = as_messages(receipts, caller.client_state.handed_over)
    caller.used_receipt |= has_plain_receipt(receipts)
    return receipts


def ack_of_program(
    caller: CallerState, receipts: Receipts, result: object = None
) -> Command[list[Outcome]]:
    """Acknowledge messages at the program's request, and notify their consume() loops."""
    receipts = messages_of(caller, receipts)
    command = (
        ack(receipts)
        if result is None
        else _command(encode_ack_with(receipts, result), receipts, ACK)
    )
    note_settling(receipts, "ack")
    return command


def settle_of_program(
    caller: CallerState, receipts: Receipts, ending: Ending, delay_s: Delay | None = None
) -> Operation[list[Outcome]]:
    """Settle messages at the program's request, and notify their consume() loops."""
    receipts = messages_of(caller, receipts)
    operation = settle(caller, receipts, ending, delay_s)
    note_settling(receipts, ending.verb)
    return operation


def ack(receipts: Receipts) -> Command[list[Outcome]]:
    """Acknowledge the messages."""
    return _command(queuecommands.encode_ack(parse_receipts(receipts)), receipts, ACK)


def ack_results(messages: list[LeasedMessage], results: list[JobResult]) -> Command[list[Outcome]]:
    """Acknowledge jobs with their results. Several are sent as one transaction, which is refused as
    a whole if a receipt is stale."""
    acks = [
        jobs.encode_ack_with((message.id, message.delivery), *result)
        for message, result in zip(messages, results, strict=True)
    ]
    if len(acks) == 1:
        return _command(acks[0], messages, ACK)
    command = commands.encode_execute(acks)
    check_request_bytes(len(command))
    readers = [functools.partial(_read_outcomes, message, ACK) for message in messages]
    return Command(
        command,
        lambda _, payload: [outcome for (outcome,) in decode_outcomes(payload, list(readers))],
    )


def nack(receipts: Receipts, delay_s: Delay | None, reason: str) -> Command[list[Outcome]]:
    """Give the messages back to their queue. The delivery counts as an attempt."""
    ending = checked_ending("nack", delay_s, reason)
    delay_ms = None if delay_s is None else milliseconds(delay_s, "delay_s")
    command = queuecommands.encode_nack(parse_receipts(receipts), delay_ms, reason_text(reason))
    marked = nack(receipts, fixed, reason).command if (fixed := fixed_delay(delay_s)) else None
    return _command(command, receipts, ending)._replace(marked=marked)


def release(receipts: Receipts, delay_s: Delay = 0.0, reason: str = "") -> Steps[list[Outcome]]:
    """Give the messages back without counting an attempt. An older cluster gets a nack with
    `reason` instead."""
    # Not in_newest_form: after a refusal it would also avoid forms that the cluster does know.
    return _or_else(release_command(receipts, delay_s, reason), nack(receipts, delay_s, reason))


def release_command(
    receipts: Receipts, delay_s: Delay = 0.0, reason: str = ""
) -> Command[list[Outcome]]:
    """Return a release alone, which an older cluster refuses."""
    command = queuecommands.encode_release(
        parse_receipts(receipts), milliseconds(delay_s, "delay_s")
    )
    marked = release_command(receipts, fixed).command if (fixed := fixed_delay(delay_s)) else None
    ending = checked_ending("release", delay_s, reason)
    return _command(command, receipts, ending)._replace(marked=marked)


def refund(receipts: Receipts) -> Command[list[Outcome]]:
    """Release messages that no job has seen, so that they do not count against their queue's rate
    either. An older cluster refuses it."""
    return _command(
        queuecommands.encode_release(parse_receipts(receipts), queuecommands.REFUND),
        receipts,
        Ending("release"),
    )


def _or_else(newer: Command[list[Outcome]], older: Command[list[Outcome]]) -> Steps[list[Outcome]]:
    try:
        return (yield newer)
    except RefusedError as error:
        if not is_too_old(error):
            raise
    return (yield older)


def reject(receipts: Receipts, reason: str) -> Steps[list[Outcome]]:
    """Make the messages dead letters now. Raises RefusedError on an older cluster."""
    command = queuecommands.encode_reject(parse_receipts(receipts), reason_text(reason))
    return needing_version_4(
        _command(command, receipts, checked_ending("reject", 0.0, reason)), "reject requires"
    )


def settle(
    caller: CallerState, receipts: Receipts, ending: Ending, given: Delay | None = None
) -> Operation[list[Outcome]]:
    """Send any Ending. `given` is its delay as the program passed it, possibly a due time."""
    verb, delay_s, reason = ending.verb, given or ending.delay_s, ending.reason
    if verb == "ack":
        return ack(receipts)
    if verb == "nack":
        return nack(receipts, delay_s, reason)
    if verb == "release":
        return release(receipts, delay_s or 0.0, reason)
    return reject(receipts, reason)


def extend(receipts: Receipts, lease_s: Time) -> Command[list[Outcome]]:
    """Make the leases end `lease_s` from now."""
    command = queuecommands.encode_extend(
        parse_receipts(receipts), milliseconds(lease_s, "lease_s")
    )
    return _command(command, receipts, None)


def _command(command: bytes, receipts: Receipts, ending: Ending | None) -> Command[list[Outcome]]:
    check_request_bytes(len(command))
    return Command(command, functools.partial(_read_outcomes, receipts, ending))


def _read_outcomes(
    receipts: Receipts, ending: Ending | None, _: int, payload: bytes
) -> list[Outcome]:
    found = queueresults.decode_outcomes_result(payload)
    count = len(receipts) if isinstance(receipts, list) else 1
    if len(found) != count or max(found) > max(Outcome):
        raise MalformedError(f"the reply has {len(found)} outcomes for {count} receipts")
    outcomes = list(map(Outcome, found))
    note_outcomes(receipts, outcomes, ending)
    return outcomes
