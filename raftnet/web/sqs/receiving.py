"""ReceiveMessage: a lease, whose messages go back to the queue if the answer does not arrive."""

import asyncio
import base64
import time
from collections.abc import Awaitable, Callable
from itertools import pairwise

from raftnet.client.aio import receiving
from raftnet.client.calls.receives import Received
from raftnet.client.calls.topics import as_text
from raftnet.client.core.clocks import clock
from raftnet.client.values.checks import to_bytes
from raftnet.input.messageuuids import format_uuid
from raftnet.report.jsonforms import printable
from raftnet.web.joining.commands import Source
from raftnet.web.sqs import contents
from raftnet.web.sqs.attributes import VISIBILITY_S_MAX, WAIT_S_MAX, is_fifo
from raftnet.web.sqs.call import ACCOUNT, Call
from raftnet.web.sqs.fields import ENTRIES_MAX, Object
from raftnet.web.sqs.repeats import Receive
from raftnet.wire.envelope import Attribute, Contents, unwrap
from raftnet.wire.queueresults import Event, Outcome, Reason
from raftnet.wire.receives import BATCH, LATE

# How long an answer is kept for retries (repeats.py). This depends on the id that they share.
INVOCATION_S = 60.0  # the SDK's invocation id
ATTEMPT_S = 300.0  # a ReceiveRequestAttemptId
_WAIT_S_MAX = WAIT_S_MAX - 0.5  # a client may give up on a request after 20 s
_LEASE_S_MIN = 0.001  # stands for a visibility timeout of 0
_CONSUMER = "sqs"
_IN_BASE64 = {"raftnet.encoding": Attribute("String", "base64")}


async def receive_message(call: Call) -> Object:
    """Lease up to 10 messages. A retry gets the messages of the earlier attempt."""
    began = clock()
    fields = call.fields
    name, record = await call.queue()
    count = fields.number("MaxNumberOfMessages", 1, ENTRIES_MAX, default=1)
    default_visibility_s = record.number("VisibilityTimeout")
    visibility_s = fields.number("VisibilityTimeout", 0, VISIBILITY_S_MAX, default_visibility_s)
    lease_s = max(_LEASE_S_MIN, visibility_s)
    default_wait_s = record.number("ReceiveMessageWaitTimeSeconds")
    wait_s = min(_WAIT_S_MAX, fields.number("WaitTimeSeconds", 0, WAIT_S_MAX, default_wait_s))
    system_names = {*fields.texts("AttributeNames"), *fields.texts("MessageSystemAttributeNames")}
    is_requested = _matcher(set(fields.texts("MessageAttributeNames")))

    attempt_id = ""
    if is_fifo(name):
        attempt_id = fields.identifier("ReceiveRequestAttemptId")
    shared_id = attempt_id or call.invocation_id  # the same in all attempts of this call
    repeat_key = None
    if shared_id:
        repeat_key = (call.key_id, name, shared_id)
    # `end_attempt` must not refer to `call`: in a cycle, both would wait for the garbage collector.
    repeats = call.repeats
    acks = call.service.acks
    receive = repeats.begin(repeat_key)
    leased: list[Received] = []

    async def end_attempt(arrived: bool) -> None:
        """Note whether the answer reached the client, and give back messages that never did."""
        arrived = arrived and leased is receive.messages  # a retry may have leased others
        keep_s = ATTEMPT_S if attempt_id else INVOCATION_S
        unseen = repeats.end(receive, arrived, keep_s)
        if unseen:
            await acks.give_back([received.message for received in unseen])

    try:
        async with receive.turn:
            if not await _renew(call, receive, lease_s):
                wait_left_s = max(0.0, began + wait_s - clock())
                receive.messages = await _lease(call, name, lease_s, count, wait_left_s)
                receive.leased_ms = round(1000 * time.time())
                receive.has_arrived = False
        leased = receive.messages
        messages = [
            _message_object(call, received, receive.leased_ms, system_names, is_requested)
            for received in leased[:count]
        ]
        if messages and lease_s == _LEASE_S_MIN:
            await asyncio.sleep(lease_s)  # the client's next call must find them visible
    except BaseException:
        await end_attempt(arrived=False)
        raise
    if not messages:
        await end_attempt(arrived=False)
        return {}
    call.told = end_attempt
    return {"Messages": messages}


def _lease(
    call: Call, name: str, lease_s: float, count: int, wait_s: float
) -> Awaitable[list[Received]]:
    """Lease up to `count` messages of a queue, waiting for at most `wait_s`."""
    token_name, _, _ = call.key_id.partition(".")
    consumer = f"{_CONSUMER} {token_name}".rstrip()
    if is_fifo(name):
        # This lease shares no command with other requests, because the messages of a group must go
        # to one consumer.
        return receiving.receive(
            call.client, to_bytes(name), lease_s, count, wait_s, consumer, LATE | BATCH
        )
    return call.service.joined.receive(Source(name, lease_s, consumer), count, wait_s)


