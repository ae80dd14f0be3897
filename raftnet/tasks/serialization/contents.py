"""Lists the parts of any Python value: the items of a collection, or the fields of an object.

A *model* is an instance of a pydantic model. This module does not import pydantic.
"""

import dataclasses
import functools
from collections import abc, deque
from typing import Any

from raftnet.input.dicts import FrozenDict

# The classes of JSON's single values, which have no parts.
ATOMS = {str, int, float, bool, type(None)}
COLLECTIONS = (list, tuple, deque, set, frozenset)
# Stands for an item that has no equal item in the other collection.
UNMATCHED: Any = ...


@dataclasses.dataclass(frozen=True, slots=True)
class Layout:
    """Says how to find the fields of a class's instances."""

    is_model: bool
    dataclass_fields: list[str] | None  # the names, or None if the class is not a dataclass


@functools.lru_cache(maxsize=1024)
def layout_of(kind: Any) -> Layout:
    if dataclasses.is_dataclass(kind):
        names = [field.name for field in dataclasses.fields(kind)]
        return Layout(is_model=False, dataclass_fields=names)
    return Layout(is_model=hasattr(kind, "__pydantic_fields_set__"), dataclass_fields=None)


def is_model(value: Any) -> bool:
    return layout_of(value.__class__).is_model


def is_root_model(value: Any) -> bool:
    """Return whether the value is a RootModel, whose JSON is that of its only field, `root`."""
    return getattr(type(value), "__pydantic_root_model__", False)


def fields_of(value: Any) -> dict[str, Any]:
    """Return the fields of a model or dataclass by name. Other values have no fields."""
    layout = layout_of(value.__class__)
    if layout.is_model:
        # __pydantic_extra__ has the undeclared fields of a model with extra="allow".
        return vars(value) | (value.__pydantic_extra__ or {})
    if layout.dataclass_fields:
        return {name: getattr(value, name, None) for name in layout.dataclass_fields}
    return {}


def parts_of(value: Any) -> abc.Collection[Any]:
    """Return the items of a collection, or the values of a dict, model or dataclass."""
    if isinstance(value, COLLECTIONS):
        return value
    if isinstance(value, dict):
        return dict.values(value)
    if isinstance(value, FrozenDict):
        return FrozenDict.values(value)
    return fields_of(value).values()


def aligned(sent: Any, received: abc.Collection[Any]) -> abc.Iterable[Any]:
    """Return the items of `sent` in an order that corresponds to that of `received`.

    A set has no order of its own. So for each received item, the result has the equal item of the
    set, or UNMATCHED. Any other collection is returned as it is.
    """
    if not isinstance(sent, (set, frozenset)):
        return sent
    sent_items = {item: item for item in sent}
    counterparts = []
    for item in received:
        if isinstance(item, abc.Hashable):
            counterparts.append(sent_items.get(item, UNMATCHED))
        else:
            counterparts.append(UNMATCHED)
    return counterparts
