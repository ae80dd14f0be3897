"""Chooses the converter for an annotation, builds it, and caches it.

`conversion.py` defines the terms, among them the basic and the extended rules. This module takes an
annotation apart, and builds the converters of its arguments and fields. The modules that it imports
combine those converters, and do the work for each value.

In this module, `kind` is an annotation without its arguments, and `args` are the arguments. For
`dict[str, int]`, they are `dict` and `(str, int)`.
"""

import dataclasses
import enum
import functools
import numbers
import os
import typing
from collections import Counter, abc, deque
from decimal import Decimal
from pathlib import Path
from types import NoneType, UnionType
from typing import Any, SupportsFloat, SupportsInt

from raftnet.annotations import UNKNOWN, limit_of, value_of
from raftnet.input.dicts import FrozenDict
from raftnet.tasks.serialization import (
    classes,
    containers,
    hints,
    models,
    records,
    unions,
)
from raftnet.tasks.serialization.classes import PLAIN, form_converter, plain_converter
from raftnet.tasks.serialization.conversion import Convert, Misfit, Mode, Place, show
from raftnet.tasks.serialization.plainjson import convert_untyped
from raftnet.tasks.serialization.scalars import FORMS, Form, JsonNumber, extended_form

NO_DEFAULT: Any = ...
# The names of the annotations that only add information to their first argument.
_QUALIFIERS = ("Annotated", "Final", "Required", "NotRequired", "ReadOnly")
# A subclass of a key is sent as the class that the key maps to. The first key that fits decides.
_SENT_AS: dict[type, Any] = {
    str: str,
    bytes: bytes,
    Decimal: Decimal,
    list: list,
    set: set,
    frozenset: frozenset,
    dict: dict,
    FrozenDict: dict,
    deque: list,
    bytearray: bytes,
    numbers.Integral: int,
    numbers.Rational: None,  # a Fraction has no JSON form, although it is a Real
    numbers.Real: float,
}


@dataclasses.dataclass(frozen=True)
class Unsupported:
    """The converter of an annotation that has no JSON form. It refuses every value."""

    name: str

    def __call__(self, value: Any, place: Place) -> Any:
        raise Misfit(
            value,
            place,
            f"has the annotation {self.name}, which has no JSON form; use a "
            "dataclass or an id instead, or correct the annotation",
        )


def for_parameter(annotation: Any, mode: Mode, default: Any) -> Convert:
    """Return the converter of a parameter or field.

    If its default is None, as in `name: str = None`, the extended rules also accept None.
    """
    convert_value = for_annotation(annotation, mode)
    if default is not None or not mode.extended or convert_value is convert_untyped:
        return convert_value
    # Try the annotation before plain None, because null may stand for a value such as an enum's
    # member. Use only its basic rules, because the extended rules read null as an empty list.
    convert_none = unions.first_fit(for_annotation(annotation, mode.basic), convert_untyped)

    def convert(value: Any, place: Place) -> Any:
        if value is None:
            return convert_none(value, place)
        return convert_value(value, place)

    return convert


def for_annotation(annotation: Any, mode: Mode) -> Convert:
    """Return the annotation's converter, from the cache if possible."""
    try:
        # Unions are equal in any order, but the order decides which member is read. So the repr is
        # part of the cache's key, except for a plain class.
        spelling = None
        if not isinstance(annotation, type):
            spelling = repr(annotation)
        return _build_cached(annotation, mode, spelling)
    except TypeError:  # the annotation is not hashable
        return _build(annotation, mode)


def forget() -> None:
    """Empty the cache, so that the annotations of records and aliases are evaluated again."""
    _build_cached.cache_clear()


@functools.lru_cache(maxsize=4096)
def _build_cached(annotation: Any, mode: Mode, _spelling: str | None) -> Convert:
    return _build(annotation, mode)


def _build(annotation: Any, mode: Mode) -> Convert:
    """Return a converter for the annotation, without looking it up in the cache."""
    kind = typing.get_origin(annotation) or annotation
    args = typing.get_args(annotation)
    name = getattr(kind, "__name__", "")
    if (
        kind is Any
        or kind is object
        or kind is UNKNOWN
        or isinstance(kind, str | typing.ForwardRef)
    ):
        return convert_untyped  # the type is unknown, or is a name that was not resolved
    if kind is None:
        return plain_converter(NoneType, mode)
    if kind is typing.LiteralString:
        return plain_converter(str, mode)
    if args and name in _QUALIFIERS:
        return _for_qualified(annotation, args[0], mode)
    if isinstance(kind, typing.NewType):
        return for_annotation(kind.__supertype__, mode)
    if isinstance(kind, typing.TypeVar):
        return _for_type_variable(kind, mode)
    if kind is typing.Self and mode.self_type:
        return for_annotation(mode.self_type, mode)
    if hints.is_alias(kind):
        return _for_type_alias(kind, args, mode)
    if kind is typing.Union or kind is UnionType:
        return _for_union(args, mode)
    if kind is typing.Literal:
        return _for_literal(args, mode)
    if isinstance(kind, type):
        convert = _for_basic_class(kind, args, mode)
        if convert is None and mode.extended:
            convert = _for_extended_class(annotation, kind, args, mode)
        if convert is not None:
            return convert
    return Unsupported(name or str(annotation))


