"""Remembers revoked tasks in the cluster, for the tasks that wait there for their ETA.

Celery keeps revocations in its workers' memory, for a few hours. With other brokers that is enough,
because a worker gets a task long before its ETA. Here, the task may arrive after every worker has
forgotten it or been replaced.
"""

from typing import Any

from celery import signals
from kombu import serialization
from kombu.exceptions import DecodeError

from raftnet.celery import envelope, failures
from raftnet.celery.cluster import Cluster
from raftnet.celery.envelope import Envelope
from raftnet.celery.workerprocess import DRIVER_TYPE
from raftnet.client import RaftnetError
from raftnet.wire.reservedkeys import CELERY_REVOKED

_TTL_S = envelope.DELAY_S_MAX + 24 * 3600
_KEYS_PER_REQUEST = 500


def revoked_by(message: Envelope, exchange: str) -> list[str]:
    """Return the ids of the tasks that a message revokes on all workers. It is usually empty."""
    is_command = exchange.endswith(".pidbox") and not exchange.startswith("reply.")
    if not is_command:
        return []
    content_type = message["content-type"]
    try:
        command = serialization.loads(
            message["body"], content_type, message["content-encoding"], accept={content_type}
        )  # this process has just encoded it
    except DecodeError:  # a signed command, which only the workers can verify
        return []
    if command["method"] != "revoke" or command["destination"] or command["pattern"]:
        return []
    task_ids = command["arguments"].get("task_id") or []
    if isinstance(task_ids, list | tuple | set):
        return [str(task_id) for task_id in task_ids]
    return [str(task_ids)]


def remember(cluster: Cluster, task_ids: list[str]) -> None:
    """Store a key for each task, which lasts longer than any delay."""
    for start in range(0, len(task_ids), _KEYS_PER_REQUEST):
        cluster.client.execute(
            [
                {"put": _key(cluster, task_id), "value": "", "ttl": _TTL_S}
                for task_id in task_ids[start : start + _KEYS_PER_REQUEST]
            ]
        )


@signals.task_received.connect
def _recall(sender: Any, request: Any, **_arguments: Any) -> None:
    """Remind a worker of a revocation. `sender` is the worker's consumer."""
    transport = sender.connection.transport
    if request.eta is None or transport.driver_type != DRIVER_TYPE:
        return
    from celery.worker import state  # producers do not need the worker's modules

    try:
        if transport.cluster.client.kv_get(_key(transport.cluster, request.id)) is not None:
            state.revoked.add(request.id)
    except RaftnetError as error:
        failures.warn("check whether a task is revoked", error)


def _key(cluster: Cluster, task_id: str) -> str:
    return CELERY_REVOKED.key(cluster.key_owner, task_id)
