"""Routes that take messages from a queue, and routes that settle leased messages by their receipts.

A *lease* hides a message from other consumers for a time. Its *receipt* (ID:DELIVERY) identifies it
in an ack, nack, reject or extend. A receipt is *stale* once its lease has ended.

A *take* dequeues a message. To lose nothing, the web process leases the message, and acknowledges
it once the response has reached the client. `call.service.acks` sends these acknowledgements.

`call.given` has the query parameters. `call.has_key` says that the request has an Idempotency-Key.
The cluster then stores the reply for a retry, so a take can dequeue the message at once.
"""

from typing import Any

from raftnet.client.values.checks import check_receipt_count, reason_text, to_bytes
from raftnet.client.values.receipts import parse_receipt
from raftnet.client.values.statuses import STALE_MEANING
from raftnet.errors import NoAnswerError
from raftnet.report.jsonforms import (
    Object,
    group_object,
    leased_object,
    message_object,
    receipt_objects,
)
from raftnet.web.api import answers, cors
from raftnet.web.api.call import Call
from raftnet.web.api.delivery import LEASE_S, Delivery
from raftnet.web.api.envelopes import strip_envelopes
from raftnet.web.api.parameters import COUNT, SECONDS, SHORT, WAIT, seconds, short, time
from raftnet.web.api.routes import IDEMPOTENCY_KEY, Answer, Parameter, Route
from raftnet.web.api.schemas import ANY_BYTES, as_json, listed
from raftnet.web.http.messages import Problem, Response
from raftnet.web.http.room import RETRY
from raftnet.web.joining.commands import Source
from raftnet.wire.commands import Status
from raftnet.wire.queueresults import Outcome

_HEADER_RECEIPTS_MAX = 100  # maximum number of receipts in a header, to keep it short


async def take(call: Call) -> Response:
    """Remove messages from the queue and return them."""
    # Refuse if a browser would hide the response from its page, because the messages would be lost.
    cors.check_readable(call.request)
    wait_s = call.given.get("wait", 0.0)
    if call.has_key:
        dequeued = await call.queue.dequeue_many(call.given.get("count", 1), wait_s)
        return _messages_response(call, dequeued, is_taken=True)
    acks = call.service.acks
    had_pending_acks = acks.is_busy
    messages = await _lease_messages(call, LEASE_S, wait_s)
    if not messages and had_pending_acks and await _has_blocked_messages(call):
        # The message of an earlier take may still be leased. It then blocks the messages that must
        # be delivered after it, and counts towards the queue's limit on leased messages. So wait
        # for the pending acks, and try again.
        await acks.settled(shard=call.shard)
        messages = await _lease_messages(call, LEASE_S, wait_s=0.0)
    response = _messages_response(call, messages, is_taken=True)
    if messages:
        # The Delivery keeps the messages leased while the response is sent. The HTTP server then
        # calls `told` with whether the response has reached the client. If so, the messages are
        # acknowledged; otherwise they return to the queue.
        response.told = Delivery(acks, messages).told
    return response


async def _has_blocked_messages(call: Call) -> bool:
    """Return whether the queue has messages that an acknowledgement could unblock.

    A message that is `ready` may be held back by the queue's limit on leased messages. One that is
    `behind` waits for an earlier message of its group.
    """
    description = await call.queue.describe()
    return bool(description.ready or description.behind)


async def lease(call: Call) -> Response:
    """Lease messages and return them. If the response does not arrive, they are released."""
    lease_s = call.given.get("seconds", LEASE_S)
    messages = await _lease_messages(call, lease_s, call.given.get("wait", 0.0))
    response = _messages_response(call, messages)
    # With an Idempotency-Key, the messages stay leased, because the client's retry gets them again.
    if messages and not call.has_key:

        async def release_if_lost(arrived: bool) -> None:
            if not arrived:
                await call.service.acks.give_back(messages)

        # `told` is a callback. The HTTP server tells it whether the response reached the client.
        response.told = release_if_lost
    return response


