"""DeleteMessage, ChangeMessageVisibility, and their batches. A receipt handle is ID:DELIVERY.

On a standard queue, a receipt works until its message is delivered again. Most receipts are on
time, so the ordinary command is sent first, and a SETTLE only for those that it finds stale.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

from raftnet.client.aio.queue import AsyncQueue
from raftnet.client.aio.receiving import settle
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

_Receipt = tuple[int, int]
_Outcomes = dict[str, Object | SqsError]  # by the Id of the entry
_Send = Callable[[list[_Receipt]], Awaitable[list[Outcome]]]
_REASON = "ChangeMessageVisibility to 0"


async def delete_message(call: Call) -> Object:
    """Acknowledge one message."""
    return _only(await _delete(call, {"": call.fields}))


async def delete_message_batch(call: Call) -> Object:
    """Acknowledge up to 10 messages."""
    return batch_result(await _delete(call, call.fields.entries()))


async def change_message_visibility(call: Call) -> Object:
    """Change when the lease of one message ends."""
    return _only(await _change(call, {"": call.fields}))


async def change_message_visibility_batch(call: Call) -> Object:
    """Change when the leases of up to 10 messages end."""
    return batch_result(await _change(call, call.fields.entries()))


async def _delete(call: Call, entries: dict[str, Fields]) -> _Outcomes:
    name, _ = await call.queue()
    outcomes: _Outcomes = {entry_id: {} for entry_id in entries}
    receipts: dict[str, _Receipt] = {}
    for entry_id, entry in entries.items():
        try:
            receipts[entry_id] = _read_receipt(entry)
        except SqsError as error:
            outcomes[entry_id] = error
    stale = await _stale(call.service.joined.ack, receipts)
    if not is_fifo(name):
        await _stale(_settler(call, name, None), stale)
        return outcomes
    for entry_id, (message_id, _) in stale.items():
        if await _remains(call, name, message_id):
            outcomes[entry_id] = invalid(
                "the ReceiptHandle has expired, so the message was not deleted: use a longer "
                "VisibilityTimeout, or extend it with ChangeMessageVisibility"
            )
    return outcomes


async def _stale(send: _Send, receipts: dict[str, _Receipt]) -> dict[str, _Receipt]:
    """Send a command for the receipts, if there are any, and return those that were stale."""
    found = await send(list(receipts.values())) if receipts else []
    return {
        entry_id: receipt
        for (entry_id, receipt), outcome in zip(receipts.items(), found, strict=True)
        if outcome == Outcome.STALE
    }


def _settler(call: Call, name: str, lease_ms: int | None) -> _Send:
    reason = _REASON.encode() if lease_ms == 0 else b""
    return lambda receipts: settle(call.client, Settle(to_bytes(name), receipts, lease_ms, reason))


async def _remains(call: Call, name: str, message_id: int) -> bool:
    """Return whether a message is still in its queue or has become a dead letter. Otherwise its
    receipt is stale because it was deleted, perhaps by an earlier attempt of this call."""
    queue = call.client.queue(name)
    if await _holds(queue, message_id):
        return True
    dead_letter = Settings((await queue.describe()).settings)["dead_letter"]
    return (
        bool(dead_letter)
        and to_bytes(dead_letter).startswith(call.prefix)
        and await _holds(call.client.queue(dead_letter), message_id)
    )


async def _holds(queue: AsyncQueue, message_id: int) -> bool:
    return bool((await queue.inspect(1, id=message_id, preview=1))[1])


async def _change(call: Call, entries: dict[str, Fields]) -> _Outcomes:
    name, _ = await call.queue()
    outcomes: _Outcomes = {entry_id: {} for entry_id in entries}
    by_timeout: dict[int, dict[str, _Receipt]] = defaultdict(dict)
    for entry_id, entry in entries.items():
        try:
            receipt = _read_receipt(entry)
            by_timeout[entry.number("VisibilityTimeout", 0, VISIBILITY_S_MAX)][entry_id] = receipt
        except SqsError as error:
            outcomes[entry_id] = error
    for timeout_s, receipts in by_timeout.items():
        late = _settler(call, name, 1000 * timeout_s)
        # A NACK would end the receipt, so it is only for an older cluster, or another queue's URL.
        first, second = (
            (partial(call.client.extend, lease_s=timeout_s), late)
            if timeout_s
            else (late, partial(call.client.nack, delay_s=0.0, reason=_REASON))
        )
        for entry_id in await _stale(second, await _stale(first, receipts)):
            outcomes[entry_id] = invalid(
                "the ReceiptHandle has expired, or its message was deleted: change the visibility "
                "before the timeout ends"
            )
    return outcomes


def _read_receipt(entry: Fields) -> _Receipt:
    handle = entry.required("ReceiptHandle", str)
    with suppress(MalformedError):
        if all(receipt := parse_receipt(handle)):  # ids and deliveries start at 1
            return receipt
    raise SqsError(
        "ReceiptHandleIsInvalid",
        f"{shown(handle)} is not a receipt handle: use the "
        "ReceiptHandle that ReceiveMessage returned",
    )


def _only(outcomes: _Outcomes) -> Object:
    (outcome,) = outcomes.values()
    if isinstance(outcome, SqsError):
        raise outcome
    return outcome