def _for_basic_class(kind: type, args: tuple[Any, ...], mode: Mode) -> Convert | None:
    """Return the converter of a class that the basic rules know, or None."""
    if kind in PLAIN:
        return plain_converter(kind, mode)
    if kind is Decimal:
        return form_converter(kind, mode, FORMS[kind], _convert_keeping_digits)
    if kind in FORMS:
        return form_converter(kind, mode, FORMS[kind])
    if issubclass(kind, enum.Enum):
        return _for_enum(kind, mode)
    if hasattr(kind, "model_dump") and hasattr(kind, "model_validate"):
        return classes.model_converter(kind, mode)
    if hints.is_record(kind):
        return _for_record(kind, args, mode)
    if kind in containers.ARRIVES_AS:
        return _for_collection(containers.ARRIVES_AS[kind], kind, args, mode)
    if kind in (dict, abc.Mapping, abc.MutableMapping):
        return _for_mapping(kind, args or (Any, Any), mode)
    return None


def _for_extended_class(
    annotation: Any, kind: type, args: tuple[Any, ...], mode: Mode
) -> Convert | None:
    """Return the converter of a class that only the extended rules know, or None."""
    if kind is FrozenDict:
        return _for_mapping(kind, args or (Any, Any), mode)
    form = models.field_form(annotation) or extended_form(kind)
    if form is not None:
        return form_converter(kind, mode, form)
    if kind is os.PathLike:
        return for_annotation(Path, mode)
    if kind is abc.MutableSet:
        return _for_collection(set, kind, args, mode)
    if kind.__module__ == "numbers" or kind in (abc.Hashable, SupportsInt, SupportsFloat):
        # An abstract class stands for the plain classes that implement it, such as int and float.
        return _for_union([plain for plain in PLAIN if issubclass(plain, kind)], mode)
    return _for_subclass(kind, args, mode)


def _convert_keeping_digits(data: Any, place: Place) -> Any:
    """Like `convert_untyped`, but keep a JsonNumber, so that a Decimal gets all its digits."""
    if type(data) is JsonNumber:
        return data
    return convert_untyped(data, place)


# --- annotations that are not classes


def _for_qualified(annotation: Any, unqualified: Any, mode: Mode) -> Convert:
    """Return the converter of an annotation such as `Annotated[unqualified, ...]`."""
    convert = for_annotation(unqualified, mode)
    if isinstance(convert, Unsupported) and mode.extended:
        # The other arguments may tell pydantic how to convert the type.
        form = models.field_form(annotation)
        if form is not None:
            return form_converter(object, mode, form)
    return convert


def _for_type_variable(variable: typing.TypeVar, mode: Mode) -> Convert:
    limit = limit_of(variable)
    if variable.evaluate_constraints is None or typing.get_origin(limit) is not typing.Union:
        return for_annotation(limit, mode)
    # Constraints have no order, and AnyStr must not read a text as base64.
    plain_first = sorted(typing.get_args(limit), key=lambda member: member not in tuple(PLAIN))
    return _for_union(plain_first, mode)


def _for_type_alias(alias: Any, args: tuple[Any, ...], mode: Mode) -> Convert:
    # The converter is built at its first use, because an alias may contain itself.
    @functools.cache
    def target_converter() -> Convert:
        return for_annotation(hints.substitute(value_of(alias), alias, args), mode)

    def convert(value: Any, place: Place) -> Any:
        return target_converter()(value, place)

    return convert


def _for_union(annotations: abc.Sequence[Any], mode: Mode) -> Convert:
    basic_members = _member_converters(annotations, mode.basic)
    members = _member_converters(annotations, mode)
    return unions.Union(annotations, basic_members, members, mode).converter()


def _member_converters(annotations: abc.Sequence[Any], mode: Mode) -> tuple[Convert, ...]:
    """Return the distinct converters of a union's members, except for None."""
    members = [
        for_annotation(annotation, mode) for annotation in annotations if annotation is not NoneType
    ]
    return tuple(dict.fromkeys(members))


