"""Evaluates annotations. No other module does, because evaluating them can fail or mislead.

Python evaluates an annotation when it is first read, with the names that exist at that time.
`Scope` corrects the three ways in which that misses the type that the author meant:

- The name is *hidden*: a method `dict`, a field's default or a later task `list` has taken it.
- The name has been bound to another type since the function was defined, as in a loop.
- The name is imported only under `if TYPE_CHECKING:`.

A name that still has no meaning is *unknown*. Inside another type, `UNKNOWN` takes its place.
"""

import annotationlib
import builtins
import contextlib
import dataclasses
import functools
import importlib
import inspect
import re
import sys
import types
import typing
from annotationlib import Format
from collections import ChainMap, abc
from types import CellType, FunctionType, ModuleType, NoneType, SimpleNamespace
from typing import Any, Self

from raftnet.sourceimports import import_name

Names = dict[str, Any]

_NAME = re.compile(r"(?<![.\w])[^\W\d]\w*")  # but not an attribute
_CLASS_CELL = "__classdict__"  # the cell through which annotations see the body of their class
_LAZY_IMPORT = getattr(types, "LazyImportType", ())  # Python 3.14 has none
_TYPE_CLASSES = (type, ModuleType, types.GenericAlias, _LAZY_IMPORT)
_TYPING_MODULES = ("typing", "typing_extensions")


@dataclasses.dataclass
class Findings:
    """Collects the events that make an evaluation less than certain."""

    imported: set[str] = dataclasses.field(default_factory=set)  # names that `Scope` had to import
    unknown: dict[str, str] = dataclasses.field(default_factory=dict)  # the reason for each name
    errors: list[str] = dataclasses.field(default_factory=list)  # why annotations are invalid


class _Unknown:
    """Stands for an unknown name, in any expression that an annotation can have."""

    def __repr__(self) -> str:
        return "an unknown type"

    def __getattr__(self, name: str) -> Self:
        if name.startswith("_"):  # typing probes such attributes
            raise AttributeError(name)
        return self

    def __getitem__(self, _arguments: Any) -> Self:
        return self

    def __call__(self, *_args: Any, **_kwargs: Any) -> Self:
        return self

    def __or__(self, other: Any) -> Any:
        return typing.Union[self, other]  # noqa: UP007

    def __ror__(self, other: Any) -> Any:
        return typing.Union[other, self]  # noqa: UP007

    __iter__ = None  # or `*unknown` would call __getitem__ without end


UNKNOWN = _Unknown()


def signature_of(function: Any, **options: Any) -> inspect.Signature:
    """Return `inspect.signature(function)`, even if an annotation cannot be evaluated."""
    return inspect.signature(function, annotation_format=Format.FORWARDREF, **options)


def annotations_of(owner: Any) -> Names:
    """Return the annotations of a function or class, as Python evaluates them.

    They may contain strings and forward references, which `Scope.evaluate` resolves.
    """
    return annotationlib.get_annotations(owner, format=Format.FORWARDREF)


def value_of(alias: Any, findings: Findings | None = None) -> Any:
    """Return the type that an alias stands for: `list[int]` for `type Ids = list[int]`."""
    if not isinstance(alias, typing.TypeAliasType):  # the backport in typing_extensions
        return Scope(alias).evaluate(alias.__value__, findings=findings)
    return _evaluate_single(alias, alias.evaluate_value, findings)


def limit_of(variable: typing.TypeVar, findings: Findings | None = None) -> Any:
    """Return the bound of a type variable, the union of its constraints, or Any."""
    evaluate = variable.evaluate_bound or variable.evaluate_constraints
    if evaluate is None:
        return Any
    return _evaluate_single(variable, evaluate, findings)


def _evaluate_single(owner: Any, evaluate: Any, findings: Findings | None) -> Any:
    annotation = _call_single(evaluate, Format.FORWARDREF)[None]
    return Scope(owner, evaluate).evaluate(annotation, findings=findings)


