"""Reads a workflow's stored steps from the cluster. values/storedsteps.py has their format.

The steps are a dict of *entries*, stored in the key `job.steps`, the *head*. If they are large,
most of them are in further keys, the *parts*, and the head has the number of parts.

Reading the parts takes further requests. Meanwhile, the running job may append parts, or delete
them and write other ones. The result is always the steps of one moment.

The type `Steps[T]` is unrelated: it is a generator that yields requests and returns a T.
"""

from typing import NamedTuple

from raftnet.client.calls import keys
from raftnet.client.calls.keylisting import list_keys
from raftnet.client.calls.keys import KeyRow
from raftnet.client.calls.operation import Steps
from raftnet.client.values.checks import to_bytes
from raftnet.client.values.messages import KeyItem
from raftnet.client.values.storedsteps import Entries, Head, unread_children
from raftnet.wire.reservedkeys import JobKeys


class StoredSteps(NamedTuple):
    """A head and its parts."""

    head: Head
    parts: list[KeyRow]

    def entries(self) -> Entries:
        """Return the entries by name. Raises ValueError if the steps are damaged."""
        return self.head.entries(self.parts)


def read_steps(
    job: JobKeys, head_item: KeyItem | None, local: str | None = None
) -> Steps[StoredSteps]:
    """Return a job's stored steps. Raises ValueError if the head is damaged.

    `head_item` is the key `job.steps` as the caller has read it, or None if that is absent. A head
    without parts needs no further request. `local` is the address of the node to read from, or None
    for the leader.
    """
    while head_item is not None:
        head = Head.decode(head_item.value)
        if not head.parts:
            return StoredSteps(head, [])
        parts = yield from list_keys(job.parts_prefix, local)
        stored = StoredSteps(head, parts)
        if _do_parts_match_head(job, stored, head_item.version):
            return stored
        # The job may have written meanwhile. If its head has changed, start again with the new one.
        newest_item = yield keys.get(job.steps, local)
        if newest_item is not None and newest_item.version == head_item.version:
            # The head is unchanged. So a part was only rewritten to renew its time to live, or it
            # is missing, which reading again would not fix.
            return stored
        head_item = newest_item
    return StoredSteps(Head(), [])


def _do_parts_match_head(job: JobKeys, stored: StoredSteps, head_version: int) -> bool:
    """Return whether each part that the head counts was written before the head. That proves that
    they belong together, because a job writes its parts first and versions only rise."""
    older_keys = {key for key, version, _ in stored.parts if version < head_version}
    return all(to_bytes(job.part(number)) in older_keys for number in range(stored.head.parts))


def read_small_steps(job: JobKeys) -> Steps[Entries | None]:
    """Return a job's entries, if one request is enough to read them.

    Returns {} if they are so large that they have parts, and None if the job has no steps. Raises
    ValueError if the steps are damaged.
    """
    head_item = yield keys.get(job.steps, local=None)
    if head_item is None:
        return None
    head = Head.decode(head_item.value)
    if head.parts:
        return {}
    return head.entries([])


def read_unread_children(job: JobKeys, head_item: KeyItem | None) -> Steps[list[JobKeys]]:
    """Return the child jobs that a workflow has started, and whose results it has not read yet.

    If its steps are damaged, return none, because the job cannot read any result then.
    """
    try:
        stored = yield from read_steps(job, head_item)
        return unread_children(stored.entries())
    except ValueError, LookupError, TypeError, RecursionError:
        return []
