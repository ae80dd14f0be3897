"""Converts the arguments and the result of a function by its annotations.

A *matching* names the parameter of each positional argument of a call. The *direct* matching is the
one by Python's own rules. A function with a decorator may have others (`wrappers.py`). A *plan* has
the converters of a call's arguments for one matching.
"""

import contextlib
import functools
import inspect
import typing
import weakref
from collections import abc
from inspect import Parameter
from types import FunctionType, NoneType
from typing import Any, NamedTuple

from raftnet.annotations import Findings, Scope, annotations_of, signature_of
from raftnet.tasks.serialization import converters, hints, tagged, typingonly, wrappers
from raftnet.tasks.serialization.conversion import Mode
from raftnet.tasks.serialization.notes import TAGGED, Note
from raftnet.tasks.serialization.plainjson import convert_untyped
from raftnet.tasks.serialization.roundtrip import HANDLES
from raftnet.tasks.serialization.values import (
    READING,
    READING_STORED,
    WRITING,
    ValueConverter,
    value_converter,
)
from raftnet.tasks.serialization.wrappers import Matching

Arguments = tuple[list[Any], dict[str, Any]]
# The option of `using` that a caller probably means by an unknown keyword.
_INTENDED_OPTIONS = {
    "countdown": "delay",
    "eta": "at",
    "expires": "ttl",
    "queue": "queue",
    "priority": "priority",
    "ttl": "ttl",
    "keep": "keep",
    "delay": "delay",
    "at": "at",
    "group": "group",
    "dedup": "dedup",
}
# The result types of the functions that `result_annotation` has seen.
_result_types: weakref.WeakKeyDictionary[Any, Any] = weakref.WeakKeyDictionary()


class _Plan(NamedTuple):
    """How to convert the arguments of a call."""

    # The position or keyword of each argument, with its converter.
    converters: list[tuple[Any, ValueConverter]]
    matching: Matching | None  # None for the direct matching
    doubt: int  # the plan with the least doubt is the likeliest

    def apply(self, args: Any, kwargs: Any, notes: Note) -> Arguments:
        """Return the converted arguments.

        A converter that writes fills its argument's empty note, which is then added to `notes`. A
        converter that reads gets its note from `notes`.
        """
        new_args = []
        new_kwargs = {}
        for key, convert in self.converters:
            if notes:
                note = notes.get(_note_name(key), {})
            else:
                note = {}
            if type(key) is int:
                new_args.append(convert(args[key], note))
            else:
                new_kwargs[key] = convert(kwargs[key], note)
            if note:
                notes[_note_name(key)] = note
        return new_args, new_kwargs


def _note_name(key: int | str) -> str:
    """Return the name of an argument's note, given the argument's position or keyword."""
    if type(key) is int:
        return f"args.{key}"
    return f"kwargs.{key}"