async def _lease_messages(call: Call, lease_s: float, wait_s: float) -> list[Any]:
    """Lease up to `count` messages, and wait at most `wait_s` for the first one. Without an
    Idempotency-Key, concurrent requests may be joined into one command to the cluster."""
    count = call.given.get("count", 1)
    consumer = call.given.get("consumer")
    if call.has_key:
        return await call.queue.lease(lease_s, count, wait_s, consumer)
    try:
        return await call.service.joined.lease(
            Source(call.name("queue"), lease_s, consumer), count, wait_s
        )
    except NoAnswerError as error:
        if error.known:  # the outcome is known: nothing was leased
            raise
        # The outcome is unknown, but a retry is safe, so answer 503 instead of the usual 504.
        raise Problem(
            503,
            f"{error}; retry the request (if it leased a message, that message is "
            "redelivered when the lease expires)",
            RETRY,
        ) from error


def _messages_response(call: Call, messages: list[Any], is_taken: bool = False) -> Response:
    """Return the response to a lease, or with `is_taken` to a take, which shows no receipts.

    The body is a JSON list if the client asked for JSON or for several messages, and otherwise the
    raw message. If there is no message, the status is 204.
    """
    if not messages:
        return Response(204)
    strip_envelopes(messages)  # removes the attributes that an SQS sender stored with the body
    headers = {}
    if len(messages) == 1:
        headers["Message-Id"] = str(messages[0].id)
        group = messages[0].group
        if group:
            headers["Group"] = answers.header_text(to_bytes(group))
    if not is_taken and len(messages) <= _HEADER_RECEIPTS_MAX:
        headers["Receipt"] = ",".join([message.receipt for message in messages])
    if call.wants_json or call.given.get("count", 1) > 1:
        if is_taken:
            return answers.messages(messages, _taken_object, headers)
        return answers.messages(messages, leased_object, headers)
    # Only one message was requested. If there are more, they are the stored reply to an earlier
    # request with the same Idempotency-Key.
    if len(messages) > 1:
        raise Problem(
            422,
            f"this Idempotency-Key was used for a request that got {len(messages)} "
            f"messages: add count={len(messages)} to get them again, or use a new key",
        )
    return answers.value(messages[0].data, headers)


def _taken_object(message: Any) -> Object:
    """Return the JSON object of a dequeued message: its id, its body and any group."""
    return message_object(message) | group_object(message.group)


# --- receipts: one, or several with commas between them


async def ack(call: Call) -> Response:
    """Acknowledge the messages whose receipts are in the path. A body that is not empty is
    stored as the result of the job (the work done for the message)."""
    receipts = _read_receipts(call)
    result = call.request.body or None
    if result and len(receipts) > 1:
        raise Problem(
            422,
            f"the body is the result of one job, but there are {len(receipts)} "
            "receipts: acknowledge each job separately, or send no body",
        )
    if result or call.has_key:
        outcomes = await call.client.ack(receipts, result=result)
    else:  # a plain ack can be joined with those of concurrent requests into one command
        outcomes = await call.service.joined.ack(list(map(parse_receipt, receipts)))
    return _outcomes_response(receipts, outcomes)


async def nack(call: Call) -> Response:
    """Return the messages to their queue."""
    receipts = _read_receipts(call)
    given = call.given
    outcomes = await call.client.nack(receipts, given.get("delay"), given.get("reason", ""))
    return _outcomes_response(receipts, outcomes)


async def reject(call: Call) -> Response:
    """Make the messages dead letters."""
    receipts = _read_receipts(call)
    outcomes = await call.client.reject(receipts, call.given.get("reason", ""))
    return _outcomes_response(receipts, outcomes)


async def extend(call: Call) -> Response:
    """Extend the leases."""
    receipts = _read_receipts(call)
    outcomes = await call.client.extend(receipts, call.given.get("seconds", LEASE_S))
    return _outcomes_response(receipts, outcomes)


