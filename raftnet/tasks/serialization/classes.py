"""The converters of single classes: JSON's own classes, classes with a form, subclasses and models.

`conversion.py` defines the terms. A *form* is a `scalars.Form`: the functions that write and read
the instances of a class.
"""

import contextlib
import functools
import typing
from collections import defaultdict
from pathlib import Path
from types import NoneType
from typing import Any

from raftnet.annotations import signature_of
from raftnet.tasks.serialization import models
from raftnet.tasks.serialization.conversion import (
    CONVERSION,
    Convert,
    Mode,
    Place,
    as_misfit,
    mismatch,
)
from raftnet.tasks.serialization.plainjson import as_builtin, convert_untyped
from raftnet.tasks.serialization.scalars import Form, JsonNumber, whole_number

# The classes of JSON's own single values, with their descriptions for errors.
PLAIN: dict[type, str] = {
    NoneType: "null",
    bool: "true or false",
    int: "a whole number",
    float: "a number",
    str: "a string",
}


def plain_converter(kind: type, mode: Mode) -> Convert:
    """Return the converter of a class in PLAIN.

    By the extended rules, it also writes a similar value, such as a StrEnum for a str, and reads a
    number such as 2.0 as an int.
    """
    accepted: tuple[type, ...] = (kind,)
    if kind is float:
        accepted = (float, int, JsonNumber)
    if kind is NoneType:
        expected = "None"
        advice = "use None"
    else:
        expected = f"a plain {kind.__name__}"
        advice = f"convert it with {kind.__name__}()"
    if not mode.writing:
        advice = f"send {PLAIN[kind]}"

    def convert(value: Any, place: Place) -> Any:
        if type(value) in accepted:
            return convert_untyped(value, place)
        if mode.extended:
            with contextlib.suppress(ValueError, ArithmeticError):
                if mode.writing:
                    adapted = as_builtin(value, place)
                else:
                    adapted = whole_number(value)
                if adapted is not None and type(adapted) in accepted:
                    place[CONVERSION].adaptations += 1
                    return convert_untyped(adapted, place)
        raise mismatch(value, place, expected, advice)

    return convert


def form_converter(kind: type, mode: Mode, form: Form, inner: Convert = convert_untyped) -> Convert:
    """Return the converter of a class that has a form.

    A writer passes the result of `form.write` to `inner`, which makes it plain JSON. A reader
    passes the JSON to `inner`, and the result to `form.read`.
    """
    if mode.writing:
        return _form_writer(kind, mode, form, inner)
    return _form_reader(kind, mode, form, inner)


def _form_writer(kind: type, mode: Mode, form: Form, inner: Convert) -> Convert:
    """Return a writer of `kind`. The extended rules add its subclasses and `form.similar`."""
    exact_class = kind
    if kind is Path:
        exact_class = type(Path())  # PosixPath or WindowsPath

    def write(value: Any, place: Place) -> Any:
        if type(value) is not exact_class:
            is_adaptable = mode.extended and isinstance(value, (form.similar, kind))
            if not is_adaptable:
                raise mismatch(value, place, f"of type {kind.__name__}")
            place[CONVERSION].allow(value, kind)
        try:
            return inner(form.write(value), place)
        except Exception as error:  # noqa: BLE001  # user code may raise anything
            raise as_misfit(value, place, error) from None

    return write


def _form_reader(kind: type, mode: Mode, form: Form, inner: Convert) -> Convert:
    """Return a reader of raftnet's own form. The extended rules fall back on foreign forms."""
    advice = "correct it"
    if form.expected:
        advice = f"send {form.expected}"

    def read(data: Any, place: Place) -> Any:
        try:
            if not isinstance(data, form.json_types):
                raise mismatch(data, place, f"the JSON form of type {kind.__name__}", advice)
            return form.read(inner(data, place))
        except Exception as error:  # noqa: BLE001  # user code may raise anything
            if mode.extended and form.read_foreign:
                # If no foreign form fits either, the error is about raftnet's own form.
                with contextlib.suppress(Exception):
                    place[CONVERSION].adaptations += 1
                    return form.read_foreign(data)
            raise as_misfit(data, place, error, advice) from None

    return read


def unchanged(value: Any) -> Any:
    """Return the value. A form uses this function if its inner converter does all the work."""
    return value


def subclass_form(kind: Any, base: Any, args: tuple[Any, ...]) -> Form:
    """Return the form of a class such as Counter or SafeString, which is sent as its `base`.

    The constructor of the class must take an instance of the base. `args` are the type arguments.
    """

    def from_base(base_value: Any) -> Any:
        if kind is not defaultdict:
            return kind(base_value)
        # JSON has no factory, so use the class of the values: list for defaultdict[str, list[int]].
        default_factory = None
        if args:
            value_annotation = args[-1]
            default_factory = typing.get_origin(value_annotation) or value_annotation
        return kind(default_factory, base_value)

    def to_base(value: Any) -> Any:
        if base is str:
            base_value = str.__str__(value)  # the subclass may override __str__
        else:
            base_value = base(value)
        received = from_base(base_value)
        if type(value) is kind:
            # The comparison after the round trip uses ==, which ignores these attributes.
            for name in ("__dict__", "default_factory", "maxlen"):
                if getattr(value, name, None) != getattr(received, name, None):
                    raise ValueError(f"its {name} would be lost, so use a {base.__name__}")
        return base_value

    return Form(to_base, from_base, json_types=object, expected="")


def model_converter(kind: Any, mode: Mode) -> Convert:
    """Return the converter of a class that has the methods `model_dump` and `model_validate`."""
    if not hasattr(kind, "model_validate_json"):
        return form_converter(kind, mode, _model_lookalike_form(kind))
    # If the class is a generic model such as Page[int], also accept an instance of plain Page.
    generic_class = getattr(kind, "__pydantic_generic_metadata__", {}).get("origin") or ()
    form = Form(unchanged, unchanged, json_types=object, expected="", similar=generic_class)
    if mode.writing:
        return form_converter(kind, mode, form, functools.partial(models.write, kind))
    return form_converter(kind, mode, form, functools.partial(models.read, kind, mode))


def _model_lookalike_form(kind: Any) -> Form:
    """Return the form of a class that has a model's two methods, but is not pydantic's."""
    options = {}
    takes_options = len(signature_of(kind.model_dump).parameters) > 1  # besides self
    if takes_options:
        options["mode"] = "json"
    return Form(
        lambda model: model.model_dump(**options),
        kind.model_validate,
        json_types=object,
        expected="",
    )
