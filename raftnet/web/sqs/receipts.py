"""DeleteMessage, ChangeMessageVisibility, and their batches. A receipt handle is ID:DELIVERY.

A received message has a *lease*, which is SQS's visibility timeout. raftnet's commands ACK, EXTEND
and NACK delete the message, extend its lease, and return it to the queue. They report a receipt
whose lease has ended as *stale*.

On a standard queue of SQS, however, a receipt works until its message is delivered again. The
command SETTLE can do all three things, and accepts such a *late* receipt. Most receipts are on
time, so the ordinary command is sent first, and a SETTLE only for the receipts that were stale.

An *entry* has the fields for one message of a batch. A single request is one entry with the Id "".
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

from raftnet.client.aio.queue import AsyncQueue
from raftnet.client.internal.receiving import settle
from raftnet.client.values.checks import to_bytes
from raftnet.client.values.receipts import parse_receipt
from raftnet.client.values.settings import Settings
from raftnet.errors import MalformedError
from raftnet.web.sqs.attributes import VISIBILITY_S_MAX, is_fifo
from raftnet.web.sqs.call import Call
from raftnet.web.sqs.errors import SqsError, invalid, shown
from raftnet.web.sqs.fields import Fields, Object, batch_result
from raftnet.wire.queueresults import Outcome
from raftnet.wire.receives import Settle

_Receipt = tuple[int, int]  # message id, delivery number
_Outcomes = dict[str, Object | SqsError]  # by the Id of the entry
# Sends one command for some receipts, and returns the outcome of each.
_Send = Callable[[list[_Receipt]], Awaitable[list[Outcome]]]
_REASON = "ChangeMessageVisibility to 0"


async def delete_message(call: Call) -> Object:
    """Acknowledge one message."""
    return _single_result(await _delete(call, {"": call.fields}))


async def delete_message_batch(call: Call) -> Object:
    """Acknowledge up to 10 messages."""
    return batch_result(await _delete(call, call.fields.entries()))


async def change_message_visibility(call: Call) -> Object:
    """Change when the lease of one message ends."""
    return _single_result(await _change_visibility(call, {"": call.fields}))


async def change_message_visibility_batch(call: Call) -> Object:
    """Change when the leases of up to 10 messages end."""
    return batch_result(await _change_visibility(call, call.fields.entries()))


async def _delete(call: Call, entries: dict[str, Fields]) -> _Outcomes:
    """Acknowledge the message of each entry, and return each entry's result or error.

    A stale receipt is an error only on a FIFO queue, and only if its message still exists.
    """
    name, _ = await call.queue()
    outcomes: _Outcomes = {entry_id: {} for entry_id in entries}
    receipts: dict[str, _Receipt] = {}
    for entry_id, entry in entries.items():
        try:
            receipts[entry_id] = _read_receipt(entry)
        except SqsError as error:
            outcomes[entry_id] = error
    # `joined.ack` sends an ACK, which concurrent requests may share.
    stale = await _send_and_find_stale(call.service.joined.ack, receipts)
    if not is_fifo(name):
        # A SETTLE without a new lease acknowledges the late receipts. Any that are still stale are
        # ignored.
        await _send_and_find_stale(_make_send_settle(call, name, lease_ms=None), stale)
        return outcomes
    for entry_id, (message_id, _) in stale.items():
        if await _message_remains(call, name, message_id):
            outcomes[entry_id] = invalid(
                "the ReceiptHandle has expired, so the message was not deleted: use a longer "
                "VisibilityTimeout, or extend it with ChangeMessageVisibility"
            )
    return outcomes


async def _send_and_find_stale(send: _Send, receipts: dict[str, _Receipt]) -> dict[str, _Receipt]:
    """Send a command for the receipts, if there are any. Return the stale ones, by entry Id."""
    if not receipts:
        return {}
    outcomes = await send(list(receipts.values()))
    return {
        entry_id: receipt
        for (entry_id, receipt), outcome in zip(receipts.items(), outcomes, strict=True)
        if outcome == Outcome.STALE
    }


def _make_send_settle(call: Call, name: str, lease_ms: int | None) -> _Send:
    """Return a function that sends a SETTLE for receipts of the queue `name`.

    A `lease_ms` of None acknowledges the messages, 0 returns them, and more extends their leases.
    """
    reason = b""
    if lease_ms == 0:
        reason = _REASON.encode()
    return lambda receipts: settle(call.client, Settle(to_bytes(name), receipts, lease_ms, reason))


async def _message_remains(call: Call, name: str, message_id: int) -> bool:
    """Return whether a message is still in its queue or has become a dead letter.

    This is asked about a stale receipt. False means that the message has been deleted, perhaps by
    an earlier attempt of the same call, so the stale receipt is no error.
    """
    queue = call.client.queue(name)
    if await _holds(queue, message_id):
        return True
    description = await queue.describe()
    dead_letter = Settings(description.settings)["dead_letter"]
    if not dead_letter or not to_bytes(dead_letter).startswith(call.prefix):
        return False  # there is no dead-letter queue that the token may read
    return await _holds(call.client.queue(dead_letter), message_id)


async def _holds(queue: AsyncQueue, message_id: int) -> bool:
    """Return whether the queue holds the message with this id."""
    _, messages = await queue.inspect(1, id=message_id, preview=1)  # reads 1 byte of the body
    return bool(messages)


async def _change_visibility(call: Call, entries: dict[str, Fields]) -> _Outcomes:
    """Set the visibility timeout of each entry's message. Return each entry's result or error."""
    name, _ = await call.queue()
    outcomes: _Outcomes = {entry_id: {} for entry_id in entries}
    by_timeout: dict[int, dict[str, _Receipt]] = defaultdict(dict)
    for entry_id, entry in entries.items():
        try:
            receipt = _read_receipt(entry)
            timeout_s = entry.number("VisibilityTimeout", 0, VISIBILITY_S_MAX)
            by_timeout[timeout_s][entry_id] = receipt
        except SqsError as error:
            outcomes[entry_id] = error
    for timeout_s, receipts in by_timeout.items():
        send_settle = _make_send_settle(call, name, lease_ms=1000 * timeout_s)
        if timeout_s:
            send_extend = partial(call.client.extend, lease_s=timeout_s)
            stale = await _send_and_find_stale(send_extend, receipts)
            stale = await _send_and_find_stale(send_settle, stale)
        else:
            # A timeout of 0 returns the messages. SETTLE comes first here, because it keeps the
            # receipt valid, and a NACK does not. The NACK is for the case in which SETTLE fails
            # because the URL names another queue than the message's.
            send_nack = partial(call.client.nack, delay_s=0.0, reason=_REASON)
            stale = await _send_and_find_stale(send_settle, receipts)
            stale = await _send_and_find_stale(send_nack, stale)
        for entry_id in stale:
            outcomes[entry_id] = invalid(
                "the ReceiptHandle has expired, or its message was deleted: change the visibility "
                "before the timeout ends"
            )
    return outcomes


def _read_receipt(entry: Fields) -> _Receipt:
    """Return the receipt in an entry's ReceiptHandle. Raises SqsError."""
    handle = entry.required("ReceiptHandle", str)
    with suppress(MalformedError):
        receipt = parse_receipt(handle)
        if all(receipt):  # ids and deliveries start at 1
            return receipt
    raise SqsError(
        "ReceiptHandleIsInvalid",
        f"{shown(handle)} is not a receipt handle: use the "
        "ReceiptHandle that ReceiveMessage returned",
    )


def _single_result(outcomes: _Outcomes) -> Object:
    """Return the result of a request that is not a batch, or raise its error."""
    (outcome,) = outcomes.values()
    if isinstance(outcome, SqsError):
        raise outcome
    return outcome
