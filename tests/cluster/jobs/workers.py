"""The workers of long_crash.py and long_load.py: functions for a pool, and a consumer of groups.

    python3 -m tests.cluster.jobs.workers SERVERS QUEUE

The workers of long_crash.py print their process id when they start on a message.
"""

import os
import sys
import time

from raftnet.client import Client, StateRefusedError

LEASE_S = 3
_BATCH = 20
_BATCH_S = 0.1  # the time that a batch or a job takes, so that most kills interrupt one
_JOB_S = 0.06


def square(message):
    """Return the square of the message's number."""
    return message.json() ** 2


def square_slowly(message):
    """Return the square and the number of this attempt, after a pause."""
    print(os.getpid(), flush=True)
    time.sleep(_JOB_S)
    return [square(message), message.deliveries]


def consume(client, name):
    """Store a result for each message, in the transaction that acknowledges it, until killed."""
    while True:
        messages = client.queue(name).lease(LEASE_S, _BATCH, wait_s=1)
        if not messages:
            continue
        print(os.getpid(), flush=True)
        time.sleep(_BATCH_S)
        # In reverse, so that two messages of one group in one lease show up as a reordering.
        results = [[each.group, each.json(), each.deliveries] for each in reversed(messages)]
        try:
            client.execute([{"ack": messages}, {"enqueue": f"{name}-results", "json": results}])
        except StateRefusedError:  # the lease has expired
            client.nack(messages, 0)


if __name__ == "__main__":
    consume(Client(sys.argv[1], timeout_s=240), sys.argv[2])
