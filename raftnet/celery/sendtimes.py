"""Records when a task was sent, so that revocations.py can tell whether a revocation came later.

A retry counts as sent with its first attempt. The rest of a chain, a chord's body, a callback and a
replacement count as sent with the task that publishes them, because an application can revoke
their ids long before. Any other task that a task sends has its own time.

The time travels in a property of the message, which costs no request.
"""

import time
from collections.abc import Iterator
from typing import Any, NamedTuple

from celery import current_app

from raftnet.celery.envelope import Envelope
from raftnet.client import LeasedMessage
from raftnet.client.values.receipts import sent_in_cluster_ms
from raftnet.wire.celeryqueues import SENT_PROPERTY

_SENT = SENT_PROPERTY  # a property with the fields of a SendTime
_SUCCESSORS = "raftnet_successors"  # a property that is never stored; see `note_successors`
_CHORD_UNLOCK = "celery.chord_unlock"  # its arguments hold a chord's body
_NESTING = "replaced_task_nesting"  # how often `replace()` has led to a task


class SendTime(NamedTuple):
    """One moment on two clocks. 0 means unknown."""

    wall_s: float  # the producer's time.time()
    cluster_ms: int


def note_publish(message: Envelope) -> None:
    """Add the send time to a task that is about to be published."""
    headers = message["headers"]
    if "task" not in headers:
        return
    parent = current_app.current_worker_task
    if parent and _continues(parent.request, headers):
        message["properties"][_SENT] = (parent.request.properties or {}).get(_SENT)
    elif not headers.get("retries") and (parent or not headers.get("parent_id")):
        message["properties"][_SENT] = [time.time()]  # the cluster's time is not known yet


def note_arrival(message: Envelope, leased: LeasedMessage) -> None:
    """Complete the send time of a task that has its own, with the cluster's time of its enqueue."""
    headers = message["headers"]
    properties = message["properties"]
    if "task" not in headers:
        return
    if _SENT not in properties and not headers.get("retries") and not headers.get("parent_id"):
        properties[_SENT] = [0.0]  # from 0.4.0, or from a client in another language
    match properties.get(_SENT):
        case [wall_s]:
            properties[_SENT] = [wall_s, sent_in_cluster_ms(leased)]


def of(message: Any) -> SendTime:
    """Return the send time of a message that kombu has delivered."""
    match message.properties.get(_SENT):
        case [float() | int() as wall_s, int() as cluster_ms]:
            return SendTime(wall_s, cluster_ms)
    return SendTime(0.0, 0)


def note_successors(request: Any) -> None:
    """Tell a task which tasks follow it in its canvas. `request` is the worker's Request.

    The task cannot look them up, because Celery removes a chain's next task before it publishes."""
    arguments, _keywords, canvas = request._payload
    signatures = list((canvas or {}).values())
    if request.type == _CHORD_UNLOCK:
        signatures.append(arguments)
    if any(signatures):
        request.message.properties[_SUCCESSORS] = list(_ids_or_names(signatures))


def _ids_or_names(signatures: object) -> Iterator[str]:
    """Yield the id of each task in nested signatures, or its name if it has no id yet."""
    if isinstance(signatures, list | tuple):
        for signature in signatures:
            yield from _ids_or_names(signature)
    elif isinstance(signatures, dict):
        options = signatures.get("options") or {}
        yield options.get("task_id") or signatures.get("task", "")
        if signatures.get("subtask_type"):  # a chain, group or chord
            members = signatures.get("kwargs") or {}
            yield from _ids_or_names([members.get(name) for name in ("tasks", "header", "body")])


def _continues(parent: Any, headers: dict[str, Any]) -> bool:
    """Return whether a task continues the work of `parent`, which is a running task's Context."""
    if headers.get("id") == parent.id:
        return True
    successors = (parent.properties or {}).get(_SUCCESSORS, ())
    if headers.get("id") in successors or headers["task"] in successors:
        return True
    return (headers.get(_NESTING) or 0) > (parent.get(_NESTING) or 0)