class Scope:
    """The names that the annotations of a function, a class, an alias or a type variable can use.

    A name that is a type when the scope is created keeps that meaning.
    """

    def __init__(self, owner: Any, evaluate: Any = None):
        """`evaluate` is the function that computes an alias's value or a type variable's bound."""
        self._owner = owner
        self._annotate: FunctionType | None
        self._call: abc.Callable[[Any, Format], dict[Any, Any]]
        if isinstance(evaluate, FunctionType):
            self._annotate = evaluate
            self._call = _call_single
        else:
            self._annotate = _compiled_annotate(owner)
            self._call = annotationlib.call_annotate_function
        module = sys.modules.get(getattr(owner, "__module__", ""))
        self._module_names: Names = getattr(
            self._annotate or owner, "__globals__", getattr(module, "__dict__", {})
        )
        self._unquoted_names: set[str] = set()
        if self._annotate is not None:
            code = self._annotate.__code__
            self._unquoted_names = {*code.co_names, *code.co_freevars} - {_CLASS_CELL}
        self._first_types: Names = {}
        visible = self._visible_names()
        for name in self._unquoted_names:
            meaning = visible.get(name)
            if _is_type(meaning) and not isinstance(meaning, _LAZY_IMPORT):
                self._first_types[name] = meaning

    def evaluate(
        self, annotation: Any, key: str | None = None, findings: Findings | None = None
    ) -> Any:
        """Return the type that Python's `annotation` of the parameter or field `key` stands for.

        An unknown or invalid type is Any, and is added to `findings`. Without `findings`, the error
        of a lazy import is raised, as by any other use of its name.
        """
        if annotation is None:
            annotation = NoneType
        if not self._may_mislead() and not _has_references(annotation):  # a shortcut for speed
            return annotation
        found = findings or Findings()
        try:
            corrections = self._corrections(self._texts.get(key, str(annotation)), found)
            if corrections and key in self._texts:
                annotation = self._call(self._corrected(corrections), Format.FORWARDREF)[key]
            return self._resolve_references(annotation, corrections, found)
        except Exception as error:  # user code may raise anything
            if findings is None and isinstance(error, ImportError):
                raise
            found.errors.append(self._located(f"{type(error).__name__}: {error}"))
            return Any

    def _may_mislead(self) -> bool:
        """Return whether an unquoted name is not a type, or not the same type as at first."""
        visible = self._visible_names()
        return any(
            name not in self._first_types or visible.get(name) is not self._first_types[name]
            for name in self._unquoted_names
        )

    @functools.cached_property
    def _texts(self) -> dict[str | None, str]:
        """The source of each annotation that Python evaluates on demand."""
        if self._annotate is not None:
            with contextlib.suppress(Exception):  # Python cannot restore every expression
                return self._call(self._annotate, Format.STRING)
        return {}

    def _visible_names(self) -> ChainMap[str, Any]:
        """Return the names in the order in which Python looks them up."""
        enclosing = {}
        for name, cell in _cells(self._annotate).items():
            with contextlib.suppress(ValueError):  # the variable has no value
                enclosing[name] = cell.cell_contents
        class_names = enclosing.pop(_CLASS_CELL, {})
        if isinstance(self._owner, type):
            # A dataclass reads its annotations before it removes the `field(...)` of each field.
            fields = dict.fromkeys(vars(self._owner).get("__dataclass_fields__", ()))
            class_names = {**fields, **vars(self._owner)}
        return ChainMap(class_names, enclosing, self._module_names, vars(builtins))

    def _corrections(self, text: str, findings: Findings) -> Names:
        """Return the meaning of each name in the text for which Python would find another."""
        visible = self._visible_names()
        corrections = {}
        for name in _NAME.findall(text):
            if name not in visible and name not in self._unquoted_names:
                continue  # import nothing for a word that may be mere text, as in Literal["torch"]
            with contextlib.suppress(ImportError):
                meaning = self._meaning(name, visible, findings)
                if name not in visible or visible[name] is not meaning:
                    corrections[name] = meaning
        return corrections

    def _meaning(self, name: str, visible: ChainMap[str, Any], findings: Findings) -> Any:
        """Return the innermost type of this name, or else any value. Raises ImportError."""
        if name in self._first_types:
            return self._first_types[name]
        for names in visible.maps:
            if _is_type(names.get(name)):
                return names[name]
        try:
            imported = import_name(name, self._module_names)
        except ImportError:
            if name in visible:
                return visible[name]
            raise
        if name in visible and not _is_type(imported):
            return visible[name]
        findings.imported.add(name)
        return imported

    def _corrected(self, corrections: Names) -> FunctionType:
        """Return a copy of the function that computes the annotations, with corrected names."""
        assert self._annotate is not None
        cells = _cells(self._annotate)
        if _CLASS_CELL in cells:
            class_names = cells[_CLASS_CELL].cell_contents
            kept = {name: class_names[name] for name in class_names.keys() - corrections.keys()}
            cells[_CLASS_CELL] = CellType(kept)
        for name in cells.keys() & corrections.keys():
            cells[name] = CellType(corrections[name])
        return FunctionType(
            self._annotate.__code__,
            self._module_names | corrections,
            closure=tuple(cells.values()),
        )

    def _resolve_references(self, annotation: Any, corrections: Names, findings: Findings) -> Any:
        """Evaluate the strings and forward references in an annotation, at any depth."""
        if isinstance(annotation, type):
            return annotation
        names = corrections | self._names_for_strings()
        # get_type_hints evaluates all annotations of an object, so give it an object with only one.
        holder = SimpleNamespace(__annotations__={"only": annotation})
        while True:
            try:
                hints = typing.get_type_hints(
                    holder, self._module_names, names, include_extras=True
                )
                return Any if hints["only"] is UNKNOWN else hints["only"]
            except NameError as error:
                if error.name is None or error.name in names:
                    raise
                try:
                    names[error.name] = self._meaning(error.name, self._visible_names(), findings)
                except ImportError as problem:
                    findings.unknown[error.name] = self._located(str(problem))
                    names[error.name] = UNKNOWN
            except AttributeError as error:
                if not _import_submodule(error):
                    raise

    def _names_for_strings(self) -> Names:
        """Return the names that a quoted annotation can use besides those of its module."""
        names = {}
        if isinstance(self._owner, type):
            for name, value in vars(self._owner).items():
                if _is_type(value) and name not in self._module_names:
                    names[name] = value
            names[self._owner.__name__] = self._owner
        for parameter in getattr(self._owner, "__type_params__", ()):
            names[parameter.__name__] = parameter
        return names

    def _located(self, problem: str) -> str:
        """Return the problem as one short line, with the class or alias in which it was found."""
        line = " ".join(problem[:200].split())
        if isinstance(self._owner, type | typing.TypeAliasType):
            return f"{line}, in {self._owner.__name__}"
        return line


