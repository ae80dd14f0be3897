"""Messages that have failed, for the tests of a queue's tabs."""

from collections import defaultdict


def bury(client, name, reasons):
    """Make one dead letter for each reason, in this order of ids, and return the ids."""
    queue = client.queue(name)
    ids = list(queue.enqueue_batch([f'{{"order": {number}}}' for number in range(len(reasons))]))
    receipts = defaultdict(list)
    for message, reason in zip(
        queue.lease(3_600, len(ids), consumer="worker-1"), reasons, strict=True
    ):
        receipts[reason].append(message.receipt)
    for reason, some in receipts.items():
        client.reject(some, reason)
    return ids


def ids_in(client, name, state="ready"):
    """Return the ids of all messages of a queue that are in this state."""
    return [each.id for each in client.queue(name).inspect(1_000_000, state=state, preview=1)[1]]
