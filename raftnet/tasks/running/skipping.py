"""Decides before a task is called whether its message must be skipped.

The message of a held call (delivery/oncommit.py) and that of a gather's child
(workflows/children.py) name a key in their field `parent`. This *marker* shows whether the call's
database transaction has committed, or whether the parent has really started the child.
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
    """Settle the message if it is a held call whose transaction has not committed, a child that its
    parent never started, or an outdated tick of a schedule. A unique call always runs, and only
    frees its key here."""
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
