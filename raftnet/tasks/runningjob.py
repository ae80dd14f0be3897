"""RunningJob, which `current()` returns and hooks receive."""

from dataclasses import dataclass
from typing import Any, Self

from raftnet.client import LeasedMessage


class _Details:
    """The slots for a RunningJob's arguments, headers and message.

    They are not fields of the dataclass, so that a job can be hashed, pickled and passed to
    `asdict`. Only `_with_details` sets them, so the properties need defaults."""

    __slots__ = ("_args", "_headers", "_kwargs", "_message")


@dataclass(frozen=True, slots=True)
class RunningJob(_Details):
    """The result of `current()`. `attempt` starts at 1, and does not count waits. `tick` is the
    planned Unix time if a schedule has enqueued the job."""

    task: str
    id: int
    queue: str
    attempt: int
    tick: int | None = None

    def _with_details(self, message: LeasedMessage, args: Any, kwargs: Any, headers: Any) -> Self:
        """Set the slots of _Details, although the job is frozen, and return the job."""
        object.__setattr__(self, "_message", message)
        object.__setattr__(self, "_args", args)
        object.__setattr__(self, "_kwargs", kwargs)
        object.__setattr__(self, "_headers", headers)
        return self

    @property
    def args(self) -> tuple[Any, ...]:
        """The positional arguments; plain JSON if they do not fit the function."""
        return tuple(getattr(self, "_args", ()))

    @property
    def kwargs(self) -> dict[str, Any]:
        """The keyword arguments; plain JSON if they do not fit the function."""
        return dict(getattr(self, "_kwargs", ()))

    @property
    def headers(self) -> dict[str, str]:
        """The strings that were sent beside the arguments."""
        return dict(getattr(self, "_headers", ()))

    @property
    def cancelled(self) -> bool:
        """Whether the job should stop now: it is cancelled, past a limit, or has lost its lease."""
        message = getattr(self, "_message", None)
        return message is not None and message.cancelled
