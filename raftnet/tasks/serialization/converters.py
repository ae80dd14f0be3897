"""Builds the writer and the reader of an annotation, once.

There are two sets of rules. The basic rules take only exact classes and raftnet's own forms. They
are those of version 0.1.0, and must not grow, because they decide which member of a union a stored
value has. The extended rules add subclasses, more types, and the forms of other languages.
"""

import contextlib
import dataclasses
import enum
import functools
import inspect
import json
import numbers
import os
import typing
from collections import Counter, abc, defaultdict, deque
from decimal import Decimal
from pathlib import Path
from types import NoneType, UnionType
from typing import Any, NamedTuple, SupportsFloat, SupportsInt

from raftnet.tasks.serialization import hints, models
from raftnet.tasks.serialization.roundtrip import (
    ATOMS,
    Convert,
    Misfit,
    Place,
    as_builtin,
    below,
    failed,
    items_of,
    numbered,
    parts_of,
    show,
    untyped,
    wrong,
)
from raftnet.tasks.serialization.scalars import (
    FORMS,
    Form,
    Number,
    extended_form,
    loads,
    whole_number,
)

# The classes of JSON's own single values, with the description of each.
PLAIN: dict[type, str] = {NoneType: "null", bool: "true or false", int: "a whole number",
                          float: "a number", str: "a string"}
_COLLECTIONS = {tuple: tuple, frozenset: frozenset, set: set, abc.Set: set} | dict.fromkeys(
    (list, abc.Sequence, abc.MutableSequence, abc.Collection, abc.Iterable), list)
# An annotation that is a subclass of a key has the JSON form of the value.
_BASES: dict[type, Any] = {kind: kind for kind in (str, bytes, Decimal, list, set, frozenset, dict)}
_BASES |= {deque: list, bytearray: bytes, numbers.Integral: int, numbers.Rational: None,
           numbers.Real: float}


class Mode(NamedTuple):
    """`skips_unknown` ignores a record's unknown fields. `record` is the meaning of typing.Self."""

    writing: bool
    skips_unknown: bool = False
    extended: bool = True
    record: Any = None

    @property
    def basic(self) -> "Mode":
        return Mode(self.writing, extended=False)


@dataclasses.dataclass(frozen=True)
class Unsupported:
    """The converter of an annotation that has no JSON form."""

    name: str

    def __call__(self, value: Any, place: Place) -> Any:
        raise Misfit(value, place, f"has the annotation {self.name}, which has no JSON form; use a "
                                   "dataclass or an id instead, or correct the annotation")


def of(annotation: Any, mode: Mode) -> Convert:
    """Return the annotation's converter."""
    try:
        # Unions are equal in any order, but the order decides which member is read.
        return _cached(annotation, mode, isinstance(annotation, type) or repr(annotation))
    except TypeError:       # it is not hashable
        return _build(annotation, mode)


def with_default(annotation: Any, mode: Mode, default: Any) -> Convert:
    """Return the converter of a parameter or field. `name: str = None` also accepts None."""
    inner = of(annotation, mode)
    if default is not None or not mode.extended or inner is untyped:
        return inner
    of_none = _first_fit(of(annotation, mode.basic), untyped)
    return lambda value, place: (of_none if value is None else inner)(value, place)


@functools.lru_cache(4096)
def _cached(annotation: Any, mode: Mode, _: object) -> Convert:
    return _build(annotation, mode)


def _build(annotation: Any, mode: Mode) -> Convert:
    kind, args = typing.get_origin(annotation) or annotation, typing.get_args(annotation)
    name = getattr(kind, "__name__", "")
    if kind is Any or kind is object or isinstance(kind, str | typing.ForwardRef):
        return untyped
    if kind is None or kind is typing.LiteralString:
        return _plain(NoneType if kind is None else str, mode)
    if args and name in ("Annotated", "Final", "Required", "NotRequired", "ReadOnly"):
        inner = of(args[0], mode)
        form = isinstance(inner, Unsupported) and mode.extended and models.field_form(annotation)
        return _through(object, mode, form) if form else inner
    if isinstance(kind, typing.NewType):
        return of(kind.__supertype__, mode)
    if isinstance(kind, typing.TypeVar):
        return of(kind.__bound__ or Any, mode)
    if kind is typing.Self and mode.record:
        return of(mode.record, mode)
    if type(kind).__name__ == "TypeAliasType":
        # It is built at its first use, because it may contain itself.
        built = functools.cache(lambda: of(
            hints.substituted(getattr(kind, "__value__", Any), kind, args), mode))
        return lambda value, place: built()(value, place)
    if kind is typing.Union or kind is UnionType:
        return _union(args, mode)
    if kind is typing.Literal:
        return _literal(args, mode)
    found = isinstance(kind, type) and (
        _basic_class(kind, args, mode) or mode.extended and _extended_class(annotation, mode))
    return found or Unsupported(name or str(annotation))


