"""ReceiveMessage: a lease, whose messages go back to the queue if the answer does not arrive."""

import asyncio
import base64
import time
from collections.abc import Awaitable, Callable
from itertools import pairwise, takewhile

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
from raftnet.wire.queueresults import Outcome, Reason
from raftnet.wire.receives import BATCH, LATE

INVOCATION_S, ATTEMPT_S = 60.0, 300.0  # how long an answer is kept, by the kind of its id
_WAIT_S_MAX = WAIT_S_MAX - 0.5  # a client may give up on a request after 20 s
_LEASE_S_MIN = 0.001  # stands for a visibility timeout of 0
_CONSUMER = "sqs"
_IN_BASE64 = {"raftnet.encoding": Attribute("String", "base64")}


async def receive_message(call: Call) -> Object:
    """Lease up to 10 messages. A retry gets the messages of the earlier attempt."""
    began, fields = clock(), call.fields
    name, record = await call.queue()
    count = fields.number("MaxNumberOfMessages", 1, ENTRIES_MAX, 1)
    lease_s = max(
        _LEASE_S_MIN,
        fields.number("VisibilityTimeout", 0, VISIBILITY_S_MAX, record.number("VisibilityTimeout")),
    )
    wait_s = min(
        _WAIT_S_MAX,
        fields.number(
            "WaitTimeSeconds", 0, WAIT_S_MAX, record.number("ReceiveMessageWaitTimeSeconds")
        ),
    )
    system_names = {*fields.texts("AttributeNames"), *fields.texts("MessageSystemAttributeNames")}
    is_requested = _matcher(set(fields.texts("MessageAttributeNames")))
    attempt_id = fields.identifier("ReceiveRequestAttemptId") if is_fifo(name) else ""
    shared_id = attempt_id or call.invocation_id
    # `told` must not refer to `call`: in a cycle, both would wait for the garbage collector.
    repeats, acks = call.repeats, call.service.acks
    receive = repeats.begin((call.key_id, name, shared_id) if shared_id else None)
    leased: list[Received] = []

    async def told(arrived: bool) -> None:
        arrived = arrived and leased is receive.messages  # a retry may have leased others
        if unseen := repeats.end(receive, arrived, ATTEMPT_S if attempt_id else INVOCATION_S):
            await acks.give_back([each.message for each in unseen])

    try:
        async with receive.turn:
            if not await _renew(call, receive, lease_s):
                receive.messages = await _lease(
                    call, name, lease_s, count, max(0.0, began + wait_s - clock())
                )
                receive.has_arrived, receive.leased_ms = False, round(1000 * time.time())
        leased = receive.messages
        messages = [
            _message_object(call, each, receive.leased_ms, system_names, is_requested)
            for each in leased[:count]
        ]
        if messages and lease_s == _LEASE_S_MIN:
            await asyncio.sleep(lease_s)  # the client's next call must find them visible
    except BaseException:
        await told(False)
        raise
    if not messages:
        await told(False)
        return {}
    call.told = told
    return {"Messages": messages}


def _lease(
    call: Call, name: str, lease_s: float, count: int, wait_s: float
) -> Awaitable[list[Received]]:
    consumer = f"{_CONSUMER} {call.key_id.partition('.')[0]}".rstrip()
    if is_fifo(name):  # not joined, because the messages of a group must go to one consumer
        return receiving.receive(
            call.client, to_bytes(name), lease_s, count, wait_s, consumer, LATE | BATCH
        )
    return call.service.joined.receive(Source(name, lease_s, consumer), count, wait_s)


async def _renew(call: Call, receive: Receive, lease_s: float) -> bool:
    """Restart the visibility timeout of an earlier attempt's messages. Returns whether any of them
    are still in flight."""
    if receive.messages:
        outcomes = await call.client.extend([each.message for each in receive.messages], lease_s)
        receive.messages[:] = [
            message
            for message, outcome in zip(receive.messages, outcomes, strict=True)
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
    message, past, _ = received
    found = unwrap(message.data)
    attributes = {
        name: attribute
        for name, attribute in contents.as_sent(found.attributes).items()
        if is_requested(name)
    }
    body, text = found.body, contents.as_text(found.body)
    if text is None:  # sent by another kind of client
        body = base64.b64encode(body)
        text, attributes = body.decode(), attributes | _IN_BASE64
    sent_to = past and past.origin or to_bytes(message.queue)  # a dead letter keeps its id
    result: Object = {
        "MessageId": format_uuid(sent_to, message.id),
        "ReceiptHandle": message.receipt,
        "MD5OfBody": contents.md5(body),
        "Body": text,
    }
    if system_names and (
        system := {
            name: value
            for name, value in _system_attributes(call, received, leased_ms, found).items()
            if value and (name in system_names or "All" in system_names)
        }
    ):
        result["Attributes"] = system
    if attributes:
        result["MD5OfMessageAttributes"] = contents.attributes_md5(attributes)
        result["MessageAttributes"] = {
            name: contents.attribute_object(attribute) for name, attribute in attributes.items()
        }
    return result


def _matcher(patterns: set[str]) -> Callable[[str], bool]:
    """Return a function that tells whether MessageAttributeNames selects an attribute."""
    prefixes = (
        ("",)
        if patterns & {"All", "*"}
        else tuple(pattern[:-2] for pattern in patterns if pattern.endswith(".*"))
    )
    return lambda name: name in patterns or name.startswith(prefixes)


def _system_attributes(
    call: Call, received: Received, leased_ms: int, found: Contents
) -> dict[str, str]:
    """Return all system attributes. Those that the message does not have are empty."""
    message, past, now_ms = received
    origin, history = past or (b"", ())
    # The earlier deliveries since the last redrive, the oldest first.
    earlier = [
        event
        for event in takewhile(lambda event: event.reason != Reason.REDRIVEN, reversed(history))
        if event.taken_ms
    ][::-1]
    # A dead letter's count has started again, but SQS continues it.
    counts = [*(event.deliveries for event in earlier), message.deliveries]
    count = message.deliveries + sum(last for last, first in pairwise(counts) if first <= last)
    sent_ms = round(1000 * message.sent) if message.sent else 0
    first_ms = leased_ms - (now_ms - earlier[0].taken_ms if earlier else 0)
    attributes = {
        "SentTimestamp": str(sent_ms or ""),
        "SenderId": ACCOUNT,
        "ApproximateReceiveCount": str(count),
        "ApproximateFirstReceiveTimestamp": str(max(first_ms, sent_ms)),
        "DeadLetterQueueSourceArn": call.arn_of(as_text(origin)) if origin else "",
        "MessageGroupId": printable(to_bytes(message.group or "")),
        contents.TRACE_HEADER: found.trace_header,
    }
    if is_fifo(message.queue):
        attributes |= {
            "SequenceNumber": contents.sequence_number(message.id),
            "MessageDeduplicationId": found.dedup_id or contents.content_id(found.body),
        }
    return attributes
