"""Converts the arguments and the result of a function by its annotations."""

import contextlib
import functools
import inspect
import sys
import typing
from collections import abc
from types import FunctionType, NoneType
from typing import Any, NamedTuple

from raftnet.tasks.serialization import converters, hints, wrappers
from raftnet.tasks.serialization.converters import Mode
from raftnet.tasks.serialization.notes import Note
from raftnet.tasks.serialization.roundtrip import HANDLES, untyped
from raftnet.tasks.serialization.values import (
    READING,
    READING_STORED,
    WRITING,
    Converter,
    converter,
)

Arguments = tuple[list[Any], dict[str, Any]]
# The option of `using` that a caller probably means by an unknown keyword.
_OPTIONS = {"countdown": "delay", "eta": "at", "expires": "ttl"} | {
    name: name for name in ("queue", "priority", "ttl", "keep", "delay", "at", "group", "dedup")}


class _Plan(NamedTuple):
    """The converters of a call, by position or keyword. `matching` is None unless a wrapper has to
    change the call. The plan with the least `doubt` is the likeliest."""

    converters: list[tuple[Any, Converter]]
    matching: wrappers.Matching | None = None
    doubt: int = 0

    def apply(self, args: Any, kwargs: Any, notes: Note) -> Arguments:
        """Convert the arguments. A writer adds to the notes, and a reader uses them."""
        by_position, by_name = [], {}
        for key, convert in self.converters:
            note = notes.get(_note_name(key), {}) if notes else {}
            if type(key) is int:
                by_position.append(convert(args[key], note))
            else:
                by_name[key] = convert(kwargs[key], note)
            if note:
                notes[_note_name(key)] = note
        return by_position, by_name


def _note_name(key: int | str) -> str:
    return f"{'args' if type(key) is int else 'kwargs'}.{key}"