def _basic_class(kind: type, args: tuple[Any, ...], mode: Mode) -> Convert | None:
    if kind in PLAIN:
        return _plain(kind, mode)
    if kind in FORMS:
        return _through(kind, mode, FORMS[kind], _with_digits if kind is Decimal else untyped)
    if issubclass(kind, enum.Enum):
        values = [each.value for each in kind.__members__.values()]
        form = Form(lambda member: member.value, kind, object, f"one of {show(values)}",
                    kind.__members__.__getitem__)       # Java writes the name
        return _through(kind, mode, form, _union(list(map(type, values)), mode))
    if hasattr(kind, "model_dump") and hasattr(kind, "model_validate"):
        return _model(kind, mode)
    if hints.is_record(kind):
        return _record(kind, args, mode)
    if kind in _COLLECTIONS:
        return _collection(_COLLECTIONS[kind], kind, args, mode)
    if kind in (dict, abc.Mapping, abc.MutableMapping):
        return _mapping(kind, args or (Any, Any), mode)
    return None


def _extended_class(annotation: Any, mode: Mode) -> Convert | None:
    kind, args = typing.get_origin(annotation) or annotation, typing.get_args(annotation)
    if form := models.field_form(annotation) or extended_form(kind):
        return _through(kind, mode, form)
    if kind is os.PathLike:
        return of(Path, mode)
    if kind is abc.MutableSet:
        return _collection(set, kind, args, mode)
    if kind.__module__ == "numbers" or kind in (abc.Hashable, SupportsInt, SupportsFloat):
        return _union([each for each in PLAIN if issubclass(each, kind)], mode)
    base = next((form for each, form in _BASES.items() if issubclass(kind, each)), None)
    return base and _subclass(kind, base, (*args, Any) if kind is Counter else args, mode)


def _unchanged(value: Any) -> Any:
    return value


def _with_digits(data: Any, place: Place) -> Any:
    return data if type(data) is Number else untyped(data, place)


def _plain(kind: type, mode: Mode) -> Convert:
    kinds, name = (float, int, Number) if kind is float else (kind,), kind.__name__
    expected = "None" if kind is NoneType else f"a plain {name}"
    advice = (f"send {PLAIN[kind]}" if not mode.writing
              else "use None" if kind is NoneType else f"convert it with {name}()")

    def convert(value: Any, place: Place) -> Any:
        if type(value) in kinds:
            return untyped(value, place)
        if mode.extended:
            with contextlib.suppress(ValueError, ArithmeticError):
                found = as_builtin(value, place) if mode.writing else whole_number(value)
                if found is not None and type(found) in kinds:
                    place[0].adaptations += 1
                    return untyped(found, place)
        raise wrong(value, place, expected, advice)
    return convert


def _through(kind: type, mode: Mode, form: Form, inner: Convert = untyped) -> Convert:
    """Convert a class whose form turns its instances into values that `inner` converts."""
    exact = type(Path()) if kind is Path else kind
    advice = f"send {form.expected}" if form.expected else "correct it"

    def write(value: Any, place: Place) -> Any:
        if type(value) is not exact:
            if not (mode.extended and isinstance(value, (form.similar, kind))):
                raise wrong(value, place, f"of type {kind.__name__}")
            place[0].allow(value, kind)
        try:
            return inner(form.write(value), place)
        except Exception as error:      # noqa: BLE001  # user code may raise anything
            raise failed(value, place, error) from None

    def read(data: Any, place: Place) -> Any:
        try:
            if not isinstance(data, form.json_types):
                raise wrong(data, place, f"the JSON form of type {kind.__name__}", advice)
            return form.read(inner(data, place))
        except Exception as error:      # noqa: BLE001  # user code may raise anything
            if mode.extended and form.read_other:
                with contextlib.suppress(Exception):
                    place[0].adaptations += 1
                    return form.read_other(data)
            raise failed(data, place, error, advice) from None
    return write if mode.writing else read


def _subclass(kind: Any, base: Any, args: tuple[Any, ...], mode: Mode) -> Convert:
    """Convert a class such as Counter or SafeString, which takes an instance of its base."""
    def create(value: Any) -> Any:
        if kind is defaultdict:
            return kind((typing.get_origin(args[-1]) or args[-1]) if args else None, value)
        return kind(value)

    def write(value: Any) -> Any:
        back = create(plain := str.__str__(value) if base is str else base(value))
        for name in ("__dict__", "default_factory", "maxlen"):
            if type(value) is kind and getattr(value, name, None) != getattr(back, name, None):
                raise ValueError(f"its {name} would be lost, so use a {base.__name__}")
        return plain
    return _through(kind, mode, Form(write, create, object, ""),
                    of(base[args] if args and issubclass(base, list | abc.Set | dict) else base,
                       mode))


