"""Evaluates the annotations of functions and records.

A *record* is a dataclass, a NamedTuple or a TypedDict. Functions that take a list of `problems`
add a text to it for each annotation that cannot be evaluated.
"""

import annotationlib
import inspect
import sys
import typing
from collections import abc
from types import SimpleNamespace
from typing import Any

# In this format, an undefined name in one annotation does not hide the other annotations.
_FORMAT = annotationlib.Format.FORWARDREF


def signature_of(function: Any, **options: Any) -> inspect.Signature:
    """Return `inspect.signature(function)`, even if an annotation has an undefined name."""
    return inspect.signature(function, annotation_format=_FORMAT, **options)


def resolve(
    annotation: Any, module_names: dict[str, Any], owner: Any, problems: list[str] | None = None
) -> Any:
    """Evaluate an annotation of the function or class `owner`. Return Any if that fails.

    `module_names` are the global variables of the module that defines the owner.
    """
    local_names = {param.__name__: param for param in getattr(owner, "__type_params__", ())}
    if isinstance(owner, type):
        # Later entries win, so a class attribute does not hide a name of the module.
        local_names = {**vars(owner), **module_names, owner.__name__: owner, **local_names}
    try:
        # get_type_hints evaluates all annotations of an object, so give it an object with only one.
        holder = SimpleNamespace(__annotations__={"only": annotation})
        return typing.get_type_hints(holder, module_names, local_names, include_extras=True)["only"]
    except Exception as error:  # noqa: BLE001  # user code may raise anything
        # A ClassVar is not a field, so it is never converted and needs no report.
        if problems is not None and "ClassVar" not in str(annotation):
            problem = f"{error!s:.200}"
            if isinstance(owner, type):
                problem += f", in {owner.__name__}"
            problems.append(problem)
        return Any


def is_record(kind: Any) -> bool:
    """Return whether `kind` is the class of a dataclass, a NamedTuple or a TypedDict."""
    if not isinstance(kind, type):
        return False
    return hasattr(kind, "__dataclass_fields__") or hasattr(kind, "_fields") or is_typed_dict(kind)


def is_typed_dict(kind: type) -> bool:
    return hasattr(kind, "__total__")


def mentions_class(annotation: Any) -> bool:
    """Return whether an annotation mentions a dataclass, a NamedTuple or a model, at any depth."""
    kind = typing.get_origin(annotation) or annotation
    if any(hasattr(kind, name) for name in ("__dataclass_fields__", "_fields", "model_dump")):
        return True
    return any(mentions_class(arg) for arg in typing.get_args(annotation))


def field_hints(kind: type, problems: list[str] | None = None) -> dict[str, Any]:
    """Return the evaluated annotations of a class and its bases, by field name."""
    annotations = {}
    for base in reversed(kind.__mro__):
        for name, annotation in _own_annotations(base).items():
            module_names = getattr(sys.modules.get(base.__module__), "__dict__", {})
            annotations[name] = resolve(annotation, module_names, base, problems)
    return annotations


def specialized_hints(kind: type) -> dict[str, Any]:
    """Return the annotations of the inherited fields whose type variables a base has filled in.

    If `Page[T]` has the field `items: list[T]`, the result for `class Users(Page[User])` is
    {"items": list[User]}.
    """
    specialized = {}
    for base in reversed(vars(kind).get("__orig_bases__", kind.__bases__)):
        base_class = typing.get_origin(base) or base
        if not is_record(base_class):
            continue
        declared = field_hints(base_class)
        for name, annotation in (declared | specialized_hints(base_class)).items():
            filled_in = substitute(annotation, base_class, typing.get_args(base))
            if filled_in != declared[name]:
                specialized[name] = filled_in
    # Omit the fields that the class declares again. That is not possible for a TypedDict, which
    # copies the annotations of its bases, so that all its fields look like its own.
    if is_typed_dict(kind):
        return specialized
    return {
        name: annotation
        for name, annotation in specialized.items()
        if name not in _own_annotations(kind)
    }


def _own_annotations(kind: type) -> dict[str, Any]:
    """Return the annotations in the class's own body. Strings are not evaluated."""
    return annotationlib.get_annotations(kind, format=_FORMAT)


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


def check_fields(annotation: Any, problems: list[str], skipped: abc.Iterable[type]) -> None:
    """Add to `problems` the field annotations that cannot be evaluated.

    Checks every record in the annotation, and in those records' fields, unless it is `skipped`.
    """
    annotations = [annotation]
    seen = set(skipped)
    for current in annotations:  # the list grows during the loop
        annotations += typing.get_args(current)
        kind = typing.get_origin(current) or current
        if is_record(kind) and kind not in seen:
            seen.add(kind)
            annotations += field_hints(kind, problems).values()
