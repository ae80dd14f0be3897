"""Converts between Python values and plain JSON values, as their annotations say (docs/values.md).

`encode` also reads what it wrote and compares the result, so no writer needs to know all the ways
in which a value could change.
"""

import json
import numbers
from collections import abc, deque
from dataclasses import is_dataclass
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from pathlib import Path
from typing import Any
from uuid import UUID

from raftnet.tasks.serialization import converters, hints, notes, stackroom
from raftnet.tasks.serialization.converters import PLAIN, Mode
from raftnet.tasks.serialization.notes import Note
from raftnet.tasks.serialization.roundtrip import (
    ATOMS,
    HANDLES,
    Conversion,
    Misfit,
    Place,
    below,
    compare,
    failed,
    fields_of,
    items_of,
    numbered,
    untyped,
)
from raftnet.tasks.serialization.scalars import FORMS, Form

SCALARS: dict[str, type] = {
    kind.__name__: kind for kind in (UUID, Decimal, datetime, date, time, timedelta, Path, bytes)}
WRITING, READING = Mode(True), Mode(False)
# For results, steps and events, which a newer version of the app may have written.
READING_STORED = Mode(False, skips_unknown=True)
Converter = abc.Callable[[Any, Note | None], Any]


def encode(value: Any, annotation: Any, what: str, note: Note | None = None) -> Any:
    """Return the value as new plain JSON, and add to `note` what the JSON omits. Raises TypeError
    unless `decode` would restore the value from both."""
    return converter(annotation, what, WRITING)(value, note)


def decode(data: Any, annotation: Any, what: str, note: Note | None = None,
           mode: Mode = READING) -> Any:
    """Return the new value that this JSON stands for; raise TypeError if it does not fit."""
    return converter(annotation, what, mode)(data, note)


def add_handle(kind: type, write: abc.Callable[[Any], Any], read: abc.Callable[[Any], Any]) -> None:
    """Give a JSON form to a class that refers to a job. Its other attributes need not arrive."""
    HANDLES[kind.__name__], FORMS[kind] = kind, Form(write, read, dict, "")


def converter(annotation: Any, what: str, mode: Mode, default: Any = ...) -> Converter:
    """Return `encode` or `decode` as a function of the value and its note."""
    first = converters.with_default(annotation, mode, default)
    is_plain = first is untyped or type(annotation) is type and annotation in PLAIN
    read = (converters.with_default(annotation, READING, default) if mode.writing and not is_plain
            else None)

    def whole(value: Any, top: Place, note: Note | None) -> Any:
        result = first(value, top)
        if read is None:
            return result if is_plain else notes.restore(result, note)
        if (found := _checked(value, read(result, top), top)) and note is not None:
            note |= found
        return result

    def convert(value: Any, note: Note | None) -> Any:
        top = (Conversion(), 0, None, None)
        try:
            if type(value) not in ATOMS and stackroom.is_large(value):
                return stackroom.call(whole, value, top, note)
            return first(value, top) if is_plain else whole(value, top, note)
        except Exception as error:      # noqa: BLE001  # user code may raise anything
            raise failed(value, top, error).as_type_error(what) from None
    return convert


def _checked(sent: Any, back: Any, place: Place) -> Note:
    """Return the note of a value that was written and read. Raises Misfit if it has changed."""
    note = notes.find(sent, back) if place[0].has_models else {}
    compare(sent, notes.restore(back, note), place)
    return note


def encode_by_class(value: Any, what: str) -> tuple[Any, Note]:
    """Return the JSON and the note of a value without annotation. Each part's class is its type."""
    top = (Conversion(), 0, None, None)
    try:
        return stackroom.call(_by_class, value, top)
    except Exception as error:      # noqa: BLE001  # user code may raise anything
        raise failed(value, top, error).as_type_error(what) from None


def _by_class(value: Any, place: Place) -> tuple[Any, Note]:
    kind = type(value)
    if getattr(kind, "__parameters__", ()) and is_dataclass(kind) and kind not in FORMS:
        return _mapping_by_class(fields_of(value), place)       # its type arguments are unknown
    if not (hints.is_record(kind) or isinstance(value, Enum)):
        if isinstance(value, list | tuple | deque | range | abc.Set | abc.ValuesView):
            items = [_by_class(item, below(place, index))
                     for index, item in numbered(notes.ordered(value), place)]
            found = [note for _, note in items]
            return [data for data, _ in items], {"items": found} if any(found) else {}
        if isinstance(value, abc.Mapping):
            return _mapping_by_class(value, place)
        if isinstance(value, str | numbers.Real | None):
            return untyped(value, place), {}
        kind = next((each for each in SCALARS.values() if isinstance(value, each)), kind)
    data = converters.of(kind, WRITING)(value, place)
    return data, _checked(value, converters.of(kind, READING)(data, place), place)


def _mapping_by_class(value: abc.Mapping[Any, Any], place: Place) -> tuple[Any, Note]:
    data, note = {}, Note()
    for key, item in items_of(value, place):
        name, of_key = _by_class(key, place)
        name = name if type(name) is str else json.dumps(name)
        if name in data:
            raise Misfit(value, place, "has two keys that are equal in JSON; rename one")
        data[name], of_item = _by_class(item, below(place, key))
        for fact, found in (("keys", of_key), ("fields", of_item)):
            if found:
                note.setdefault(fact, {})[notes.label(key)] = found
    return data, note
