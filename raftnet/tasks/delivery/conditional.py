"""Helpers for the keys with which producers and workers coordinate."""

import base64
import hashlib
from typing import Any

from raftnet.client import Client, StateRefusedError, Status
from raftnet.tasks.calls import Operation
from raftnet.wire.reservedkeys import DIGEST_LENGTH


def digest(data: bytes) -> str:
    """Return a short hash of the data, for the name of a key."""
    return base64.urlsafe_b64encode(hashlib.sha256(data).digest())[:DIGEST_LENGTH].decode()


def execute_if(client: Client, condition: Operation,
               operations: list[Operation]) -> list[Any] | None:
    """Run a transaction. Returns None if the condition is false."""
    try:
        return client.execute(operations, when=[condition])
    except StateRefusedError as error:
        if error.status != Status.CONFLICT:
            raise
        return None
