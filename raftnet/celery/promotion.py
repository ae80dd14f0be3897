"""Lets `promote` end the wait of a task that has a countdown or an ETA.

The cluster delays such a task, but a worker would also wait for the header `eta`. So a message
records its delay. If it arrives before that has ended, it was promoted, and its ETA becomes now.
"""

import time
from datetime import UTC, datetime

from raftnet.celery.envelope import Envelope
from raftnet.client import LeasedMessage

_DELAY = "raftnet_delay"  # a property with the delay in seconds, and the producer's time.time()
_ROUNDING_S = 0.01


def note_delay(properties: dict[str, object], delay_s: float) -> None:
    """Record the delay of a message that is about to be enqueued."""
    properties.pop(_DELAY, None)  # a message that is published again has that of its first enqueue
    if delay_s:
        properties[_DELAY] = [delay_s, time.time()]


def note_arrival(message: Envelope, leased: LeasedMessage) -> None:
    """If a message was promoted, make its task due."""
    match message["properties"].get(_DELAY):
        case [float() as delay_s, float() as published] if leased.sent is not None:
            # Both ages must agree. The machines' clocks may differ, and the cluster's age of a
            # message can shrink when its queue moves to a younger shard.
            age_s = time.time() - min(published, leased.sent)
            if age_s < delay_s - _ROUNDING_S:
                # Without any ETA, the worker would not look for a stored revocation.
                message["headers"]["eta"] = datetime.now(UTC).isoformat()
