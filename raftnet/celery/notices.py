"""A *notice* is an event, command or reply that a worker's event loop publishes.

That loop also enforces time limits and handles signals. So a notice is dropped if the cluster is
full or unavailable, and only the first notice in an outage waits for a timeout.
"""

import threading
from collections.abc import Callable

from raftnet.celery import failures, workerprocess
from raftnet.celery.cluster import Cluster
from raftnet.celery.envelope import Envelope
from raftnet.client import Client, NoAnswerError, RaftnetError
from raftnet.client.calls.retrying import may_heal

_TRANSIENT = 1  # the delivery mode of notices
_ACTIVITY = "send this worker's events and replies"

_unavailable: set[Client] = set()


def is_notice(message: Envelope) -> bool:
    is_transient = message["properties"].get("delivery_mode") == _TRANSIENT
    return is_transient and "task" not in message["headers"] and workerprocess.is_main_process()


def is_workers_own(message: Envelope, exchange: str) -> bool:
    """Return whether a worker publishes this message by itself, and would stop at an error.

    Besides notices, that is the command with which a new worker asks for revoked tasks."""
    return is_notice(message) or (exchange.endswith(".pidbox") and workerprocess.is_main_process())


def is_unavailable(cluster: Cluster) -> bool:
    """Return whether a notice has timed out, and the cluster has not answered since."""
    return cluster.client in _unavailable


def send_or_drop(cluster: Cluster, publish: Callable[[], None]) -> None:
    if is_unavailable(cluster):
        return
    with failures.explained(_ACTIVITY):
        try:
            publish()
        except RaftnetError as error:
            if not may_heal(error):
                raise
            failures.warn(_ACTIVITY, f"{error}; dropping them")
            if isinstance(error, NoAnswerError):
                _unavailable.add(cluster.client)
                threading.Thread(
                    target=_wait_for_answer, args=(cluster,), daemon=True, name="raftnet outage"
                ).start()


def _wait_for_answer(cluster: Cluster) -> None:
    while is_unavailable(cluster):
        try:
            cluster.client.kv_get(cluster.key_owner)
        except NoAnswerError:
            continue
        except RaftnetError:
            pass  # a refusal is an answer, and the next notice reports it
        _unavailable.discard(cluster.client)
