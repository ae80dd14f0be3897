"""Checks that a value is plain JSON, or that it has arrived unchanged, and says where it is not."""

import dataclasses
import functools
import itertools
import math
import numbers
import re
import reprlib
from collections import abc, deque
from datetime import datetime
from typing import Any

from raftnet.tasks.serialization.scalars import Number

DEPTH_MAX = 100         # fixed, so that a worker's stack has room for whatever was enqueued
HANDLES: dict[str, type] = {}       # see values.add_handle
ATOMS = {str, int, float, bool, type(None)}
COLLECTIONS = (list, tuple, deque, set, frozenset)
_ITEMS_MAX = 1 << 20        # more cannot fit into a message
_EACH_STR = itertools.repeat(str)
_INT_LIMIT = 10 ** 4300     # the json module refuses more digits
_SURROGATE = re.compile(r"[\ud800-\udfff]")


class Conversion(dict[tuple[int, Any], Any]):
    """The state of converting one value. Each key starts with the id of a part, and its entry keeps
    that part alive. `adaptations` counts the parts that did not have their exact class or form."""

    adaptations = 0
    has_models = False

    def allow(self, value: Any, kind: type) -> None:
        """Tell `compare` that the value may arrive as this class."""
        self[id(value), kind] = value
        self.adaptations += 1


# A part's conversion, depth and key, and the place of its container.
Place = tuple[Conversion, int, Any, Any]
Convert = abc.Callable[[Any, Place], Any]


class Misfit(Exception):
    """Its arguments are a value, its place, and the rest of a sentence about it."""

    def as_type_error(self, what: str) -> TypeError:
        """Return the one-line error for the user, in which `what` names the whole value."""
        (value, place, rule), keys = self.args, list[Any]()
        while place[1]:
            keys.insert(0, place[2])
            place = place[3]
        path = "".join(f"[{show(key)}]" for key in keys[:8]) + "..." * (len(keys) > 8)
        text = " ".join(f"{what}: {show(value)}{path and ' at ' + path} {rule}".split())
        return TypeError(text.encode(errors="backslashreplace").decode())


def show(value: Any) -> str:
    """Return a short repr."""
    short = reprlib.Repr()
    short.maxlevel, short.maxstring, short.maxother = 2, 60, 120
    try:
        return short.repr(value)
    except Exception:       # noqa: BLE001  # user code may raise anything
        return f"a value of type {type(value).__name__}"


def wrong(value: Any, place: Place, expected: str, advice: str = "convert it") -> Misfit:
    return Misfit(value, place, f"is not {expected}; {advice}, or change the annotation")


def failed(value: Any, place: Place, error: Exception, advice: str = "correct it") -> Misfit:
    return error if isinstance(error, Misfit) else Misfit(
        value, place, f"cannot be converted ({type(error).__name__}: {error!s:.300}); {advice}, or "
                      "change the annotation")


def below(place: Place, key: Any) -> Place:
    """Return the place of an item or field."""
    if place[1] >= DEPTH_MAX:
        raise Misfit(key, place, f"is nested more than {DEPTH_MAX} levels deep, or in a cycle; "
                                 "flatten the value")
    return place[0], place[1] + 1, key, place


def as_builtin(value: Any, place: Place) -> Any:
    """Return the str, int, float, list or dict that equals an instance of a subclass, or None."""
    found: Any
    if issubclass(type(value), str):
        found = str.__str__(value)      # str() would return the name of an enum's member
    elif isinstance(value, numbers.Integral) and hasattr(value, "__index__"):
        found = int(value)
    elif isinstance(value, numbers.Real) and not isinstance(value, numbers.Rational):
        found = untyped(float(value), place)
    elif isinstance(value, list | abc.Mapping):
        found = list(value) if isinstance(value, list) else dict(value.items())
    else:
        return None
    place[0][id(type(value)), type(found)] = value      # allows it for the whole class
    return found if value == found else None


def numbered(items: Any, place: Place) -> abc.Iterable[tuple[int, Any]]:
    """Enumerate a collection. Raises Misfit for one such as range(10 ** 9)."""
    if type(items) not in COLLECTIONS and len(items) > _ITEMS_MAX:
        raise Misfit(items, place, f"has more than {_ITEMS_MAX} items; send it in pieces")
    return enumerate(items)


def items_of(mapping: abc.Mapping[Any, Any], place: Place) -> abc.ItemsView[Any, Any]:
    """Return the items. Raises Misfit if they are not all of its data, as in Django's QueryDict."""
    if type(mapping) is not dict and as_builtin(mapping, place) is None:
        raise wrong(mapping, place, "equal to a dict of its items", "pass a plain dict")
    return mapping.items()


