"""Converts between Python values and plain JSON values, as their annotations say (tasks/values.md).

`encode` also reads what it wrote and compares the result, so no writer needs to know all the ways
in which a value could change.

The parameter `subject` names the value in errors, as in "the argument 'id' of send_mail". A *note*
has the facts that the JSON omits (`notes.py`).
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
from raftnet.tasks.serialization.classes import PLAIN
from raftnet.tasks.serialization.contents import ATOMS, fields_of
from raftnet.tasks.serialization.conversion import (
    CONVERSION,
    Conversion,
    Misfit,
    Mode,
    Place,
    as_misfit,
    descend,
)
from raftnet.tasks.serialization.notes import Note
from raftnet.tasks.serialization.plainjson import (
    checked_enumerate,
    checked_items,
    convert_untyped,
)
from raftnet.tasks.serialization.roundtrip import HANDLES, compare
from raftnet.tasks.serialization.scalars import FORMS, Form

# The classes that steps and events recognize without an annotation, by name. datetime is a subclass
# of date, so it must come first.
SCALARS: dict[str, type] = {
    kind.__name__: kind for kind in (UUID, Decimal, datetime, date, time, timedelta, Path, bytes)
}

WRITING = Mode(writing=True)
READING = Mode(writing=False)
# For results, steps and events, which a newer version of the app may have written.
READING_STORED = Mode(writing=False, skips_unknown=True)

# Encodes or decodes a whole value, given the value and its note. Raises TypeError.
ValueConverter = abc.Callable[[Any, Note | None], Any]


def encode(value: Any, annotation: Any, subject: str, note: Note | None = None) -> Any:
    """Return the value as new plain JSON, and add the facts that the JSON omits to `note`.

    Raises TypeError unless `decode` would restore the value from the JSON and the note.
    """
    return value_converter(annotation, subject, WRITING)(value, note)


def decode(
    data: Any, annotation: Any, subject: str, note: Note | None = None, mode: Mode = READING
) -> Any:
    """Return the new value that the JSON stands for. Raises TypeError if the JSON does not fit."""
    return value_converter(annotation, subject, mode)(data, note)


def add_handle(kind: type, write: abc.Callable[[Any], Any], read: abc.Callable[[Any], Any]) -> None:
    """Register a class that refers to a job, with the functions that write and read its JSON.

    TaskJob is such a class. Its JSON is an object, and its fields are not compared after the round
    trip.
    """
    HANDLES[kind.__name__] = kind
    FORMS[kind] = Form(write, read, json_types=dict, expected="")


def value_converter(
    annotation: Any, subject: str, mode: Mode, default: Any = converters.NO_DEFAULT
) -> ValueConverter:
    """Return a function that does the work of `encode` or `decode`, as the mode says."""
    convert = converters.for_parameter(annotation, mode, default)
    # Plain JSON cannot change on its way, so it needs neither a check nor a note.
    is_plain_class = type(annotation) is type and annotation in PLAIN
    is_plain = is_plain_class or convert is convert_untyped
    read_back = None
    if mode.writing and not is_plain:
        read_back = converters.for_parameter(annotation, READING, default)

    def convert_with_note(value: Any, place: Place, note: Note | None) -> Any:
        result = convert(value, place)
        if is_plain:
            return result
        if read_back is None:  # the value is being decoded
            return notes.restore(result, note)
        new_note = _check_round_trip(value, read_back(result, place), place)
        if new_note and note is not None:
            note.update(new_note)
        return result

    def convert_whole(value: Any, note: Note | None) -> Any:
        """Convert from the top of the value, and turn any error into a TypeError for the user."""
        place = (Conversion(), 0, None, None)
        try:
            if type(value) not in ATOMS and stackroom.is_large(value):
                return stackroom.call_with_room(convert_with_note, value, place, note)
            if is_plain:  # a shortcut for speed
                return convert(value, place)
            return convert_with_note(value, place, note)
        except Exception as error:  # noqa: BLE001  # user code may raise anything
            raise as_misfit(value, place, error).as_type_error(subject) from None

    return convert_whole


def _check_round_trip(sent: Any, received: Any, place: Place) -> Note:
    """Return the note of a value that was written and read. Raises Misfit if it has changed."""
    note = {}
    if place[CONVERSION].has_models:
        note = notes.find(sent, received)
    compare(sent, notes.restore(received, note), place)
    return note


# --- values whose annotation the sender does not know


def encode_by_class(value: Any, subject: str) -> tuple[Any, Note]:
    """Return the JSON and the note of a value, with the class of each part as its annotation."""
    place = (Conversion(), 0, None, None)
    try:
        return stackroom.call_with_room(_write_by_class, value, place)
    except Exception as error:  # noqa: BLE001  # user code may raise anything
        raise as_misfit(value, place, error).as_type_error(subject) from None


def _write_by_class(value: Any, place: Place) -> tuple[Any, Note]:
    """Return the JSON and the note of one part, for `encode_by_class`."""
    kind = type(value)
    is_generic_dataclass = getattr(kind, "__parameters__", ()) and is_dataclass(kind)
    if is_generic_dataclass and kind not in FORMS:
        # The type arguments are unknown, so the annotations of the fields do not help.
        return _write_mapping_by_class(fields_of(value), place)

    # A NamedTuple or an enum's member may also be a tuple, a str or a number, but has its own form.
    has_own_form = hints.is_record(kind) or isinstance(value, Enum)
    if not has_own_form:
        if isinstance(value, list | tuple | deque | range | abc.Set | abc.ValuesView):
            return _write_collection_by_class(value, place)
        if isinstance(value, abc.Mapping):
            return _write_mapping_by_class(value, place)
        if isinstance(value, str | numbers.Real | None):
            return convert_untyped(value, place), {}
        # Write a subclass of a class such as datetime in the form of that class.
        for scalar_class in SCALARS.values():
            if isinstance(value, scalar_class):
                kind = scalar_class
                break

    data = converters.for_annotation(kind, WRITING)(value, place)
    received = converters.for_annotation(kind, READING)(data, place)
    return data, _check_round_trip(value, received, place)


def _write_collection_by_class(collection: Any, place: Place) -> tuple[Any, Note]:
    data = []
    item_notes = []
    for index, item in checked_enumerate(notes.ordered(collection), place):
        item_data, item_note = _write_by_class(item, descend(place, index))
        data.append(item_data)
        item_notes.append(item_note)
    if any(item_notes):
        return data, {"items": item_notes}
    return data, {}


def _write_mapping_by_class(mapping: abc.Mapping[Any, Any], place: Place) -> tuple[Any, Note]:
    data = {}
    note: Note = {}
    for key, item in checked_items(mapping, place):
        json_key, key_note = _write_by_class(key, place)
        if type(json_key) is not str:
            json_key = json.dumps(json_key)
        if json_key in data:
            raise Misfit(mapping, place, "has two keys that are equal in JSON; rename one")
        item_data, item_note = _write_by_class(item, descend(place, key))
        data[json_key] = item_data
        if key_note:
            note.setdefault("keys", {})[notes.label(key)] = key_note
        if item_note:
            note.setdefault("fields", {})[notes.label(key)] = item_note
    return data, note
