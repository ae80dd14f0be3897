"""Decides before a task is called whether its message must be skipped.

Two kinds of message are enqueued before it is certain that they should run. A *held call* waits for
the commit of a database transaction (delivery/oncommit.py). The *child* of a `gather` waits until
its parent task has stored the child's id (workflows/children.py). Both name a key in their field
`parent`. This *marker* is deleted once they may run.
"""

from typing import Any

from raftnet.tasks.delivery import oncommit, skipmissed, uncommitted, unique
from raftnet.tasks.workflows import children
from raftnet.tasks.workflows.checkpoints import Checkpoints


def gather_marker(body: dict[str, Any]) -> str | None:
    """Return the marker if the message is the child of a gather, and otherwise None."""
    marker = body.get("parent")
    if isinstance(marker, str) and not oncommit.marker_of(body):
        return marker
    return None


def needs_check(body: dict[str, Any]) -> bool:
    """Return whether `settle_if_skipped` must be called for this message. Unlike that function,
    this one sends no request."""
    marker = body.get("parent")
    if isinstance(marker, str) and marker:
        return True
    return unique.FIELD in body or skipmissed.FIELD in body


def settle_if_skipped(store: Checkpoints, body: dict[str, Any]) -> None:
    """Settle the message if its task must not run now:

    - A held call whose transaction has not committed is delayed again, rejected or dropped.
    - A child that its parent never started is dropped.
    - An outdated tick of a schedule is dropped.

    A unique call always runs. It only frees its key here, so that the same call can be enqueued
    again. It is never held or a child.
    """
    held_marker = oncommit.marker_of(body)
    child_marker = gather_marker(body)
    if held_marker:
        uncommitted.settle_if_held(store, held_marker)
    elif child_marker and children.is_orphan(store, child_marker):
        children.drop(store)
    elif unique.FIELD in body:
        unique.forget(store.message, body[unique.FIELD])
    elif skipmissed.FIELD in body:
        tick = skipmissed.tick_of(body)
        if tick:
            skipmissed.skip_if_outdated(store, str(body[skipmissed.FIELD]), tick)