def _read_receipts(call: Call) -> list[Any]:
    """Return the receipts in the path as texts, after checking their number and format."""
    receipts = call.names["receipts"].decode("utf-8", "backslashreplace").split(",")
    check_receipt_count(len(receipts))
    for receipt in receipts:
        parse_receipt(receipt)
    return receipts


def _outcomes_response(receipts: list[str], outcomes: list[Outcome]) -> Response:
    """Return 204, or raise Problem (410) if any of the receipts was stale."""
    stale = [
        receipt
        for receipt, outcome in zip(receipts, outcomes, strict=True)
        if outcome == Outcome.STALE
    ]
    if not stale:
        return Response(204)
    counts = ""
    if len(receipts) > 1:
        counts = f" ({len(stale)} of {len(receipts)} receipts; the others succeeded)"
    raise Problem(
        410,
        f"{', '.join(stale[:10])}: {STALE_MEANING}{counts}; abandon the work if you "
        "can, and next time use a longer lease or extend it before it expires",
        code=Status.STALE.name,
        outcomes=receipt_objects(receipts, outcomes),
    )


def _read_delay(text: str) -> float | None:
    """Parse the delay of a nack, in seconds. None stands for the queue's backoff."""
    if text == "backoff":
        return None
    return time("delay_ms_max")(text)  # `time` returns a parser that enforces the named limit


_STALE = "a receipt is stale"
_KEY_HEADER = (IDEMPOTENCY_KEY,)
_REASON = Parameter(
    "reason", reason_text, "reason for the failure, stored in the message's history"
)
ROUTES = (
    Route(
        "POST",
        "/queues/{queue}/take",
        take,
        "dequeue the next message",
        {
            200: Answer(
                "the message, with its id in the header `Message-Id`",
                ANY_BYTES | as_json(listed("Message")),
                ("Message-Id", "Group"),
            ),
            204: "no message is ready",
        },
        (WAIT, COUNT),
        _KEY_HEADER,
        takes=True,
    ),
    Route(
        "POST",
        "/queues/{queue}/lease",
        lease,
        "lease the next message; it is redelivered unless it is acknowledged in time",
        {
            200: Answer(
                "the message, with its receipt in the header `Receipt`",
                ANY_BYTES | as_json(listed("LeasedMessage")),
                ("Receipt", "Message-Id", "Group"),
            ),
            204: "no message is ready",
        },
        (
            SECONDS,
            WAIT,
            COUNT,
            Parameter("consumer", short, "name of the consumer, shown in lists of leases", SHORT),
        ),
        _KEY_HEADER,
    ),
    Route(
        "POST",
        "/ack/{receipts}",
        ack,
        "acknowledge leased messages, which deletes them; the body is the result of a job",
        {204: "success", 410: _STALE},
        headers=_KEY_HEADER,
        body="optional: the result of the job (any bytes), with a single receipt",
    ),
    Route(
        "POST",
        "/nack/{receipts}",
        nack,
        "return leased messages to their queue",
        {204: "success", 410: _STALE},
        (
            Parameter(
                "delay",
                _read_delay,
                "time before the message is redelivered (default: `backoff`, the queue's backoff)",
                {"anyOf": [seconds("delay_ms_max"), {"const": "backoff"}]},
            ),
            _REASON,
        ),
        _KEY_HEADER,
    ),
    Route(
        "POST",
        "/reject/{receipts}",
        reject,
        "move leased messages to the dead-letter queue "
        "now; if there is none, they are retried after the backoff",
        {204: "success", 410: _STALE},
        (_REASON,),
        _KEY_HEADER,
    ),
    Route(
        "POST",
        "/extend/{receipts}",
        extend,
        "extend leases",
        {204: "success", 410: _STALE},
        (SECONDS,),
        _KEY_HEADER,
    ),
)