def _for_literal(choices: tuple[Any, ...], mode: Mode) -> Convert:
    """Return the converter of `Literal[*choices]`, which converts by the classes of the choices."""
    choice_classes = list(dict.fromkeys(type(choice) for choice in choices))
    options = [_for_union(choice_classes, mode)]
    if mode.extended:
        # For Literal["a", Color.RED], the union reads "red" as a str, which is not a choice. So
        # also try each later class by itself.
        options += [for_annotation(kind, mode) for kind in choice_classes[1:]]
    return unions.literal_converter(choices, options, mode)


# --- classes that contain other values


def _for_enum(kind: type[enum.Enum], mode: Mode) -> Convert:
    values = [member.value for member in kind.__members__.values()]
    form = Form(
        write=lambda member: member.value,
        read=kind,
        json_types=object,
        expected=f"one of {show(values)}",
        read_foreign=lambda name: kind.__members__[name],
    )  # Java writes the name
    convert_value = _for_union([type(value) for value in values], mode)
    return form_converter(kind, mode, form, convert_value)


def _for_collection(kind: type, annotated: type, args: tuple[Any, ...], mode: Mode) -> Convert:
    """Return the converter of the class `annotated`, which arrives as the class `kind`."""
    has_fixed_length = kind is tuple and len(args) > 0 and args[-1] is not ...
    if has_fixed_length:
        item_converters = [for_annotation(arg, mode) for arg in args]
    elif args:
        item_converters = [for_annotation(args[0], mode)]
    else:
        item_converters = [for_annotation(Any, mode)]
    return containers.collection_converter(
        kind, annotated, item_converters, mode, has_fixed_length=has_fixed_length
    )


def _for_mapping(annotated: type, args: tuple[Any, ...], mode: Mode) -> Convert:
    """Return the converter of a mapping, whose keys become strings in JSON."""
    key_annotation = args[0]
    convert_key = for_annotation(key_annotation, mode)
    convert_value = for_annotation(args[-1], mode)
    convert_basic_key = for_annotation(key_annotation, mode.basic)
    if mode.writing:
        convert_key = containers.key_writer(convert_key)
    elif isinstance(convert_basic_key, Unsupported):  # the key needs the extended rules
        convert_key = containers.key_reader([convert_key])
    elif key_annotation is not str:  # a str key is read as it is
        # As in a union, the basic rules come first.
        convert_key = containers.key_reader([convert_basic_key, convert_key])
    return containers.mapping_converter(annotated, convert_key, convert_value, mode)


def _for_subclass(kind: type, args: tuple[Any, ...], mode: Mode) -> Convert | None:
    """Return the converter of a class that is sent as one of its bases, or None."""
    base = None
    for superclass, sent_as in _SENT_AS.items():
        if issubclass(kind, superclass):
            base = sent_as
            break
    if base is None:
        return None
    if kind is Counter:  # its only argument is for the keys
        args = (*args, Any)
    base_annotation = base
    if args and issubclass(base, list | abc.Set | dict):
        base_annotation = base[args]  # deque[int] is sent as list[int]
    form = classes.subclass_form(kind, base, args)
    return form_converter(kind, mode, form, for_annotation(base_annotation, mode))


def _for_record(kind: type, args: tuple[Any, ...], mode: Mode) -> Convert:
    record_class = records.RecordClass(kind)

    # A field's converter is built at its first use, because a record may contain itself.
    @functools.cache
    def field_converter(name: str) -> Convert:
        declared = record_class.annotations.get(name, Any)
        if name not in record_class.specialized_annotations:
            return _for_field(record_class, args, name, declared, mode)

        # The field is inherited, like `item: T` in `class UserBox(Box[User])`. Try the filled-in
        # type, User, first. The basic rules see only T, which accepts any plain JSON, so T is the
        # fallback. But T would give the task a dict in place of an instance of a class like User.
        # For such a class, the fallback is the annotation None, which accepts only None.
        specialized = record_class.specialized_annotations[name]
        preferred = _for_field(record_class, args, name, specialized, mode._replace(extended=True))
        fallback_annotation = None
        if not hints.mentions_class(specialized):
            fallback_annotation = record_class.annotations[name]
        fallback = _for_field(record_class, args, name, fallback_annotation, mode)
        return unions.first_fit(preferred, fallback)

    return records.record_converter(record_class, field_converter, mode)


def _for_field(
    record_class: records.RecordClass, args: tuple[Any, ...], name: str, annotation: Any, mode: Mode
) -> Convert:
    """Return the converter of a record's field. `args` are the type arguments of the record."""
    if mode.extended and "typing.Self" in repr(annotation):
        self_type = record_class.kind
        if args:
            self_type = self_type[args]
        mode = mode._replace(self_type=self_type)
    annotation = hints.substitute(annotation, record_class.kind, args)
    return for_parameter(annotation, mode, record_class.defaults.get(name, NO_DEFAULT))