def _model(kind: Any, mode: Mode) -> Convert:
    if not hasattr(kind, "model_validate_json"):
        options = {"mode": "json"} if len(inspect.signature(kind.model_dump).parameters) > 1 else {}
        return _through(kind, mode, Form(lambda model: model.model_dump(**options),
                                         kind.model_validate, object, ""))
    generic = getattr(kind, "__pydantic_generic_metadata__", {}).get("origin") or ()
    return _through(kind, mode, Form(_unchanged, _unchanged, object, "", similar=generic),
                    functools.partial(models.write, kind) if mode.writing else
                    functools.partial(models.read, kind, mode.extended, mode.skips_unknown))


def _literal(choices: tuple[Any, ...], mode: Mode) -> Convert:
    kinds, expected = list(dict.fromkeys(map(type, choices))), f"one of {show(choices)}"

    def convert(inner: Convert, value: Any, place: Place) -> Any:
        result = inner(value, place)
        chosen = value if mode.writing else result
        if (type(chosen), chosen) not in zip(map(type, choices), choices, strict=True):
            raise wrong(value, place, expected)
        return result

    # The union alone would read the member in Literal["a", Color.RED] as a str.
    options = [_union(kinds, mode), *(of(kind, mode) for kind in kinds[1:] if mode.extended)]
    return _first_fit(*(functools.partial(convert, option) for option in options))


def _union(kinds: abc.Sequence[Any], mode: Mode) -> Convert:
    """Use the first member that fits by the basic rules, or else the one that needs the fewest
    adaptations. A number, a bool or None prefers its own type."""
    basic, members = (tuple(dict.fromkeys(of(kind, each) for kind in kinds if kind is not NoneType))
                      for each in (mode.basic, mode))
    rounds = (basic, members) if mode.extended else (basic,)
    exact = {kind for kind in PLAIN if kind in kinds and kind is not str}
    exact |= {Number} if float in exact else set()
    names = " or ".join(dict.fromkeys(
        getattr(kind, "__name__", str(kind)).replace("NoneType", "None") for kind in kinds))
    if len(members) == 1:
        return lambda value, place: (untyped if type(value) in exact else members[0])(value, place)

    def attempt(tried: tuple[Convert, ...], value: Any, place: Place) -> tuple[int, Any]:
        """Return the number of adaptations and the result, which may be a Misfit."""
        fits, misfits = [], []
        for member in tried:
            place[0].adaptations = 0
            try:
                result = member(value, place)
            except Misfit as misfit:
                misfits.append(misfit.args)
                continue
            if tried is basic or not place[0].adaptations:
                return 0, result
            fits.append((place[0].adaptations, result))
        if fits:
            best, *others = sorted(fits, key=lambda fit: fit[0])
            if mode.writing or all(fit[0] > best[0] or fit == best for fit in others):
                return best
            return 0, Misfit(value, place, f"could be {names}; send the exact form of one of them")
        deepest = max(misfits, key=lambda args: args[1][1], default=None)
        return 0, (Misfit(*deepest) if deepest and deepest[1][1] > place[1]
                   else wrong(value, place, f"a valid {names}"))

    def convert(value: Any, place: Place) -> Any:
        if type(value) in exact:
            return untyped(value, place)
        # Without the cache, nested unions would retry their members in exponential time.
        is_flat = type(value) in ATOMS or (type(value) in (list, dict)
                                           and ATOMS.issuperset(map(type, parts_of(value))))
        cache, before = {} if is_flat else place[0], place[0].adaptations
        for tried in rounds:
            if (key := (id(value), tried)) not in cache:
                cache[key] = (*attempt(tried, value, place), value)
            count, result, _ = cache[key]
            if not isinstance(result, Misfit):
                place[0].adaptations = before + count
                return result
        raise Misfit(*result.args)
    return convert


def _first_fit(*options: Convert) -> Convert:
    """Use the first converter that fits, or else raise the error of the first."""
    def convert(value: Any, place: Place) -> Any:
        misfits, before = [], place[0].adaptations
        for option in options:
            try:
                return option(value, place)
            except Misfit as misfit:
                misfits.append(misfit.args)
                place[0].adaptations = before
        raise Misfit(*misfits[0])
    return convert


def _empty(kind: type, data: Any) -> Any:
    """Go writes an empty collection as null. PHP and Lua do not tell [] from {}."""
    if data not in (None, [], {}):
        raise ValueError("it is not empty")
    return kind()


