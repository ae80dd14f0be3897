"""Converts between Python values and plain JSON values, as their annotations say.

Each annotation has a writer and a reader, which are built once. `encode` also reads what it wrote
and compares the result, so no writer needs to know all the ways in which a value could change.
"""

import base64
import dataclasses
import enum
import functools
import inspect
import json
import math
import re
import reprlib
import sys
import typing
from collections import abc
from datetime import date, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from types import NoneType, SimpleNamespace, UnionType
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

SCALARS: dict[str, type] = {
    kind.__name__: kind for kind in (UUID, Decimal, datetime, date, timedelta, Path, bytes)}
HANDLES: dict[str, type] = {}       # see add_handle
DEPTH_MAX = 100         # fixed, so that a worker's stack has room for whatever was enqueued
# annotationlib.Format.FORWARDREF: an undefined name must not hide the other annotations.
FORWARDREF = 3 if sys.version_info >= (3, 14) else None

# A place is the cache of one conversion, followed by the keys that lead to a value.
_Place = tuple[Any, ...]
_Convert = abc.Callable[[Any, _Place], Any]
_PLAIN = (NoneType, bool, int, float, str)
_INT_LIMIT = 10 ** 4300     # the json module refuses more digits
_SURROGATE = re.compile(r"[\ud800-\udfff]")
_DURATION = re.compile(r"(-?)P(?=.)(?:(\d+)D)?(?:T(?=.)(?:(\d+)H)?(?:(\d+)M)?(?:([\d.]+)S)?)?")
_COLLECTIONS = {tuple: tuple, frozenset: frozenset, set: set, abc.Set: set} | dict.fromkeys(
    (list, abc.Sequence, abc.MutableSequence, abc.Collection, abc.Iterable), list)


class _Misfit(Exception):
    """Its arguments are a value, its place, and the rest of a sentence about it."""


def encode(value: Any, annotation: Any, what: str) -> Any:
    """Return the value as new plain JSON; raise TypeError unless `decode` would restore it."""
    return converter(annotation, what, writing=True)(value)


def decode(data: Any, annotation: Any, what: str) -> Any:
    """Return the new value that this JSON stands for; raise TypeError if it does not fit."""
    return converter(annotation, what, writing=False)(data)


def encode_by_class(value: Any, what: str, depth: int = 0) -> Any:
    """Return a value that has no annotation as plain JSON, with each part's class as its type."""
    if depth > DEPTH_MAX:
        raise TypeError(f"{what} is nested more than {DEPTH_MAX} levels deep, or in a cycle; "
                        "flatten the value")
    inner = functools.partial(encode_by_class, what=what, depth=depth + 1)
    if type(value) in (list, tuple, set, frozenset):
        return list(map(inner, value))
    if isinstance(value, dict):
        keys = [key if type(key) is str else json.dumps(key) for key in map(inner, value)]
        if len(set(keys)) < len(keys):
            raise TypeError(f"{what}: two keys of {_show(value)} are equal in JSON; rename one")
        return dict(zip(keys, map(inner, value.values()), strict=True))
    return encode(value, Path if isinstance(value, Path) else type(value), what)


def add_handle(kind: type, write: abc.Callable[[Any], Any], read: abc.Callable[[Any], Any]) -> None:
    """Give a JSON form to a class that refers to a job. Its other attributes need not arrive."""
    HANDLES[kind.__name__], _FORMS[kind] = kind, (write, read, dict)


def converter(annotation: Any, what: str, writing: bool) -> abc.Callable[[Any], Any]:
    """Return `encode` (if `writing`) or `decode` as a function of the value alone."""
    first, read = _converter(annotation, writing), _converter(annotation, False)
    must_compare = writing and first is not _untyped and annotation not in _PLAIN

    def convert(value: Any) -> Any:
        top: _Place = ({},)
        try:
            result = first(value, top)
            if must_compare:
                _compare(value, read(result, top), top)
            return result
        except Exception as error:      # noqa: BLE001  # user code may raise anything
            part, place, rule = error.args if isinstance(error, _Misfit) else _failed(
                value, top, error).args
        keys = "".join(f"[{_show(key)}]" for key in place[1:9]) + "..." * (len(place) > 9)
        text = " ".join(f"{what}: {_show(part)}{keys and ' at ' + keys} {rule}".split())
        raise TypeError(text.encode(errors="backslashreplace").decode())
    return convert


