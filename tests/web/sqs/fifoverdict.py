"""The rules by which long_fifocrash.py judges what its clients saw.

A client only knows that the cluster acted between the start and the end of its call. So one event
counts as earlier than another only if its call ended before the other call began, and a thread that
is slow to record its answer cannot cause a failure.
"""

from collections import defaultdict
from dataclasses import dataclass
from itertools import pairwise
from typing import NamedTuple


class Span(NamedTuple):
    """The start and the end of a call with all of its retries, on a counter that threads share."""

    began: int
    ended: int


@dataclass
class Delivery:
    """A message in an answer of ReceiveMessage."""

    body: str
    message_id: str
    count: int                      # ApproximateReceiveCount
    received: Span
    deleted: Span | None = None     # only if the delete succeeded


def storing_problems(sent, found):
    """Yield the messages that were not stored exactly once. `sent` has the set of MessageIds that
    the sends of each body returned, and `found` has the (body, MessageId) of received messages."""
    ids = defaultdict(set)
    for body, message_id in found:
        ids[body].add(message_id)
    for body in sorted(sent.keys() | ids.keys()):
        if body not in sent:
            yield f"{body} was received, but never sent"
        elif body not in ids:
            yield f"{body} was acknowledged as {sorted(sent[body])}, but never received"
        elif len(both := sent[body] | ids[body]) > 1:
            yield f"{body} was stored more than once, as {sorted(both)}"


def order_problems(groups, deliveries):
    """Yield the violations of FIFO order. `groups` has the bodies of each group, as sent."""
    by_body = defaultdict(list)
    for delivery in sorted(deliveries, key=lambda delivery: delivery.count):
        by_body[delivery.body].append(delivery)
    for body, found in by_body.items():
        yield from _repeat_problems(body, found)
    for bodies in groups:
        for body, successor in pairwise(bodies):
            if body in by_body and successor in by_body:
                yield from _successor_problems(by_body[body], by_body[successor])


def _repeat_problems(body, found):
    last = found[-1]        # only its receipt can have removed the message
    if len({each.count for each in found}) < len(found):
        yield f"two consumers got the same delivery of {body}: {found}"
    if last.deleted is None:
        yield f"{body} disappeared, although its last receipt did not delete it: {found}"
        return
    gone = min(each.deleted.ended for each in found if each.deleted)
    if gone < last.deleted.began or any(gone < each.received.began for each in found):
        yield f"{body} was still in the queue after its delete had succeeded: {found}"


def _successor_problems(found, successors):
    last, first = found[-1], min(successors, key=lambda each: each.received.ended)
    if last.deleted and first.received.ended < last.deleted.began:
        yield f"{first.body} was delivered before {last.body} was deleted: {first}, {found}"
    if any(first.received.ended < each.received.began for each in found):
        yield f"{last.body} was delivered after its successor: {found}, {first}"