class Signature:
    """Each annotation is resolved at its first use, when forward references have been defined."""

    def __init__(self, function: abc.Callable[..., Any], name: str):
        self._function, self.name = function, name
        self._plans = functools.lru_cache(256)(self._make_plans)
        self._result = functools.cache(lambda writing: converter(
            result_annotation(function), f"the result of {name}",
            WRITING if writing else READING_STORED))

    def encode_arguments(self, args: abc.Sequence[Any], kwargs: abc.Mapping[str, Any],
                         notes: Note | None = None) -> Arguments:
        """Return the arguments as JSON, and add to `notes` what it omits. Raises TypeError if they
        would not arrive as they are."""
        notes, errors = {} if notes is None else notes, []
        for plan in self._plans(True, len(args), *kwargs):
            try:
                if plan.matching:
                    notes["parameters"] = plan.matching
                return plan.apply(args, kwargs, notes)
            except TypeError as error:
                errors.append(error)
                notes.clear()
        raise errors[0]

    def decode_arguments(self, args: list[Any], kwargs: dict[str, Any],
                         notes: Note | None = None) -> Arguments:
        """Return the arguments that this JSON stands for; raise TypeError if they do not fit."""
        plans, notes = self._plans(False, len(args), *kwargs), notes or {}
        if len(plans) == 1:
            return plans[0].apply(args, kwargs, notes)
        named = [plan for plan in plans if plan.matching == notes.get("parameters", ...)]
        fits, errors = [], []
        for plan in named or [plan for plan in plans if plan.doubt == plans[0].doubt]:
            try:
                fits.append(plan.apply(args, kwargs, notes))
                if plan.matching is None:
                    break
            except TypeError as error:
                errors.append(error)
        if not fits:
            raise errors[0]
        if any(fit != fits[0] for fit in fits[1:]):
            raise TypeError(f"the args of {self.name} fit several parameters, because its "
                            "decorator supplies one of them; send them by name, in kwargs")
        return fits[0]

    def encode_result(self, value: Any, note: Note | None = None) -> Any:
        return self._result(True)(value, note)

    def decode_result(self, data: Any) -> Any:
        return self._result(False)(data, None)

    def unresolved(self) -> list[str]:
        """Return the reasons why annotations cannot be evaluated, also in the fields of records."""
        problems: list[str] = []
        with contextlib.suppress(TypeError, ValueError):    # a builtin without a signature
            signature = hints.signature_of(self._function)
            for hint in (*(each.annotation for each in signature.parameters.values()),
                         signature.return_annotation):
                hints.check_fields(_resolved(self._function, hint, problems), problems,
                                   HANDLES.values())
        return list(dict.fromkeys(problems))

    def _make_plans(self, writing: bool, count: int, *keywords: str) -> list[_Plan]:
        """Return the plans for `count` positional arguments and these keywords, likeliest first."""
        signature, mode = hints.signature_of(self._function), WRITING if writing else READING
        found, errors, direct = list[Any](), [], None
        try:
            bound = signature.bind(*range(count), **dict.fromkeys(keywords)).arguments
            direct = [name for name, keys in bound.items()
                      for key in (keys if type(keys) is tuple else [keys]) if type(key) is int]
            found.append(direct)
        except TypeError as error:
            errors.append(error)
        try:
            found += [names for names in wrappers.matchings(self._function, count, keywords)
                      if names != direct]
        except TypeError as error:
            errors.append(error)
        if plans := [_Plan(self._converters(signature, mode, names, keywords),
                           None if names is direct else names,
                           self._doubt(signature, {*names, *keywords}) if found[1:] else 0)
                     for names in found]:
            return sorted(plans, key=lambda plan: plan.doubt)
        option = next((_OPTIONS[name] for name in keywords
                       if writing and name in _OPTIONS and name not in signature.parameters), None)
        advice = (f"write {self.name}.using({option}=...).enqueue(...)" if option
                  else "correct the call")
        raise TypeError(f"the arguments do not fit {self.name}({', '.join(signature.parameters)}): "
                        f"{errors[-1]!s:.200}; {advice}")

    def _converters(self, signature: inspect.Signature, mode: Mode, names: abc.Sequence[Any],
                    keywords: abc.Sequence[str]) -> list[tuple[Any, Converter]]:
        parameters = signature.parameters
        rest = next((each.name for each in parameters.values() if each.kind is each.VAR_KEYWORD),
                    "")
        own = {name for name, each in parameters.items()
               if each.kind in (each.POSITIONAL_OR_KEYWORD, each.KEYWORD_ONLY)}

        @functools.cache
        def of(name: str) -> Converter:
            if (each := parameters.get(name)) is None:
                return converter(Any, f"an argument of the decorator of {self.name}", mode)
            return converter(_resolved(self._function, each.annotation),
                             f"the argument {name!r} of {self.name}", mode, each.default)
        return [*enumerate(map(of, names)),
                *((name, of(name if name in own else rest)) for name in keywords)]

    def _doubt(self, signature: inspect.Signature, given: set[str | None]) -> int:
        """Count the given parameters that have no JSON form, and the missing ones that have one."""
        count = 0
        for name, each in signature.parameters.items():
            read = converters.of(_resolved(self._function, each.annotation), READING)
            if isinstance(read, converters.Unsupported):
                count += name in given
            elif each.kind not in (each.VAR_POSITIONAL, each.VAR_KEYWORD):
                count += name not in given and each.default is each.empty and read is not untyped
        return count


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
        hint = _resolved(inner, hints.signature_of(inner).return_annotation)
    except (TypeError, ValueError):     # a builtin without a signature
        return Any
    if hint is typing.Self and inspect.ismethod(inner):
        return inner.__self__ if isinstance(inner.__self__, type) else type(inner.__self__)
    is_awaitable = typing.get_origin(hint) in (abc.Awaitable, abc.Coroutine)
    return (Any, *typing.get_args(hint))[-1] if is_awaitable else hint


def _innermost(function: Any) -> Any:
    inner = inspect.unwrap(function, stop=inspect.ismethod)
    return _innermost(inner.func) if isinstance(inner, functools.partial) else inner


def _resolved(function: Any, annotation: Any, problems: list[str] | None = None) -> Any:
    if annotation is inspect.Parameter.empty:
        return Any
    inner = inspect.unwrap(_innermost(function))
    module = sys.modules.get(getattr(inner, "__module__", ""))
    names = getattr(inner, "__globals__", getattr(module, "__dict__", {}))
    return hints.resolve(annotation, names, inner, problems)


UNTYPED = Signature(lambda *args, **kwargs: None, "the task")
