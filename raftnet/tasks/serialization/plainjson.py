"""Converts values that have no annotation, and checks that a value stays within JSON's limits.

*Plain JSON* consists of exact instances of str, int, float, bool, None, list, and dict with str
keys.
"""

import itertools
import math
import numbers
import re
from collections import abc
from typing import Any

from raftnet.tasks.serialization.contents import COLLECTIONS
from raftnet.tasks.serialization.conversion import (
    CONVERSION,
    Misfit,
    Place,
    descend,
    mismatch,
)
from raftnet.tasks.serialization.scalars import JsonNumber

_ITEMS_MAX = 1 << 20  # more items cannot fit into a message
_INT_LIMIT = 10**4300  # the json module refuses more digits
_NOT_A_JSON_NUMBER = "is not a number that JSON can hold; send it as text"
_SURROGATE = re.compile(r"[\ud800-\udfff]")
# With this second argument, map(isinstance, ...) checks a dict's keys faster than a loop.
_ALWAYS_STR = itertools.repeat(str)


def convert_untyped(value: Any, place: Place) -> Any:
    """Return a copy of the value as plain JSON. This converter both writes and reads."""
    kind = type(value)
    if kind is str:
        if value.isascii() or not _SURROGATE.search(value):
            return value
        raise Misfit(value, place, "has a lone surrogate, so it is not Unicode; send bytes")
    if kind is int:
        if abs(value) < _INT_LIMIT:
            return value
        raise Misfit(value, place, _NOT_A_JSON_NUMBER)
    if kind is float:
        if math.isfinite(value):
            return value
        raise Misfit(value, place, _NOT_A_JSON_NUMBER)
    if value is None or kind is bool:
        return value
    if kind is list or kind is tuple:
        if kind is tuple:
            place[CONVERSION].allow(value, list)
        return [convert_untyped(item, descend(place, index)) for index, item in enumerate(value)]
    if kind is dict:
        if all(map(isinstance, value, _ALWAYS_STR)):  # other keys lead to the error below
            return {
                convert_untyped(key, place): convert_untyped(item, descend(place, key))
                for key, item in value.items()
            }
    elif kind is JsonNumber:
        return convert_untyped(float(value), place)
    else:
        builtin = as_builtin(value, place)
        if builtin is not None:
            return convert_untyped(builtin, place)
    raise Misfit(
        value,
        place,
        "is not plain JSON, and has no annotation that can be resolved "
        "at run time; annotate its type, or convert it",
    )


def has_surrogate(text: str) -> bool:
    """Return whether the text has a lone surrogate, which UTF-8 cannot encode."""
    return not text.isascii() and _SURROGATE.search(text) is not None


def as_builtin(value: Any, place: Place) -> Any:
    """Return the exact str, int, float, list or dict that equals the value, or None.

    The value may be an instance of a subclass, or of a similar class such as numpy.int64.
    """
    builtin: Any
    if issubclass(type(value), str):
        builtin = str.__str__(value)  # str() would return the name of an enum's member
    elif isinstance(value, numbers.Integral) and hasattr(value, "__index__"):
        builtin = int(value)
    elif isinstance(value, numbers.Real) and not isinstance(value, numbers.Rational):
        builtin = convert_untyped(float(value), place)
    elif isinstance(value, list):
        builtin = list(value)
    elif isinstance(value, abc.Mapping):
        builtin = dict(value.items())
    else:
        return None
    # Let every instance of the value's type arrive as the builtin class.
    place[CONVERSION][id(type(value)), type(builtin)] = value
    if value == builtin:
        return builtin
    return None


def checked_enumerate(items: Any, place: Place) -> abc.Iterable[tuple[int, Any]]:
    """Enumerate a collection. Raises Misfit for a huge lazy collection such as range(10 ** 9)."""
    if type(items) not in COLLECTIONS and len(items) > _ITEMS_MAX:
        raise Misfit(items, place, f"has more than {_ITEMS_MAX} items; send it in pieces")
    return enumerate(items)


def checked_items(mapping: abc.Mapping[Any, Any], place: Place) -> abc.ItemsView[Any, Any]:
    """Return a mapping's items. Raises Misfit if a dict of them would not equal the mapping.

    For example, the items of Django's QueryDict have only the last value of each key.
    """
    if type(mapping) is not dict and as_builtin(mapping, place) is None:
        raise mismatch(mapping, place, "equal to a dict of its items", advice="pass a plain dict")
    return mapping.items()