def resolve(annotation: Any, module_names: dict[str, Any], owner: Any) -> Any:
    """Evaluate an annotation of a function or class. One that cannot be evaluated is Any."""
    names = {each.__name__: each for each in getattr(owner, "__type_params__", ())}
    if isinstance(owner, type):
        names = {**vars(owner), **module_names, owner.__name__: owner, **names}
    try:
        holder = SimpleNamespace(__annotations__={"it": annotation})
        return typing.get_type_hints(holder, module_names, names, include_extras=True)["it"]
    except Exception:       # noqa: BLE001  # user code may raise anything
        return Any


def _show(value: Any) -> str:
    short = reprlib.Repr()
    short.maxlevel, short.maxstring, short.maxother = 2, 60, 120
    try:
        return short.repr(value)
    except Exception:       # noqa: BLE001  # user code may raise anything
        return f"a value of type {type(value).__name__}"


def _wrong(value: Any, place: _Place, expected: str) -> _Misfit:
    return _Misfit(value, place, f"is not {expected}; convert it, or change the annotation")


def _failed(value: Any, place: _Place, error: Exception) -> _Misfit:
    return _Misfit(value, place, f"cannot be converted ({type(error).__name__}: {error!s:.300}); "
                                 "correct it, or change the annotation")


def _below(place: _Place, key: Any) -> _Place:
    if len(place) > DEPTH_MAX:
        raise _Misfit(key, place, f"is nested more than {DEPTH_MAX} levels deep, or in a cycle; "
                                  "flatten the value")
    return (*place, key)


def _compare(sent: Any, back: Any, place: _Place) -> None:
    """Raise _Misfit unless the two values are equal, and have the same types throughout."""
    kind = type(sent)
    pairs: abc.Iterable[tuple[Any, Any, Any]] = ()
    if kind is not type(back) and not (type(back) is list and id(sent) in place[0]):
        same = False
    elif isinstance(sent, list | tuple):
        same, pairs = len(sent) == len(back), zip(range(len(sent)), sent, back, strict=False)
    elif kind is dict:
        same, pairs = len(sent) == len(back), zip(
            [*sent, *sent], [*sent, *sent.values()], [*back, *back.values()], strict=False)
    elif kind in (set, frozenset):
        same, twins = sent == back, {item: item for item in back}
        pairs = ((item, item, twins[item]) for item in sent)
    elif hasattr(kind, "__dataclass_fields__"):
        if kind in HANDLES.values():
            return
        same, pairs = True, ((field.name, getattr(sent, field.name), getattr(back, field.name))
                             for field in dataclasses.fields(sent))
    else:
        same = sent == back or kind.__eq__ is object.__eq__ and vars(sent) == vars(back)
    if not same:
        raise _Misfit(sent, place, f"would arrive as the {type(back).__name__} {_show(back)}; "
                                   "convert it, or change the annotation")
    for key, part, part_back in pairs:
        _compare(part, part_back, (*place, key))


def _untyped(value: Any, place: _Place) -> Any:
    kind = type(value)
    if kind is str:
        if value.isascii() or not _SURROGATE.search(value):
            return value
        raise _Misfit(value, place, "has a lone surrogate, so it is not Unicode; send bytes")
    if kind in _PLAIN:
        if math.isfinite(value) if kind is float else value is None or abs(value) < _INT_LIMIT:
            return value
        raise _Misfit(value, place, "is not a number that JSON can hold; send it as text")
    if kind is list or kind is tuple:
        place[0][id(value)] = value     # tells _compare that it may arrive as a list
        return [_untyped(item, _below(place, index)) for index, item in enumerate(value)]
    if kind is dict and all(type(key) is str for key in value):
        return {_untyped(key, place): _untyped(item, _below(place, key))
                for key, item in value.items()}
    raise _Misfit(value, place, "is not plain JSON, and has no annotation that can be resolved "
                                "at run time; annotate its type, or convert it")


