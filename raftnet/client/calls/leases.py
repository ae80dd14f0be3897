"""Leases: lease, and ack, nack and extend, which return an outcome for each receipt."""

import functools

from raftnet.client.calls import dequeues
from raftnet.client.calls.state import CallerState
from raftnet.client.calls.steps import Command, ItemSteps, Steps, in_newest_form
from raftnet.client.values.checks import (
    check_count,
    check_request_bytes,
    milliseconds,
    reason_text,
    short_text,
)
from raftnet.client.values.receipts import (
    LeasedMessage,
    Receipts,
    as_messages,
    default_consumer,
    note_outcomes,
    note_settling,
    parse_receipts,
    read_leased,
)
from raftnet.client.values.times import Time, to_seconds
from raftnet.errors import MalformedError
from raftnet.wire import queuecommands, queueresults
from raftnet.wire.queueresults import Outcome

_Leasing = Steps[list[LeasedMessage]]       # built once, not in each call


def lease(caller: CallerState, queue: bytes, lease_s: Time, count: int, wait_s: Time,
          consumer: str | None) -> Steps[list[LeasedMessage]]:
    """Lease up to `count` messages in one request."""
    check_count(count)
    return _taking(caller, queue, lease_s, consumer)(count, wait_s, count)


def lease_one(caller: CallerState, queue: bytes, lease_s: Time,
              wait_s: Time) -> Steps[LeasedMessage | None]:
    """Lease the first message, or return None if none arrives."""
    found = yield from lease(caller, queue, lease_s, 1, wait_s, None)
    return found[0] if found else None


def lease_once(caller: CallerState, queue: bytes, lease_s: float, count: int, wait_s: float,
               consumer: str | None) -> Steps[list[LeasedMessage]]:
    """Lease with a single wait of at most WAIT_PIECE_S, for a loop that retries by itself. Returns
    [] if the wait ends without a message, for any reason."""
    name, lease_ms = _consumer(consumer), milliseconds(lease_s, "lease_s")
    command = queuecommands.encode_lease(queue, lease_ms, count, round(wait_s * 1000), name)
    read = functools.partial(read_leased, client=caller.client_state.client(), lease_s=lease_s)
    return in_newest_form(caller, command, lambda form: Command(form, read, wait_s, command))


def lease_pieces(caller: CallerState, queue: bytes, lease_s: Time, count: int | None, wait_s: Time,
                 consumer: str | None) -> ItemSteps:
    """Lease up to `count` messages, or all, and yield Items with one list per request."""
    return dequeues.pieces(queue, _taking(caller, queue, lease_s, consumer), count, wait_s)


def _taking(caller: CallerState, queue: bytes, lease_s: Time,
            consumer: str | None) -> dequeues.Take:
    lease_s = to_seconds(lease_s, "lease_s")
    lease_ms = milliseconds(lease_s, "lease_s")
    name = _consumer(consumer)
    given = b"" if consumer is None else name

    def take(count: int, wait_s: Time, wanted: int) -> _Leasing:
        def encode(wait_ms: int) -> bytes:
            return queuecommands.encode_lease(queue, lease_ms, count, wait_ms, name)

        # a process that resumes the request has a different default name
        marked = queuecommands.encode_lease(queue, lease_ms, wanted, 0, given)
        read = functools.partial(read_leased, client=caller.client_state.client(), lease_s=lease_s)
        return dequeues.take(encode, marked, read, count, wait_s, caller)

    return take


def _consumer(name: str | None) -> bytes:
    return default_consumer().encode() if name is None else short_text(name, "consumer")


def ack_of_program(caller: CallerState, receipts: Receipts) -> Command[list[Outcome]]:
    """Acknowledge messages at the program's request, and notify their consume() loops."""
    receipts = as_messages(receipts, caller.client_state.handed_over)
    command = ack(receipts)
    note_settling(receipts, "ack")
    return command


def nack_of_program(caller: CallerState, receipts: Receipts, delay_s: Time | None,
                    reason: str) -> Command[list[Outcome]]:
    """Give messages back at the program's request, and notify their consume() loops."""
    receipts = as_messages(receipts, caller.client_state.handed_over)
    command = nack(receipts, delay_s, reason)
    note_settling(receipts, "nack")
    return command


def ack(receipts: Receipts) -> Command[list[Outcome]]:
    """Acknowledge the messages."""
    return _settle(queuecommands.encode_ack(parse_receipts(receipts)), receipts)


def nack(receipts: Receipts, delay_s: Time | None, reason: str) -> Command[list[Outcome]]:
    """Give the messages back to their queue."""
    delay_ms = None if delay_s is None else milliseconds(delay_s, "delay_s")
    pairs = parse_receipts(receipts)
    return _settle(queuecommands.encode_nack(pairs, delay_ms, reason_text(reason)), receipts)


def extend(receipts: Receipts, lease_s: Time) -> Command[list[Outcome]]:
    """Make the leases end `lease_s` from now."""
    pairs = parse_receipts(receipts)
    return _settle(queuecommands.encode_extend(pairs, milliseconds(lease_s, "lease_s")), receipts,
                   ends=False)


def _settle(command: bytes, receipts: Receipts, ends: bool = True) -> Command[list[Outcome]]:
    check_request_bytes(len(command))
    return Command(command, functools.partial(_read_outcomes, receipts, ends))


def _read_outcomes(receipts: Receipts, ends: bool, _: int, payload: bytes) -> list[Outcome]:
    found = queueresults.decode_outcomes_result(payload)
    count = len(receipts) if isinstance(receipts, list) else 1
    if len(found) != count or max(found) > max(Outcome):
        raise MalformedError(f"the reply has {len(found)} outcomes for {count} receipts")
    note_outcomes(receipts, found, ends)
    return list(map(Outcome, found))