def _collection(kind: type, annotated: type, args: tuple[Any, ...], mode: Mode) -> Convert:
    is_fixed = kind is tuple and args and args[-1] is not ...
    parts = [of(arg, mode) for arg in (args if is_fixed else args[:1] or [Any])]

    def items(value: Any, place: Place) -> list[Any]:
        if type(value) not in _COLLECTIONS and (
                isinstance(value, str | bytes | abc.Mapping) or not isinstance(value, abc.Sized)):
            raise wrong(value, place, "a list of items", "convert it with list()")
        if is_fixed and len(value) != len(parts):
            raise wrong(value, place, f"a tuple of {len(parts)} items")
        done = [parts[index if is_fixed else 0](item, below(place, index))
                for index, item in numbered(value, place)]
        # Equal sets give equal messages, in every process.
        return sorted(done, key=repr) if isinstance(value, (set, frozenset)) and done[1:] else done
    return _through(kind, mode, Form(_unchanged, kind, list, "an array",
                                     not is_fixed and functools.partial(_empty, kind), annotated),
                    items)


def _mapping(annotated: type, args: tuple[Any, ...], mode: Mode) -> Convert:
    """A key whose JSON form is not a string is sent as the text of that form."""
    keys, values = of(args[0], mode), of(args[-1], mode)

    def write_key(key: Any, place: Place) -> str:
        return data if type(data := keys(key, place)) is str else json.dumps(data)

    def parsed(read: Convert, key: str, place: Place) -> Any:
        try:
            data = loads(key)
        except ValueError as error:
            raise failed(key, place, error) from None
        return read(data, place)

    basic = of(args[0], mode.basic)
    convert_key = write_key if mode.writing else keys if args[0] is str else _first_fit(*(
        option for read in ([keys] if isinstance(basic, Unsupported) else [basic, keys])
        for option in (read, functools.partial(parsed, read))))

    def items(value: Any, place: Place) -> dict[Any, Any]:
        return {convert_key(key, place): values(item, below(place, key))
                for key, item in items_of(value, place)}
    return _through(dict, mode, Form(_unchanged, _unchanged, dict, "an object",
                                     functools.partial(_empty, dict), annotated), items)


def _record(kind: Any, args: tuple[Any, ...], mode: Mode) -> Convert:
    """Convert a dataclass, a NamedTuple or a TypedDict, as an object with its fields."""
    declared, inherited = hints.field_hints(kind), hints.inherited_hints(kind)
    fields = dataclasses.fields(kind) if dataclasses.is_dataclass(kind) else ()
    late = [field.name for field in fields if not field.init]
    defaults = getattr(kind, "_field_defaults", {field.name: field.default for field in fields})
    is_dict, aliases = hasattr(kind, "__total__"), models.keywords_of(kind)
    names = dict.fromkeys(declared if is_dict else getattr(kind, "_fields", defaults))
    required = [name for name in getattr(kind, "__required_keys__", ())
                if getattr(typing.get_origin(declared[name]), "__name__", "") != "NotRequired"]

    @functools.cache        # at its first use, because a record may contain itself
    def part(name: str) -> Convert:
        def build(hint: Any, rules: Mode) -> Convert:
            if rules.extended and "typing.Self" in repr(hint):
                rules = rules._replace(record=kind[args] if args else kind)
            return with_default(hints.substituted(hint, kind, args), rules, defaults.get(name, ...))

        if name not in inherited:
            return build(declared.get(name, Any), mode)
        # By the basic rules, any plain JSON fits a base's type variable. It still does, unless the
        # task would get a dict in place of an instance.
        return _first_fit(build(inherited[name], mode._replace(extended=True)),
                          build(None if hints.has_class(inherited[name]) else declared[name], mode))

    def misfit(given: Any, place: Place, reason: str) -> Misfit:
        return Misfit(given, place, f"does not fit, as {kind.__name__} {reason}; correct it")

    def items(given: dict[Any, Any], place: Place) -> dict[str, Any]:
        if not given.keys() <= names.keys():
            unknown = [name for name in given if name not in names]
            if not mode.skips_unknown:
                raise misfit(given, place, f"has no field {show(unknown[0])}")
            place[0].adaptations += len(unknown)
        for name in required:
            if name not in given:
                raise misfit(given, place, f"needs the field {name!r}")
        return {name: part(name)(item, below(place, name))
                for name, item in given.items() if name in names}

    def write(record: Any) -> dict[str, Any]:
        if type(record) is not kind and fields and len(dataclasses.fields(record)) > len(fields):
            raise TypeError(f"it has more fields than {kind.__name__}")
        return {name: getattr(record, name) for name in names}

    def create(given: dict[str, Any]) -> Any:
        if not (late or aliases):
            return kind(**given)
        record = kind(**{aliases.get(name, name): item for name, item in given.items()
                         if name not in late})
        for name in given.keys() & late:
            object.__setattr__(record, name, given[name])
        return record

    expected = f"an object with the fields {show(list(names))}"
    if is_dict:
        return _through(dict, mode, Form(dict, dict, dict, expected), items)
    return _through(kind, mode, Form(write, create, dict, expected), items)
