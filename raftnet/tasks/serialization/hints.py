"""Evaluates the annotations of functions and records."""

import inspect
import sys
import typing
from collections import abc
from types import SimpleNamespace
from typing import Any

# annotationlib.Format.FORWARDREF: an undefined name must not hide the other annotations.
FORWARDREF = 3 if sys.version_info >= (3, 14) else None


def resolve(annotation: Any, module_names: dict[str, Any], owner: Any,
            problems: list[str] | None = None) -> Any:
    """Evaluate an annotation of a function or class. One that cannot be evaluated is Any, and the
    reason is added to `problems`."""
    names = {each.__name__: each for each in getattr(owner, "__type_params__", ())}
    if isinstance(owner, type):
        names = {**vars(owner), **module_names, owner.__name__: owner, **names}
    try:
        holder = SimpleNamespace(__annotations__={"it": annotation})
        return typing.get_type_hints(holder, module_names, names, include_extras=True)["it"]
    except Exception as error:      # noqa: BLE001  # user code may raise anything
        if problems is not None and "ClassVar" not in str(annotation):
            problems.append(f"{error!s:.200}" + (
                f", in {owner.__name__}" if isinstance(owner, type) else ""))
        return Any


def is_record(kind: Any) -> bool:
    """Return whether this is the class of a dataclass, a NamedTuple or a TypedDict."""
    return isinstance(kind, type) and any(
        hasattr(kind, mark) for mark in ("__dataclass_fields__", "_fields", "__total__"))


def has_class(annotation: Any) -> bool:
    """Return whether an annotation mentions a dataclass, a NamedTuple or a model."""
    kind = typing.get_origin(annotation) or annotation
    return (any(hasattr(kind, mark) for mark in ("__dataclass_fields__", "_fields", "model_dump"))
            or any(map(has_class, typing.get_args(annotation))))


def field_hints(kind: type, problems: list[str] | None = None) -> dict[str, Any]:
    """Return the annotations of a class and its bases."""
    return {name: resolve(hint, getattr(sys.modules.get(base.__module__), "__dict__", {}), base,
                          problems)
            for base in reversed(kind.__mro__) for name, hint in _own_hints(base).items()}


def inherited_hints(kind: type) -> dict[str, Any]:
    """Return the annotations that generic bases specify, as in `class Users(Page[User])`."""
    found = {}
    for base in reversed(vars(kind).get("__orig_bases__", kind.__bases__)):
        if is_record(origin := typing.get_origin(base) or base):
            declared = field_hints(origin)
            for name, hint in (declared | inherited_hints(origin)).items():
                if (hint := substituted(hint, origin, typing.get_args(base))) != declared[name]:
                    found[name] = hint
    return {name: hint for name, hint in found.items()      # a TypedDict copies its bases' fields
            if hasattr(kind, "__total__") or name not in _own_hints(kind)}


def _own_hints(kind: type) -> dict[str, Any]:
    options: Any = {"format": FORWARDREF} if FORWARDREF else {}
    return inspect.get_annotations(kind, **options)


def substituted(annotation: Any, generic: Any, args: tuple[Any, ...]) -> Any:
    """Replace the type variables of `generic` in an annotation with their arguments."""
    given = dict(zip(getattr(generic, "__parameters__", ()), args, strict=False))
    if isinstance(annotation, typing.TypeVar):
        return given.get(annotation, annotation)
    free = typing.get_origin(annotation) and given and getattr(annotation, "__parameters__", ())
    return annotation[tuple(given.get(each, each) for each in free)] if free else annotation


def check_fields(annotation: Any, problems: list[str], skipped: abc.Iterable[type]) -> None:
    """Evaluate the fields of all records in an annotation, to find their problems."""
    left, seen = [annotation], set(skipped)
    for each in left:
        left += typing.get_args(each)
        if is_record(kind := typing.get_origin(each) or each) and kind not in seen:
            seen.add(kind)
            left += field_hints(kind, problems).values()


def signature_of(function: Any, **options: Any) -> inspect.Signature:
    """Return the signature without failing on an annotation."""
    if FORWARDREF:
        options["annotation_format"] = FORWARDREF
    return inspect.signature(function, **options)
