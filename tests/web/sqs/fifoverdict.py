"""The rules by which long_fifocrash.py judges what its clients saw.

A client only knows that the cluster acted between the start and the end of its call. So one event
counts as earlier than another only if its call ended before the other call began, and a thread that
is slow to record its answer cannot cause a failure.

A batch is a list of the deliveries of one group in one answer, in the order of that answer.
"""

import math
from collections import Counter, defaultdict
from dataclasses import dataclass
from itertools import pairwise
from typing import NamedTuple

BATCHES, RELEASED, SHUFFLED, REST_EXPIRED, EXPIRED = (
    "batches of several messages",
    "partial deletes with a released rest",
    "rests released out of order",
    "partial deletes with an expired rest",
    "wholly expired batches",
)


class Span(NamedTuple):
    """The start and the end of a call with all of its retries, in seconds of time.monotonic."""

    began: float
    ended: float


@dataclass
class Delivery:
    """A message in an answer of ReceiveMessage."""

    body: str
    message_id: str
    count: int  # ApproximateReceiveCount
    received: Span
    deleted: Span | None = None  # only if the delete succeeded
    released: Span | None = None  # ChangeMessageVisibility to 0, whatever its outcome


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


def order_problems(groups, batches, visibility_s):
    """Yield the violations of FIFO order, and the groups that two consumers held at once. `groups`
    has the bodies of each group, as sent."""
    places = {
        body: (group, at) for group, bodies in enumerate(groups) for at, body in enumerate(bodies)
    }
    by_body, by_group = defaultdict(list), defaultdict(list)
    for delivery in sorted(
        (each for batch in batches for each in batch), key=lambda delivery: delivery.count
    ):
        by_body[delivery.body].append(delivery)
    for body, found in by_body.items():
        yield from _repeat_problems(body, found)
    # Each batch begins at the head of its group, so this is the order in which they were leased.
    for batch in sorted(batches, key=lambda batch: (places[batch[0].body], batch[0].count)):
        group, at = places[batch[0].body]
        by_group[group].append(batch)
        if [each.body for each in batch] != groups[group][at : at + len(batch)]:
            yield f"a batch has a gap, or is out of order: {batch}"
        if at and (before := by_body.get(groups[group][at - 1])):
            yield from _successor_problems(before, batch[0])
    for found in by_group.values():
        for batch, following in pairwise(found):
            if following[0].received.ended < _held_until(batch, visibility_s):
                yield f"two consumers held a group at once: {batch}, {following}"


def cases(batches):
    """Count how the batches of several messages ended."""
    counts = Counter()
    for batch in batches:
        if len(batch) > 1:
            counts[BATCHES] += 1
            rest = [each for each in batch if each.released or not each.deleted]
            releases = [each.released for each in rest if each.released]
            is_partial = 0 < len(rest) < len(batch)
            counts[RELEASED] += is_partial and bool(releases)
            counts[SHUFFLED] += is_partial and releases != sorted(releases)
            counts[REST_EXPIRED] += is_partial and not releases
            counts[EXPIRED] += len(rest) == len(batch) and not releases
    return counts


def _held_until(batch, visibility_s):
    """Return the earliest time at which the last lease of a batch can have ended."""
    ends = [
        min((span.began for span in (each.deleted, each.released) if span), default=math.inf)
        for each in batch
    ]
    return min(max(ends), batch[0].received.began + visibility_s)


def _repeat_problems(body, found):
    last = found[-1]  # only its receipt can have removed the message
    if len({each.count for each in found}) < len(found):
        yield f"two consumers got the same delivery of {body}: {found}"
    if last.deleted is None:
        yield f"{body} disappeared, although its last receipt did not delete it: {found}"
        return
    gone = min(each.deleted.ended for each in found if each.deleted)
    if gone < last.deleted.began or any(gone < each.received.began for each in found):
        yield f"{body} was still in the queue after its delete had succeeded: {found}"


def _successor_problems(found, first):
    """Judge the first message of a batch by the deliveries of the message before it."""
    last = found[-1]
    if last.deleted and first.received.ended < last.deleted.began:
        yield f"{first.body} was delivered before {last.body} was deleted: {first}, {found}"
    if any(first.received.ended < each.received.began for each in found):
        yield f"{last.body} was delivered after its successor: {found}, {first}"
