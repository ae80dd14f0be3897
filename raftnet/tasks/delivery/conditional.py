"""Helpers for the keys through which producers and workers coordinate without a lock."""

import base64
import hashlib
from typing import Any

from raftnet.client import Client, StateRefusedError, Status
from raftnet.tasks.calls import Operation, dumps
from raftnet.wire.reservedkeys import DIGEST_LENGTH


def digest(value: object) -> str:
    """Return a short hash of a JSON value, for the name of a key."""
    sha256 = hashlib.sha256(dumps(value)).digest()
    return base64.urlsafe_b64encode(sha256)[:DIGEST_LENGTH].decode()


def execute_if(
    client: Client, condition: Operation, operations: list[Operation]
) -> list[Any] | None:
    """Run a transaction, and return its results. Returns None if the condition is false."""
    try:
        return client.execute(operations, when=[condition])
    except StateRefusedError as error:
        if error.status != Status.CONFLICT:
            raise
        return None