class Signature:
    """Converts the arguments and the result of one function. `name` names it in errors.

    Each annotation is resolved at its first use, when forward references have been defined.
    """

    is_typed = True  # false in the subclass for `App(typed=False)`

    def __init__(self, function: abc.Callable[..., Any], name: str):
        self._function = function
        self.name = name
        self._scope = _scope_of(function)  # now, before later definitions can take its names
        self._plans = functools.lru_cache(maxsize=256)(self._make_plans)
        self._result_converter = functools.cache(self._make_result_converter)

    def encode_arguments(
        self, args: abc.Sequence[Any], kwargs: abc.Mapping[str, Any], notes: Note | None = None
    ) -> Arguments:
        """Return the arguments as JSON, and add the facts that the JSON omits to `notes`.

        The likeliest plan that fits is used. Raises TypeError if the arguments would not arrive
        as they are.
        """
        if notes is None:
            notes = {}
        errors = []
        for plan in self._plans(WRITING, len(args), *kwargs):
            try:
                if plan.matching:
                    notes["parameters"] = plan.matching
                return plan.apply(args, kwargs, notes)
            except TypeError as error:
                errors.append(error)
                notes.clear()  # the next plan must not inherit this plan's notes
        raise errors[0]

    def decode_arguments(
        self, args: list[Any], kwargs: dict[str, Any], notes: Note | None = None
    ) -> Arguments:
        """Return the arguments that the JSON stands for.

        Raises TypeError if they do not fit, or if equally likely plans read them differently.
        """
        if notes == TAGGED:
            # The sender has typed=False. Accept the call if this app could have enqueued it too.
            sent_args, sent_kwargs = self._convert_each(tagged.decode, args, kwargs)
            notes = {}
            args, kwargs = self.encode_arguments(sent_args, sent_kwargs, notes)

        plans = self._plans(READING, len(args), *kwargs)
        notes = notes or {}
        if len(plans) == 1:
            return plans[0].apply(args, kwargs, notes)

        results = []
        errors = []
        for plan in _plans_to_try(plans, notes):
            try:
                results.append(plan.apply(args, kwargs, notes))
                if plan.matching is None:  # the direct matching wins over the later plans
                    break
            except TypeError as error:
                errors.append(error)
        if not results:
            raise errors[0]
        if any(result != results[0] for result in results[1:]):
            raise TypeError(
                f"the args of {self.name} fit several parameters, because its "
                "decorator supplies one of them; send them by name, in kwargs"
            )
        return results[0]

    def encode_result(self, value: Any, note: Note | None = None) -> Any:
        return self._result_converter(WRITING)(value, note)

    def decode_result(self, data: Any) -> Any:
        return self._result_converter(READING_STORED)(data, None)  # a result has no note

    def unresolved(self) -> list[str]:
        """Return a warning about each type that cannot be known, also in the fields of records."""
        findings = Findings()
        with contextlib.suppress(TypeError, ValueError):  # a builtin without a signature
            signature = signature_of(self._function)
            for parameter in signature.parameters.values():
                self._survey(parameter.annotation, parameter.name, findings)
            self._survey(signature.return_annotation, "return", findings)
        warnings = [
            f"an annotation cannot be resolved ({reason}), so its value must be plain JSON: "
            "import or install its type"
            for reason in findings.unknown.values()
        ]
        for error in dict.fromkeys(findings.errors):
            warnings.append(f"an annotation cannot be evaluated ({error}): correct it")
        return warnings

    def forget_types(self) -> None:
        """Evaluate the annotations again at their next use."""
        self._plans.cache_clear()
        self._result_converter.cache_clear()

    def _survey(self, annotation: Any, key: str, findings: Findings) -> Any:
        """Return the type of a parameter or of "return", and add all `findings` about it."""
        if annotation is Parameter.empty:
            return Any
        evaluated = self._scope.evaluate(annotation, key, findings)
        hints.survey(evaluated, findings, skipped=HANDLES.values())
        return evaluated

    def _convert_each(
        self,
        convert: abc.Callable[[Any, str], Any],
        args: abc.Sequence[Any],
        kwargs: abc.Mapping[str, Any],
    ) -> Arguments:
        """Return `convert(argument, subject)` for each argument. The subject names it in errors."""
        new_args = [
            convert(value, f"argument {number} of {self.name}")
            for number, value in enumerate(args, start=1)
        ]
        new_kwargs = {
            keyword: convert(value, f"the argument {keyword!r} of {self.name}")
            for keyword, value in kwargs.items()
        }
        return new_args, new_kwargs

    def _make_result_converter(self, mode: Mode) -> ValueConverter:
        annotation = _evaluate_result(self._function, self._scope)
        return value_converter(annotation, f"the result of {self.name}", mode)

    def _make_plans(self, mode: Mode, arg_count: int, *keywords: str) -> list[_Plan]:
        """Return the plans for a call with these arguments, the likeliest first.

        Raises TypeError if the function cannot take the call.
        """
        signature = self._python_signature()
        matchings, direct = self._matchings(signature, mode, arg_count, keywords)
        plans = []
        for matching in matchings:
            argument_converters = self._argument_converters(signature, mode, matching, keywords)
            doubt = 0
            if len(matchings) > 1:
                doubt = self._doubt(signature, given={*matching, *keywords})
            if matching is direct:
                plans.append(_Plan(argument_converters, matching=None, doubt=doubt))
            else:
                plans.append(_Plan(argument_converters, matching=matching, doubt=doubt))
        return sorted(plans, key=lambda plan: plan.doubt)

    def _python_signature(self) -> inspect.Signature:
        try:
            return signature_of(self._function)
        except TypeError as error:  # Python reports no annotation of `f(price: "Decimal" | None)`
            raise TypeError(
                f"the annotations of {self.name} cannot be evaluated ({error}); correct them"
            ) from None

    def _matchings(
        self, signature: inspect.Signature, mode: Mode, arg_count: int, keywords: abc.Sequence[str]
    ) -> tuple[list[Matching], Matching | None]:
        """Return all matchings of a call, and the direct one among them, if it has one.

        Raises TypeError if the function cannot take the call.
        """
        matchings = []
        errors = []
        direct = None
        try:
            direct = _direct_matching(signature, arg_count, keywords)
            matchings.append(direct)
        except TypeError as error:
            errors.append(error)
        try:
            for matching in wrappers.matchings(self._function, arg_count, keywords):
                if matching != direct:
                    matchings.append(matching)
        except TypeError as error:
            errors.append(error)
        if not matchings:
            raise self._unfit_call_error(signature, mode, keywords, errors[-1])
        return matchings, direct

    def _unfit_call_error(
        self,
        signature: inspect.Signature,
        mode: Mode,
        keywords: abc.Sequence[str],
        reason: TypeError,
    ) -> TypeError:
        """Return the error for a call that the function cannot take.

        If a keyword looks like an option of `using`, such as `countdown`, the error suggests it.
        """
        advice = "correct the call"
        if mode.writing:
            for keyword in keywords:
                if keyword in _INTENDED_OPTIONS and keyword not in signature.parameters:
                    option = _INTENDED_OPTIONS[keyword]
                    advice = f"write {self.name}.using({option}=...).enqueue(...)"
                    break
        parameter_names = ", ".join(signature.parameters)
        return TypeError(
            f"the arguments do not fit {self.name}({parameter_names}): {reason!s:.200}; {advice}"
        )

    def _argument_converters(
        self,
        signature: inspect.Signature,
        mode: Mode,
        matching: Matching,
        keywords: abc.Sequence[str],
    ) -> list[tuple[Any, ValueConverter]]:
        """Return the position or keyword of each argument, with its converter."""

        @functools.cache  # many arguments may go to *args or **kwargs
        def parameter_converter(name: str | None) -> ValueConverter:
            if name is None:  # the decorator consumes this argument
                return value_converter(Any, f"an argument of the decorator of {self.name}", mode)
            return self._parameter_converter(signature.parameters[name], mode)

        argument_converters: list[tuple[Any, ValueConverter]] = []
        for position, name in enumerate(matching):
            argument_converters.append((position, parameter_converter(name)))
        for keyword in keywords:
            name = _parameter_for_keyword(signature, keyword)
            argument_converters.append((keyword, parameter_converter(name)))
        return argument_converters

    def _parameter_converter(self, parameter: Parameter, mode: Mode) -> ValueConverter:
        subject = f"the argument {parameter.name!r} of {self.name}"
        findings = Findings()
        annotation = self._survey(parameter.annotation, parameter.name, findings)

        def refuse(_value: Any, _note: Note | None) -> Any:
            self.forget_types()  # a lazy import may succeed the next time
            raise TypeError(
                f"{subject}: its annotation cannot be evaluated ({findings.errors[0]}); correct it"
            )

        if findings.errors:
            return refuse
        convert = value_converter(annotation, subject, mode, parameter.default)
        if mode.writing:
            return typingonly.noting_imports(convert, findings)
        return typingonly.checking_imports(convert, findings, subject)

    def _doubt(self, signature: inspect.Signature, given: set[str | None]) -> int:
        """Return how unlikely it is that a call has arguments for just the `given` parameters.

        A decorator typically supplies a parameter without a JSON form, such as a database session,
        and the caller supplies the others. Each parameter that contradicts this counts once.
        """
        doubt = 0
        for name, parameter in signature.parameters.items():
            findings = Findings()
            annotation = self._survey(parameter.annotation, name, findings)
            read = converters.for_annotation(annotation, READING)
            is_annotated = read is not convert_untyped
            if findings.errors or isinstance(read, converters.Unsupported):
                if name in given:
                    doubt += 1
            elif name not in given and _is_required(parameter) and is_annotated:
                doubt += 1
        return doubt


