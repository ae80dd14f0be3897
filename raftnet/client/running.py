"""Runs an operation of calls/ that is not part of the public library, for cli/, web/ and tasks/."""

from collections.abc import Callable
from typing import Any

from raftnet.client.calls.state import CallerState
from raftnet.client.calls.steps import Operation


def perform(client: Any, call: Callable[[CallerState], Operation[Any]]) -> Any:
    """Return the operation's result. With an AsyncClient, return an awaitable."""
    return client._perform(call(client._caller))
