"""Finds the types of a record's fields, and of the other parts of an annotation.

A *record* is a dataclass, a NamedTuple or a TypedDict. `raftnet/annotations.py` evaluates the
annotations, and defines `Findings`.
"""

import dataclasses
import typing
from collections import abc
from typing import Any

from raftnet.annotations import Findings, Scope, annotations_of, limit_of, value_of


def is_alias(kind: Any) -> bool:
    """Return whether `kind` comes from a statement such as `type Id = int`, or its backport."""
    return type(kind).__name__ == "TypeAliasType"


def is_record(kind: Any) -> bool:
    """Return whether `kind` is the class of a dataclass, a NamedTuple or a TypedDict."""
    if not isinstance(kind, type):
        return False
    return hasattr(kind, "__dataclass_fields__") or hasattr(kind, "_fields") or is_typed_dict(kind)


def is_typed_dict(kind: type) -> bool:
    return hasattr(kind, "__total__")


def mentions_class(annotation: Any) -> bool:
    """Return whether an annotation mentions a dataclass, a NamedTuple or a model, at any depth."""
    return any(
        hasattr(kind, name)
        for kind in _kinds_in(annotation)
        for name in ("__dataclass_fields__", "_fields", "model_dump")
    )


def field_hints(kind: type, findings: Findings | None = None) -> dict[str, Any]:
    """Return the evaluated annotations of a record's fields, also of inherited ones, by name."""
    declarations = {}
    for base in _lineage(kind):
        scope = Scope(base)
        for name, annotation in _own_annotations(base).items():
            declarations[name] = (scope, annotation)
    # Other annotations, such as a ClassVar, are never converted, so nothing is imported for them.
    if dataclasses.is_dataclass(kind):
        field_names = [field.name for field in dataclasses.fields(kind)]
    else:
        field_names = getattr(kind, "_fields", list(declarations))
    return {
        name: scope.evaluate(annotation, name, findings)
        for name, (scope, annotation) in declarations.items()
        if name in field_names
    }


def specialized_hints(kind: type, findings: Findings | None = None) -> dict[str, Any]:
    """Return the annotations of the inherited fields whose type variables a base has filled in.

    If `Page[T]` has the field `items: list[T]`, the result for `class Users(Page[User])` is
    {"items": list[User]}.
    """
    specialized = {}
    for base in reversed(_bases(kind)):
        base_class = typing.get_origin(base) or base
        if not is_record(base_class):
            continue
        args = typing.get_args(Scope(kind).evaluate(base, findings=findings))  # as in Page["User"]
        declared = field_hints(base_class, findings)
        for name, annotation in (declared | specialized_hints(base_class, findings)).items():
            filled_in = substitute(annotation, base_class, args)
            if filled_in != declared[name]:
                specialized[name] = filled_in
    if not specialized:
        return specialized
    declared_again = _own_annotations(kind)
    return {name: hint for name, hint in specialized.items() if name not in declared_again}


def _bases(kind: type) -> tuple[Any, ...]:
    """Return the bases as the class statement names them, with their type arguments."""
    return vars(kind).get("__orig_bases__", kind.__bases__)


def _lineage(kind: type) -> list[type]:
    """Return the classes from which a record has its fields. A later one overrides earlier ones."""
    if not is_typed_dict(kind):
        return list(reversed(kind.__mro__))
    # The MRO of a TypedDict lacks its bases.
    lineage = []
    for base in _bases(kind):
        base_class = typing.get_origin(base) or base
        if is_record(base_class):
            lineage += _lineage(base_class)
    return [*lineage, kind]


def _own_annotations(kind: type) -> dict[str, Any]:
    """Return the annotations in the class's own body. Strings are not evaluated."""
    annotations = annotations_of(kind)
    if is_typed_dict(kind):  # it has copied the annotations of its bases
        for base in _lineage(kind)[:-1]:
            for name, inherited in annotations_of(base).items():
                if repr(annotations.get(name)) == repr(inherited):
                    annotations.pop(name, None)
    return annotations


def substitute(annotation: Any, generic: Any, args: tuple[Any, ...]) -> Any:
    """Return the annotation with the type variables of `generic` replaced by `args`.

    If Page is generic in T, `substitute(list[T], Page, (User,))` returns list[User].
    """
    replacements = dict(zip(getattr(generic, "__parameters__", ()), args, strict=False))
    if isinstance(annotation, typing.TypeVar):
        return replacements.get(annotation, annotation)
    if not typing.get_origin(annotation) or not replacements:
        return annotation
    variables = getattr(annotation, "__parameters__", ())
    if not variables:
        return annotation
    return annotation[tuple(replacements.get(variable, variable) for variable in variables)]


def survey(annotation: Any, findings: Findings, skipped: abc.Collection[type]) -> None:
    """Evaluate all parts of an annotation, to complete the `findings` about it.

    The fields of the `skipped` records are left out.
    """
    annotations = [annotation]
    seen = set(skipped)
    for current in annotations:  # the list grows during the loop
        for kind in _kinds_in(current, findings):
            if is_record(kind) and kind not in seen:
                seen.add(kind)
                annotations += field_hints(kind, findings).values()
                annotations += specialized_hints(kind, findings).values()


def _kinds_in(annotation: Any, findings: Findings | None = None) -> abc.Iterator[Any]:
    """Yield the parts of an annotation without their arguments, also from behind its aliases."""
    parts = [annotation]
    seen = []  # an alias may contain itself
    for part in parts:  # the list grows during the loop
        parts += typing.get_args(part)
        kind = typing.get_origin(part) or part
        yield kind
        if is_alias(kind) and kind not in seen:
            seen.append(kind)
            parts.append(value_of(kind, findings))
        elif isinstance(kind, typing.TypeVar) and kind not in seen:
            seen.append(kind)
            parts.append(limit_of(kind, findings))
        elif isinstance(kind, typing.NewType):
            parts.append(kind.__supertype__)