def _plans_to_try(plans: list[_Plan], notes: Note) -> list[_Plan]:
    """Return the plan that the sender has noted, or else all the plans with the least doubt."""
    # The default must select no plan. None would select the direct matching.
    noted_matching = notes.get("parameters", ...)
    noted_plans = [plan for plan in plans if plan.matching == noted_matching]
    if noted_plans:
        return noted_plans
    least_doubt = plans[0].doubt
    return [plan for plan in plans if plan.doubt == least_doubt]


def _direct_matching(
    signature: inspect.Signature, arg_count: int, keywords: abc.Sequence[str]
) -> Matching:
    """Return the matching by Python's own rules. Raises TypeError if the call does not fit."""
    # Each positional argument is bound as its position, and each keyword argument as None.
    bound = signature.bind(*range(arg_count), **dict.fromkeys(keywords))
    matching: Matching = []
    for name, argument in bound.arguments.items():
        if type(argument) is int:
            matching.append(name)
        elif type(argument) is tuple:  # the parameter is *args
            matching += [name] * len(argument)
    return matching


def _parameter_for_keyword(signature: inspect.Signature, keyword: str) -> str | None:
    """Return the name of the parameter that gets a keyword argument, or None if there is none."""
    named = signature.parameters.get(keyword)
    if named and named.kind in (Parameter.POSITIONAL_OR_KEYWORD, Parameter.KEYWORD_ONLY):
        return keyword
    for name, parameter in signature.parameters.items():
        if parameter.kind is Parameter.VAR_KEYWORD:
            return name
    return None


