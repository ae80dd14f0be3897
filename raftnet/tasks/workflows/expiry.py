"""Finds out whether a running job has a ttl, which its lease does not say."""

from raftnet.tasks.workflows.checkpoints import Checkpoints


def can_expire(store: Checkpoints) -> bool:
    """Return whether the job's message could expire if it went back to its queue."""
    message = store.message
    with store.guarded():
        _, listing = message.client.queue(message.queue).inspect(1, id=message.id, preview=1)
    return any(listed.expires_ms for listed in listing)