def untyped(value: Any, place: Place) -> Any:
    """Return a value that has no annotation as new plain JSON."""
    kind = type(value)
    if kind is str:
        if value.isascii() or not _SURROGATE.search(value):
            return value
        raise Misfit(value, place, "has a lone surrogate, so it is not Unicode; send bytes")
    if kind is int or kind is float:
        if math.isfinite(value) if kind is float else abs(value) < _INT_LIMIT:
            return value
        raise Misfit(value, place, "is not a number that JSON can hold; send it as text")
    if value is None or kind is bool:
        return value
    if kind is list or kind is tuple:
        if kind is tuple:
            place[0].allow(value, list)
        return [untyped(item, below(place, index)) for index, item in enumerate(value)]
    if kind is dict and all(map(isinstance, value, _EACH_STR)):
        return {untyped(key, place): untyped(item, below(place, key))
                for key, item in value.items()}
    if kind is Number:
        return untyped(float(value), place)
    if kind is not dict and (builtin := as_builtin(value, place)) is not None:
        return untyped(builtin, place)
    raise Misfit(value, place, "is not plain JSON, and has no annotation that can be resolved "
                               "at run time; annotate its type, or convert it")


@functools.lru_cache(1024)
def _layout(kind: Any) -> tuple[bool, list[str] | None]:
    """Return whether a class is a model, and its field names if it is a dataclass."""
    if dataclasses.is_dataclass(kind):
        return False, [field.name for field in dataclasses.fields(kind)]
    return hasattr(kind, "__pydantic_fields_set__"), None


def is_model(value: Any) -> bool:
    """Return whether the value is an instance of a pydantic model."""
    return _layout(value.__class__)[0]


def is_root_model(value: Any) -> bool:
    return getattr(type(value), "__pydantic_root_model__", False)


def fields_of(value: Any) -> dict[str, Any]:
    """Return the fields of a model or dataclass by name. Other values have none."""
    model, names = _layout(value.__class__)
    if model:
        return vars(value) | (value.__pydantic_extra__ or {})
    return {name: getattr(value, name, None) for name in names} if names else {}


def parts_of(value: Any) -> abc.Collection[Any]:
    """Return the items of a collection, or the values of a dict, model or dataclass."""
    if isinstance(value, COLLECTIONS):
        return value
    return dict.values(value if isinstance(value, dict) else fields_of(value))


def paired(sent: Any, back: abc.Collection[Any]) -> abc.Iterable[Any]:
    """Return the items of `sent` in the order of the equal items of `back`, or ... for none."""
    if not isinstance(sent, (set, frozenset)):
        return sent
    twins = {item: item for item in sent}
    return [twins.get(item, ...) if isinstance(item, abc.Hashable) else ... for item in back]


def compare(sent: Any, back: Any, place: Place) -> None:
    """Raise Misfit unless the values are equal, and each part has kept its class or a base."""
    kind: Any = type(back)
    model, names = _layout(kind)
    pairs: abc.Iterable[tuple[Any, Any, Any]] = ()
    if not (isinstance(sent, kind) or (id(sent), kind) in place[0]
            or (id(type(sent)), kind) in place[0]):
        same = False
    elif names is not None:
        if kind in HANDLES.values():
            return
        same = type(sent) is kind or sent == back
        pairs = [(name, getattr(sent, name), getattr(back, name)) for name in names]
    elif model:
        if not (same := sent == back):      # look for the field that differs
            fields = fields_of(back)
            pairs = [(name, part, fields.get(name, part)) for name, part in fields_of(sent).items()]
    elif isinstance(back, dict):
        if same := len(sent) == len(back):
            pairs = zip([*sent, *sent], [*sent, *sent.values()], [*back, *back.values()])
    elif isinstance(back, (set, frozenset)):
        if same := sent == back:
            pairs = zip(back, paired(set(sent), back), back)
    elif isinstance(back, COLLECTIONS):
        items = paired(sent, back)
        if same := len(sent) == len(back) and (items is sent or ... not in items):
            pairs = zip(range(len(back)), items, back)
    else:
        same = _is_equal(sent, back)
    for key, part, part_back in pairs:
        if part is not part_back:
            compare(part, part_back, (place[0], place[1] + 1, key, place))
    if not same:
        raise Misfit(sent, place, _change(sent, back))


def _is_equal(sent: Any, back: Any) -> bool:
    if isinstance(back, datetime):      # in a repeated hour, == is false for two zone objects
        return sent == back or sent.isoformat() == back.isoformat()
    return sent == back or (type(sent) is type(back) and type(sent).__eq__ is object.__eq__
                            and vars(sent) == vars(back))


def _change(sent: Any, back: Any) -> str:
    if hasattr(sent, "get_secret_value"):
        return ("is a secret, and all readers of the queue could see it; pass an id with which the "
                "task looks it up, or pass get_secret_value() and annotate its type")
    if type(sent) is type(back) and show(sent) == show(back):
        return "would not be equal after its arrival; pass its data as plain fields, or as text"
    return (f"would arrive as the {type(back).__name__} {show(back)}; convert it, or change the "
            "annotation")
