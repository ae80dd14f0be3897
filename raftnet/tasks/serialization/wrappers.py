"""Matches arguments with parameters, if a task's decorator may add or consume arguments.

`functools.wraps` gives a *wrapper* the signature of the *inner* function, although the wrapper may
take other arguments. A *matching* has an entry for each positional argument of a call: the name of
the inner parameter that gets the argument, or None if the wrapper consumes it. A matching only
chooses the annotations that convert the arguments. The task is always called as it was enqueued.
"""

import contextlib
import inspect
import traceback
from collections import abc
from inspect import Parameter
from typing import Any

from raftnet.annotations import signature_of

Matching = list[str | None]
_POSITIONAL = (Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)


def matchings(function: Any, arg_count: int, keywords: abc.Collection[str]) -> list[Matching]:
    """Return the possible matchings of a call with `arg_count` positional arguments.

    The list is empty if the function is not a wrapper. Raises TypeError if the wrapper's own
    parameters cannot take the call.
    """
    if not _is_wrapper(function):
        return []
    with contextlib.suppress(ValueError):  # a builtin without a signature
        wrapper_signature = signature_of(function, follow_wrapped=False)
        wrapper_signature.bind(*range(arg_count), **dict.fromkeys(keywords))
    inner_parameters = signature_of(function).parameters

    # An argument that the wrapper names goes to the inner parameter of that name, if there is one.
    named: Matching = []
    for name in _positional_names_of_wrapper(function)[:arg_count]:
        if name in inner_parameters:
            named.append(name)
        else:
            named.append(None)

    taken = (*named, *keywords)
    endings = _match_unnamed(arg_count - len(named), inner_parameters, taken)
    return [named + ending for ending in endings]


def _match_unnamed(
    arg_count: int, inner_parameters: abc.Mapping[str, Parameter], taken: abc.Collection[str | None]
) -> list[Matching]:
    """Return the matchings of the arguments that a wrapper takes as *args.

    `taken` names the inner parameters that already have an argument. The wrapper may put its own
    arguments first, so one argument for `inner(db, user)` has the matchings ["db"] and ["user"].
    """
    if arg_count == 0:
        return [[]]
    free_parameters = [
        parameter
        for name, parameter in inner_parameters.items()
        if parameter.kind in _POSITIONAL and name not in taken
    ]
    slots: Matching = [parameter.name for parameter in free_parameters]
    for name, parameter in inner_parameters.items():
        if parameter.kind is Parameter.VAR_POSITIONAL:
            slots += [name] * arg_count

    if arg_count > len(slots):
        # Assume that the wrapper consumes the first arguments.
        consumed: Matching = [None] * (arg_count - len(slots))
        return [consumed + slots]

    # Assume that the wrapper adds at most as many arguments as there are required parameters.
    required_count = sum(parameter.default is Parameter.empty for parameter in free_parameters)
    added_max = min(len(slots) - arg_count, required_count)
    return [slots[added : added + arg_count] for added in range(added_max + 1)]


def _positional_names_of_wrapper(function: Any) -> list[str]:
    """Return the names of the positional parameters of the outermost wrapper that has any."""
    while _is_wrapper(function):
        with contextlib.suppress(ValueError):  # a builtin without a signature
            parameters = signature_of(function, follow_wrapped=False).parameters
            names = [
                name for name, parameter in parameters.items() if parameter.kind in _POSITIONAL
            ]
            if names:
                return names
        function = function.__wrapped__
    return []


def is_refused_call(function: Any, error: BaseException) -> bool:
    """Return whether `error` is Python's error for arguments that do not fit the inner function."""
    if type(error) is not TypeError or not _is_wrapper(function):
        return False
    inner = inspect.unwrap(function)
    inner_code = getattr(inner, "__code__", None)
    for frame, _ in traceback.walk_tb(error.__traceback__):
        if frame.f_code is inner_code:
            # The inner function has started, so the error is about a call that it made.
            return False
    name = getattr(inner, "__qualname__", "")
    return str(error).startswith((f"{name}() got ", f"{name}() missing ", f"{name}() takes "))


def _is_wrapper(function: Any) -> bool:
    """Return whether the function wraps another, and declares no signature of its own."""
    return hasattr(function, "__wrapped__") and not hasattr(function, "__signature__")
