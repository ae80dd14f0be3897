"""The converters of collections, which are JSON arrays, and of mappings, which are JSON objects.

`conversion.py` defines the terms. In both kinds of converter, `annotated` is the class in the
annotation, such as Sequence. A writer accepts any instance of it by the extended rules.
"""

import functools
import json
from collections import abc
from typing import Any

from raftnet.input.dicts import DICTS, FrozenDict
from raftnet.tasks.serialization.classes import form_converter, unchanged
from raftnet.tasks.serialization.conversion import (
    Convert,
    Mode,
    Place,
    as_misfit,
    descend,
    mismatch,
)
from raftnet.tasks.serialization.plainjson import checked_enumerate, checked_items
from raftnet.tasks.serialization.scalars import Form, loads
from raftnet.tasks.serialization.unions import first_fit

# The class as which a collection arrives, by its annotated class.
ARRIVES_AS: dict[type, type] = {
    tuple: tuple,
    frozenset: frozenset,
    set: set,
    abc.Set: set,
    list: list,
    abc.Sequence: list,
    abc.MutableSequence: list,
    abc.Collection: list,
    abc.Iterable: list,
}


def collection_converter(
    kind: type,
    annotated: type,
    item_converters: list[Convert],
    mode: Mode,
    *,
    has_fixed_length: bool,
) -> Convert:
    """Return the converter of a collection that arrives as the class `kind`.

    A tuple with a fixed length has a converter for each item. Any other collection has one
    converter for all items.
    """

    def convert_items(items: Any, place: Place) -> list[Any]:
        if type(items) not in ARRIVES_AS:
            is_text_or_mapping = isinstance(items, str | bytes | abc.Mapping)
            if is_text_or_mapping or not isinstance(items, abc.Sized):  # such as a generator
                raise mismatch(items, place, "a list of items", advice="convert it with list()")
        if has_fixed_length:
            if len(items) != len(item_converters):
                raise mismatch(items, place, f"a tuple of {len(item_converters)} items")
            converted = [
                item_converters[index](item, descend(place, index))
                for index, item in checked_enumerate(items, place)
            ]
        else:
            convert_item = item_converters[0]
            converted = [
                convert_item(item, descend(place, index))
                for index, item in checked_enumerate(items, place)
            ]
        if isinstance(items, (set, frozenset)) and len(converted) > 1:
            converted.sort(key=repr)  # so equal sets give equal messages, in every process
        return converted

    read_foreign = None
    if not has_fixed_length:
        read_foreign = functools.partial(_read_foreign_empty, kind)
    form = Form(
        write=unchanged,
        read=kind,
        json_types=list,
        expected="an array",
        read_foreign=read_foreign,
        similar=annotated,
    )
    return form_converter(kind, mode, form, convert_items)


def mapping_converter(
    annotated: type, convert_key: Convert, convert_value: Convert, mode: Mode
) -> Convert:
    """Return the converter of a mapping, which arrives as a dict, or as a frozendict if that is
    the annotated class."""

    def convert_items(mapping: Any, place: Place) -> dict[Any, Any]:
        return {
            convert_key(key, place): convert_value(value, descend(place, key))
            for key, value in checked_items(mapping, place)
        }

    kind: type = dict
    read = unchanged
    if annotated is FrozenDict:
        kind = read = FrozenDict
    form = Form(
        write=unchanged,
        read=read,
        json_types=dict,
        expected="an object",
        read_foreign=functools.partial(_read_foreign_empty, kind),
        similar=(annotated, DICTS),
    )
    return form_converter(kind, mode, form, convert_items)


def key_writer(write: Convert) -> Convert:
    """Return a writer of a dict's keys, which must be strings in JSON: the key 1 becomes "1"."""

    def write_key(key: Any, place: Place) -> str:
        data = write(key, place)
        if type(data) is str:
            return data
        return json.dumps(data)

    return write_key


def key_reader(readers: list[Convert]) -> Convert:
    """Return a reader of a dict's keys. For the key "1", each reader tries "1", and then 1."""
    options: list[Convert] = []
    for read in readers:
        options.append(read)
        options.append(functools.partial(_read_parsed_key, read))
    return first_fit(*options)


def _read_parsed_key(read: Convert, key: str, place: Place) -> Any:
    try:
        data = loads(key)
    except ValueError as error:
        raise as_misfit(key, place, error) from None
    return read(data, place)


def _read_foreign_empty(kind: type, data: Any) -> Any:
    """Read null, [] or {} as an empty `kind`.

    Go writes null for a nil slice or map, and PHP and Lua do not tell [] from {}.
    """
    if data not in (None, [], {}):
        raise ValueError("it is not empty")
    return kind()