def _is_type(value: Any) -> bool:
    """Return whether the value can be a type, or a module that has types."""
    return issubclass(type(value), _TYPE_CLASSES) or type(value).__module__ in _TYPING_MODULES


def _has_references(annotation: Any) -> bool:
    """Return whether an annotation contains a string or a forward reference."""
    if isinstance(annotation, str | annotationlib.ForwardRef):
        return True
    return any(_has_references(argument) for argument in typing.get_args(annotation))


def _compiled_annotate(owner: Any) -> FunctionType | None:
    """Return the function that the compiler has made of the owner's annotations, if any."""
    annotate = getattr(owner, "__annotate__", None)
    if not isinstance(annotate, FunctionType):
        return None
    if annotate.__module__ in _TYPING_MODULES:  # NamedTuple and TypedDict wrap the function
        cells = _cells(annotate)
        wrapped = cells.get("original_annotate") or cells.get("own_annotate")
        return None if wrapped is None else wrapped.cell_contents
    if annotate.__name__ == "__annotate__":
        return annotate
    return None


def _cells(function: FunctionType | None) -> dict[str, CellType]:
    """Return the cells of the variables that a function takes from enclosing scopes."""
    if function is None:
        return {}
    return dict(zip(function.__code__.co_freevars, function.__closure__ or (), strict=True))


def _call_single(evaluate: Any, format: Format) -> dict[None, Any]:
    """Return an alias's value or a type variable's limit, as an annotation with the key None."""
    value = annotationlib.call_evaluate_function(evaluate, format)
    if isinstance(value, tuple):  # constraints
        return {None: typing.Union[value]}  # noqa: UP007
    return {None: value}


def _import_submodule(error: AttributeError) -> bool:
    """Import `a.b` if the error says that the package `a` lacks `b`. Return whether that helped."""
    if not isinstance(error.obj, ModuleType):
        return False
    with contextlib.suppress(ImportError):
        importlib.import_module(f"{error.obj.__name__}.{error.name}")
    return hasattr(error.obj, error.name or "")