def _is_required(parameter: Parameter) -> bool:
    is_variadic = parameter.kind in (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)
    return not is_variadic and parameter.default is Parameter.empty


def result_annotation(function: Any) -> Any:
    """Return the type of a callable's result, after awaiting it. An unknown type is Any."""
    # Every step of a workflow calls this, so an ordinary function or method has shortcuts. A
    # decorator would have set an attribute such as __wrapped__.
    plain = function.__func__ if inspect.ismethod(function) else function
    if type(plain) is not FunctionType or vars(plain):
        return _evaluate_result(function, _scope_of(function))
    if plain in _result_types:
        return _result_types[plain]
    with contextlib.suppress(Exception):  # this evaluates annotations
        annotation = annotations_of(plain).get("return", Any)
        if annotation is None:
            return NoneType
        if isinstance(annotation, type):
            return annotation
    result_type = _evaluate_result(function, _scope_of(function))
    if plain is function:  # the result of a method may be Self
        _result_types[plain] = result_type
    return result_type


def _evaluate_result(function: Any, scope: Scope) -> Any:
    inner = _innermost(function)
    # Calling a class returns an instance of it. get_origin finds the class Page in Page[int].
    if isinstance(typing.get_origin(inner) or inner, type):
        return inner
    try:
        annotation = signature_of(inner).return_annotation
    except TypeError, ValueError:  # a builtin without a signature
        return Any
    if annotation is Parameter.empty:
        return Any
    annotation = scope.evaluate(annotation, "return")
    if annotation is typing.Self and inspect.ismethod(inner):
        if isinstance(inner.__self__, type):  # a class method
            return inner.__self__
        return type(inner.__self__)
    if typing.get_origin(annotation) in (abc.Awaitable, abc.Coroutine):
        args = typing.get_args(annotation)  # T is last in Awaitable[T] and Coroutine[Y, S, T]
        return args[-1] if args else Any
    return annotation


def _innermost(function: Any) -> Any:
    """Return the callable inside all wrappers and partials. A bound method is not unwrapped."""
    inner = inspect.unwrap(function, stop=inspect.ismethod)
    if isinstance(inner, functools.partial):
        return _innermost(inner.func)
    return inner


def _scope_of(function: Any) -> Scope:
    """Return the scope of the function that has the annotations of a callable."""
    inner = inspect.unwrap(_innermost(function))
    if not inspect.isroutine(inner) and not isinstance(inner, type):
        inner = inspect.unwrap(type(inner).__call__)
    return Scope(inner)


# The signature of a task whose arguments and result are plain JSON.
UNTYPED = Signature(lambda *args, **kwargs: None, "the task")