async def _renew(call: Call, receive: Receive, lease_s: float) -> bool:
    """Restart the visibility timeout of an earlier attempt's messages.

    Messages whose lease has ended are dropped from `receive`. Return whether any messages remain.
    """
    if receive.messages:
        outcomes = await call.client.extend(
            [received.message for received in receive.messages], lease_s
        )
        receive.messages[:] = [
            received
            for received, outcome in zip(receive.messages, outcomes, strict=True)
            if outcome != Outcome.STALE
        ]
    return bool(receive.messages)


def _message_object(
    call: Call,
    received: Received,
    leased_ms: int,
    system_names: set[str],
    is_requested: Callable[[str], bool],
) -> Object:
    """Return a received message in its JSON form.

    `system_names` has the requested system attributes, and `is_requested` selects the message
    attributes by name. `leased_ms` is the Unix time of the lease.
    """
    message, past, _ = received
    unwrapped = unwrap(message.data)
    attributes = {
        name: attribute
        for name, attribute in contents.as_sent(unwrapped.attributes).items()
        if is_requested(name)
    }
    body = unwrapped.body
    text = contents.as_text(body)
    if text is None:  # a non-SQS client has sent a body that SQS does not allow
        body = base64.b64encode(body)
        text = body.decode()
        attributes |= _IN_BASE64
    if past and past.origin:
        sent_to = past.origin  # a dead letter keeps the MessageId from its first queue
    else:
        sent_to = to_bytes(message.queue)
    result: Object = {
        "MessageId": format_uuid(sent_to, message.id),
        "ReceiptHandle": message.receipt,
        "MD5OfBody": contents.md5(body),
        "Body": text,
    }
    if system_names:
        system_attributes = {
            name: value
            for name, value in _system_attributes(call, received, leased_ms, unwrapped).items()
            if value and (name in system_names or "All" in system_names)
        }
        if system_attributes:
            result["Attributes"] = system_attributes
    if attributes:
        result["MD5OfMessageAttributes"] = contents.attributes_md5(attributes)
        result["MessageAttributes"] = {
            name: contents.attribute_object(attribute) for name, attribute in attributes.items()
        }
    return result


def _matcher(patterns: set[str]) -> Callable[[str], bool]:
    """Return a function that tells whether MessageAttributeNames selects an attribute."""
    prefixes: tuple[str, ...]
    if patterns & {"All", "*"}:
        prefixes = ("",)  # every name starts with this
    else:
        prefixes = tuple(pattern[:-2] for pattern in patterns if pattern.endswith(".*"))
    return lambda name: name in patterns or name.startswith(prefixes)


def _system_attributes(
    call: Call, received: Received, leased_ms: int, unwrapped: Contents
) -> dict[str, str]:
    """Return all system attributes of a message, with "" for each one that it does not have."""
    message, past, now_ms = received
    origin, history = past or (b"", ())
    earlier_deliveries: list[Event] = []  # since the last redrive, the oldest first
    for event in history:
        if event.reason == Reason.REDRIVEN:
            earlier_deliveries = []
        elif event.taken_ms:
            earlier_deliveries.append(event)

    # raftnet's delivery count starts again when a message becomes a dead letter, but SQS's count
    # continues. So add each count after which the next one did not rise.
    counts = [event.deliveries for event in earlier_deliveries] + [message.deliveries]
    receive_count = message.deliveries
    for count, next_count in pairwise(counts):
        if next_count <= count:
            receive_count += count

    sent_ms = 0
    if message.sent:
        sent_ms = round(1000 * message.sent)
    first_received_ms = leased_ms
    if earlier_deliveries:
        first_received_ms -= now_ms - earlier_deliveries[0].taken_ms  # both are cluster times
    source_arn = ""
    if origin:
        source_arn = call.arn_of(as_text(origin))
    attributes = {
        "SentTimestamp": str(sent_ms or ""),
        "SenderId": ACCOUNT,
        "ApproximateReceiveCount": str(receive_count),
        "ApproximateFirstReceiveTimestamp": str(max(first_received_ms, sent_ms)),
        "DeadLetterQueueSourceArn": source_arn,
        "MessageGroupId": printable(to_bytes(message.group or "")),
        contents.TRACE_HEADER: unwrapped.trace_header,
    }
    if is_fifo(message.queue):
        attributes |= {
            "SequenceNumber": contents.sequence_number(message.id),
            "MessageDeduplicationId": unwrapped.dedup_id or contents.content_id(unwrapped.body),
        }
    return attributes
