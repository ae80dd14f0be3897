"""Converts the arguments and the result of a function by its annotations."""

import contextlib
import functools
import inspect
import operator
import sys
import typing
from collections import abc
from types import FunctionType, NoneType
from typing import Any

from raftnet.tasks.values import FORWARDREF, converter, resolve

_Convert = abc.Callable[[Any], Any]


class Signature:
    """Each annotation is resolved at its first use, when forward references have been defined."""

    def __init__(self, function: abc.Callable[..., Any], name: str):
        self._function, self.name = function, name
        self._plan = functools.lru_cache(256)(self._make_plan)
        self._result = functools.cache(lambda writing: converter(
            result_annotation(function), f"the result of {name}", writing))

    def encode_arguments(self, args: abc.Sequence[Any],
                         kwargs: abc.Mapping[str, Any]) -> tuple[list[Any], dict[str, Any]]:
        """Return the arguments as JSON; raise TypeError if they would not arrive as they are."""
        return self._convert(True, args, kwargs)

    def decode_arguments(self, args: list[Any],
                         kwargs: dict[str, Any]) -> tuple[list[Any], dict[str, Any]]:
        """Return the arguments that this JSON stands for; raise TypeError if they do not fit."""
        return self._convert(False, args, kwargs)

    def encode_result(self, value: Any) -> Any:
        return self._result(True)(value)

    def decode_result(self, data: Any) -> Any:
        return self._result(False)(data)

    def _convert(self, writing: bool, args: Any, kwargs: Any) -> tuple[list[Any], dict[str, Any]]:
        by_position, by_name = self._plan(writing, len(args), *kwargs)
        return (list(map(operator.call, by_position, args)),
                {name: convert(kwargs[name]) for name, convert in by_name} if by_name else {})

    def _make_plan(self, writing: bool, count: int,
                   *names: str) -> tuple[list[_Convert], list[tuple[str, _Convert]]]:
        """Return the converters for calls with `count` positional arguments and these keywords."""
        signature = _signature(self._function)
        try:
            bound = signature.bind(*range(count), **{name: name for name in names})
        except TypeError as error:
            head = f"{self.name}({', '.join(signature.parameters)})"
            raise TypeError(f"the arguments do not fit {head}: {error!s:.200}; correct the call"
                            ) from None
        found: dict[Any, _Convert] = {}
        for name, keys in bound.arguments.items():
            parameter = signature.parameters[name]
            hint = _resolved(self._function, parameter.annotation)
            convert = converter(hint, f"the argument {name!r} of {self.name}", writing)
            found |= dict.fromkeys(keys if isinstance(keys, tuple | dict) else [keys], convert)
        return [found[index] for index in range(count)], [(name, found[name]) for name in names]


def result_annotation(function: Any) -> Any:
    """Return the type of what any callable returns, after awaiting it; Any if it is unknown."""
    if type(function) is FunctionType and not vars(function):       # the usual step, for speed
        with contextlib.suppress(Exception):    # since Python 3.14, this evaluates annotations
            hint = function.__annotations__.get("return", Any)
            if hint is None or isinstance(hint, type):
                return NoneType if hint is None else hint
    inner = _innermost(function)
    if isinstance(typing.get_origin(inner) or inner, type):
        return inner
    try:
        hint = _resolved(inner, _signature(inner).return_annotation)
    except (TypeError, ValueError):     # a builtin without a signature
        return Any
    if hint is typing.Self and inspect.ismethod(inner):
        return inner.__self__ if isinstance(inner.__self__, type) else type(inner.__self__)
    is_awaitable = typing.get_origin(hint) in (abc.Awaitable, abc.Coroutine)
    return (Any, *typing.get_args(hint))[-1] if is_awaitable else hint


def _signature(function: Any) -> inspect.Signature:
    options: Any = {"annotation_format": FORWARDREF} if FORWARDREF else {}
    return inspect.signature(function, **options)


def _innermost(function: Any) -> Any:
    inner = inspect.unwrap(function, stop=inspect.ismethod)
    return _innermost(inner.func) if isinstance(inner, functools.partial) else inner


def _resolved(function: Any, annotation: Any) -> Any:
    inner = inspect.unwrap(_innermost(function))
    module = sys.modules.get(getattr(inner, "__module__", ""))
    names = getattr(inner, "__globals__", getattr(module, "__dict__", {}))
    return Any if annotation is inspect.Parameter.empty else resolve(annotation, names, inner)
