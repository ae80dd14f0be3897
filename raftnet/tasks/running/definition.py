"""The parts of a task (Definition) and of its app (Owner) that a run uses."""

import inspect
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Protocol

from raftnet.tasks.connection import Connection
from raftnet.tasks.headers import Source
from raftnet.tasks.running.hooks import Hook
from raftnet.tasks.runningjob import RunningJob
from raftnet.tasks.serialization.signatures import Signature
from raftnet.workers.attempts import DEFAULT_POLICY, Policy


@dataclass(frozen=True)
class Definition:
    """A task's function and its options for workers."""

    function: Callable[..., Any]
    signature: Signature
    is_async: bool
    policy: Policy = DEFAULT_POLICY
    on_failure: Callable[[RunningJob, str], object] | None = None


class Owner(Protocol):
    """The attributes of an app's TaskSet that a run uses."""

    @property
    def around(self) -> list[Hook]: ...

    @property
    def headers(self) -> Source | None: ...

    @property
    def connection(self) -> Connection: ...


def is_async(function: Any) -> bool:
    """Return whether this is an async function, or an object with an async `__call__`."""
    if inspect.iscoroutinefunction(function):
        return True
    return inspect.iscoroutinefunction(type(function).__call__)
