"""Matches arguments with parameters, if a task's decorator may add or consume arguments.

`functools.wraps` gives a wrapper the signature of the function inside, which then need not describe
its calls. A matching names the inner parameter of each positional argument, or None. It only
chooses the annotations that convert the arguments: the task is always called as it was enqueued.
"""

import contextlib
import inspect
import traceback
from collections import abc
from inspect import Parameter
from typing import Any

from raftnet.tasks.serialization.hints import signature_of

Matching = list[str | None]
_POSITIONAL = (Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)


def _is_wrapper(function: Any) -> bool:
    """Return whether the function wraps another, and declares no signature of its own."""
    return hasattr(function, "__wrapped__") and not hasattr(function, "__signature__")


def matchings(function: Any, count: int, keywords: abc.Collection[str]) -> list[Matching]:
    """Return the possible matchings of a call. Raises TypeError if the wrapper cannot take it."""
    if not _is_wrapper(function):
        return []
    with contextlib.suppress(ValueError):       # a builtin without a signature
        signature_of(function, follow_wrapped=False).bind(*range(count), **dict.fromkeys(keywords))
    inner = signature_of(function).parameters
    named = [name if name in inner else None for name in _named_by_wrapper(function)[:count]]
    free = [each for name, each in inner.items()
            if each.kind in _POSITIONAL and name not in (*named, *keywords)]
    count -= len(named)
    names: Matching = [each.name for each in free]
    names += [name for name, each in inner.items() if each.kind is each.VAR_POSITIONAL] * count
    if count > len(names):
        return [named + [None] * (count - len(names)) + names]
    most_added = min(len(names) - count, sum(each.default is each.empty for each in free))
    return [named + names[added:added + count] for added in range(most_added + 1 if count else 1)]


def _named_by_wrapper(function: Any) -> list[str]:
    """Return the positional parameters of the outermost wrapper that has any."""
    while _is_wrapper(function):
        with contextlib.suppress(ValueError):
            own = signature_of(function, follow_wrapped=False).parameters
            if names := [name for name, each in own.items() if each.kind in _POSITIONAL]:
                return names
        function = function.__wrapped__
    return []


def is_refused_call(function: Any, error: BaseException) -> bool:
    """Return whether this is Python's error for arguments that do not fit the wrapped function."""
    if type(error) is not TypeError or not _is_wrapper(function):
        return False
    inner = inspect.unwrap(function)
    code = getattr(inner, "__code__", None)
    if any(frame.f_code is code for frame, _ in traceback.walk_tb(error.__traceback__)):
        return False        # it has started, and has called a function of the same name
    return str(error).startswith(tuple(f"{getattr(inner, '__qualname__', '')}() {verb} "
                                       for verb in ("got", "missing", "takes")))
