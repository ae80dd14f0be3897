"""Past: a value of a moment ago, to tell work in progress from work that is stuck."""

from typing import Generic, TypeVar

APART_S = 1.0  # what moves within it does not stand still
_Value = TypeVar("_Value")


class Past(Generic[_Value]):
    """Remembers two moments, so that one is old enough however often somebody looks. What is older
    than `far_s` tells nothing of now."""

    def __init__(self, far_s: float) -> None:
        self._far_s = far_s
        self._kept: list[tuple[float, _Value]] = []

    def before(self, at: float) -> tuple[float, _Value] | None:
        """The newest that is `APART_S` older or more, with its time."""
        return next(
            (kept for kept in reversed(self._kept) if APART_S <= at - kept[0] <= self._far_s), None
        )

    def note(self, at: float, value: _Value) -> None:
        """So it is now."""
        if not self._kept or at - self._kept[-1][0] >= APART_S:
            self._kept = [*self._kept[-1:], (at, value)]