def _write_datetime(value: datetime) -> str:
    zone = getattr(value.tzinfo, "key", None)       # the suffix of RFC 9557
    return value.isoformat() + (f"[{zone}]" if zone else "")


def _read_datetime(data: str) -> datetime:
    text, _, name = data.removesuffix("]").partition("[")
    if len(text) <= len("2030-01-31"):
        raise ValueError("it has no time of day")
    value = datetime.fromisoformat(text)
    if not name:
        return value
    local = value.replace(tzinfo=ZoneInfo(name))
    return local if value.utcoffset() in (None, local.utcoffset()) else value.astimezone(
        local.tzinfo)


def _write_timedelta(value: timedelta) -> str:
    seconds, micros = divmod(abs(value // timedelta.resolution), 10 ** 6)
    return f"{'-' * (value.days < 0)}PT{seconds}{f'.{micros:06}'.rstrip('.0')}S"


def _read_timedelta(data: Any) -> timedelta:
    if type(data) in (int, float):
        return timedelta(seconds=data)
    if not (match := _DURATION.fullmatch(data)):
        raise ValueError("it is neither seconds nor an ISO 8601 duration such as PT90S")
    sign, days, hours, minutes, seconds = match.groups("0")
    whole, _, fraction = seconds.partition(".")
    value = timedelta(int(days), int(whole), int(f"{fraction:0<6.6}"), 0, int(minutes), int(hours))
    return -value if sign else value


# How each type is written and read, and the JSON types that are read.
_FORMS: dict[type, tuple[Any, Any, Any]] = {
    UUID: (str, UUID, str), Path: (str, Path, str),
    Decimal: (str, lambda data: Decimal(str(data)), str | int | float),
    datetime: (_write_datetime, _read_datetime, str),
    date: (date.isoformat, date.fromisoformat, str),
    timedelta: (_write_timedelta, _read_timedelta, str | int | float),
    bytes: (lambda value: base64.b64encode(value).decode(),
            lambda data: base64.b64decode(data, validate=True), str)}


def _converter(annotation: Any, writing: bool) -> _Convert:
    try:
        # Unions are equal in any order, but the order decides which member is read.
        return _cached(annotation, writing, isinstance(annotation, type) or repr(annotation))
    except TypeError:       # it is not hashable
        return _build(annotation, writing)


@functools.lru_cache(4096)
def _cached(annotation: Any, writing: bool, _: object) -> _Convert:
    return _build(annotation, writing)


def _build(annotation: Any, writing: bool) -> _Convert:
    kind, args = typing.get_origin(annotation) or annotation, typing.get_args(annotation)
    name = getattr(kind, "__name__", "")
    if kind is Any or kind is object or isinstance(kind, str | typing.ForwardRef):
        return _untyped
    if kind is None or kind in _PLAIN or kind is typing.LiteralString:
        return _plain(NoneType if kind is None else kind if kind in _PLAIN else str)
    if args and name in ("Annotated", "Final", "Required", "NotRequired", "ReadOnly"):
        return _converter(args[0], writing)
    if isinstance(kind, typing.NewType):
        return _converter(kind.__supertype__, writing)
    if isinstance(kind, typing.TypeVar):
        return _converter(kind.__bound__ or Any, writing)
    if type(kind).__name__ == "TypeAliasType":
        return _lazy(lambda: _substituted(getattr(kind, "__value__", Any), kind, args), writing)
    if kind is typing.Union or kind is UnionType:
        return _union(args, writing)
    if kind is typing.Literal:
        return _literal(args, writing)
    if isinstance(kind, type):
        if kind in _FORMS:
            return _through(kind, writing, *_FORMS[kind])
        if issubclass(kind, enum.Enum):
            inner = _union([type(each.value) for each in kind.__members__.values()], writing)
            return _through(kind, writing, lambda member: member.value, kind, object, inner)
        if hasattr(kind, "model_dump") and hasattr(kind, "model_validate"):
            return _model(kind, writing)
        if any(hasattr(kind, mark) for mark in ("__dataclass_fields__", "_fields", "__total__")):
            return _record(kind, args, writing)
        if kind in _COLLECTIONS:
            is_fixed = kind is tuple and args and args[-1] is not ...
            return _collection(_COLLECTIONS[kind], args or (Any,), bool(is_fixed), writing)
        if kind in (dict, abc.Mapping, abc.MutableMapping):
            return _mapping(args or (Any, Any), writing)

    def unsupported(value: Any, place: _Place) -> Any:
        raise _Misfit(value, place, f"has the annotation {name or annotation}, which has no JSON "
                                    "form; use a dataclass or an id instead")
    return unsupported


def _lazy(annotation: abc.Callable[[], Any], writing: bool) -> _Convert:
    """Build the converter at its first use, because a type may contain itself."""
    built = functools.cache(lambda: _converter(annotation(), writing))
    return lambda value, place: built()(value, place)


def _substituted(annotation: Any, generic: Any, args: tuple[Any, ...]) -> Any:
    """Replace the type variables of `generic` in an annotation with their arguments."""
    given = dict(zip(getattr(generic, "__parameters__", ()), args, strict=False))
    if isinstance(annotation, typing.TypeVar):
        return given.get(annotation, annotation)
    free = typing.get_origin(annotation) and given and getattr(annotation, "__parameters__", ())
    return annotation[tuple(given.get(each, each) for each in free)] if free else annotation


def _plain(kind: type) -> _Convert:
    def convert(value: Any, place: _Place) -> Any:
        if type(value) is kind or kind is float and type(value) is int:
            return _untyped(value, place)
        raise _wrong(value, place, "None" if kind is NoneType else f"a plain {kind.__name__}")
    return convert


def _through(kind: type, writing: bool, write: Any, read: Any, forms: Any,
             inner: _Convert = _untyped) -> _Convert:
    """Convert a class whose instances `write` turns into values that `inner` converts."""
    def convert(value: Any, place: _Place) -> Any:
        if not isinstance(value, kind if writing else forms):
            raise _wrong(value, place, f"{'of' if writing else 'the JSON form of'} type "
                                       f"{kind.__name__}")
        try:
            return inner(write(value), place) if writing else read(inner(value, place))
        except _Misfit:
            raise
        except Exception as error:      # noqa: BLE001  # user code may raise anything
            raise _failed(value, place, error) from None
    return convert


def _model(kind: Any, writing: bool) -> _Convert:
    def read(data: Any) -> Any:     # only from text does a strict model accept a UUID or a date
        return kind.model_validate_json(json.dumps(data))

    def write(model: Any) -> Any:
        data = model.model_dump(mode="json", round_trip=True, by_alias=True)
        try:
            is_restored = read(data) == model
        except ValueError:          # it has aliases that are only for output
            is_restored = False
        return data if is_restored else model.model_dump(mode="json", round_trip=True)

    if hasattr(kind, "model_validate_json"):
        return _through(kind, writing, write, read, object)
    options = {"mode": "json"} if len(inspect.signature(kind.model_dump).parameters) > 1 else {}
    return _through(kind, writing, lambda model: model.model_dump(**options),
                    kind.model_validate, object)


def _literal(choices: tuple[Any, ...], writing: bool) -> _Convert:
    inner = _union([type(choice) for choice in choices], writing)

    def convert(value: Any, place: _Place) -> Any:
        result = inner(value, place)
        chosen = value if writing else result
        if (type(chosen), chosen) not in zip(map(type, choices), choices, strict=True):
            raise _wrong(value, place, f"one of {_show(choices)}")
        return result
    return convert


def _union(kinds: abc.Sequence[Any], writing: bool) -> _Convert:
    """Use the first member that fits. A number, a bool or None prefers its own type."""
    members = dict.fromkeys(_converter(kind, writing) for kind in kinds if kind is not NoneType)
    exact = {kind for kind in _PLAIN if kind in kinds and kind is not str}

    def attempt(value: Any, place: _Place) -> Any:
        misfits = []
        for member in members:
            try:
                return member(value, place)
            except _Misfit as misfit:
                misfits.append(misfit)
        deepest = max(misfits, key=lambda misfit: len(misfit.args[1]), default=None)
        if deepest and (len(misfits) == 1 or len(deepest.args[1]) > len(place)):
            return deepest
        return _wrong(value, place, "a valid " + " or ".join(
            getattr(kind, "__name__", str(kind)).replace("NoneType", "None") for kind in kinds))

    def convert(value: Any, place: _Place) -> Any:
        if type(value) in exact:
            return _untyped(value, place)
        # Without the cache, nested unions would retry their members in exponential time.
        key = (id(value), id(members))
        if key not in place[0]:
            place[0][key] = (attempt(value, place), value)      # the value keeps its id
        if isinstance(result := place[0][key][0], _Misfit):
            raise _Misfit(*result.args)
        return result
    return convert


def _collection(kind: type, args: tuple[Any, ...], is_fixed: bool, writing: bool) -> _Convert:
    parts = [_converter(arg, writing) for arg in (args if is_fixed else args[:1])]

    def items(value: Any, place: _Place) -> list[Any]:
        if is_fixed and len(value) != len(parts):
            raise _wrong(value, place, f"a tuple of {len(parts)} items")
        done = [parts[index if is_fixed else 0](item, _below(place, index))
                for index, item in enumerate(value)]
        # Equal sets give equal messages, in every process.
        return sorted(done, key=repr) if writing and kind in (set, frozenset) else done
    return _through(kind, writing, lambda value: value, kind, list, items)


def _mapping(args: tuple[Any, ...], writing: bool) -> _Convert:
    keys, items = _converter(args[0], writing), _converter(args[-1], writing)

    def convert_key(key: Any, place: _Place) -> Any:
        """A key whose JSON form is not a string is sent as the text of that form."""
        if writing:
            return data if type(data := keys(key, place)) is str else json.dumps(data)
        try:
            return keys(key, place)
        except _Misfit as misfit:
            try:
                return keys(json.loads(key), place)
            except ValueError:
                raise misfit from None

    return _through(dict, writing, lambda value: value, dict, dict, lambda value, place: {
        convert_key(key, place): items(item, _below(place, key)) for key, item in value.items()})


def _record(kind: Any, args: tuple[Any, ...], writing: bool) -> _Convert:
    """Convert a dataclass, a NamedTuple or a TypedDict, as an object with its fields."""
    options: Any = {"format": FORWARDREF} if FORWARDREF else {}
    hints = {name: resolve(hint, getattr(sys.modules.get(base.__module__), "__dict__", {}), base)
             for base in reversed(kind.__mro__)
             for name, hint in inspect.get_annotations(base, **options).items()}
    fields = dataclasses.fields(kind) if dataclasses.is_dataclass(kind) else ()
    late = [field.name for field in fields if not field.init]
    is_dict = hasattr(kind, "__total__")
    names = hints if is_dict else getattr(kind, "_fields", [field.name for field in fields])
    parts = {name: _lazy(functools.partial(_substituted, hints.get(name, Any), kind, args), writing)
             for name in names}
    required = [name for name in getattr(kind, "__required_keys__", ())
                if getattr(typing.get_origin(hints[name]), "__name__", "") != "NotRequired"]

    def items(given: dict[Any, Any], place: _Place) -> dict[str, Any]:
        if wrong := [f"has no field {_show(name)}" for name in given if name not in parts] or [
                f"needs the field {name!r}" for name in required if name not in given]:
            raise _Misfit(given, place, f"does not fit, as {kind.__name__} {wrong[0]}; correct it")
        return {name: parts[name](item, _below(place, name)) for name, item in given.items()}

    def create(given: dict[str, Any]) -> Any:
        record = kind(**{name: item for name, item in given.items() if name not in late})
        for name in given.keys() & late:
            object.__setattr__(record, name, given[name])
        return record

    if is_dict:
        return _through(dict, writing, dict, dict, dict, items)
    return _through(kind, writing, lambda record: {name: getattr(record, name) for name in parts},
                    create, dict, items)
