"""Notes: the facts about a pydantic model that its JSON omits, such as which fields are unset.

The sender reads its own JSON, and `find` describes how the result differs from the original. The
receiver reads the same JSON, and calls `restore`. docs/internals/details.md has the format.
"""

import base64
import contextlib
import enum
import json
import operator
import zlib
from collections import abc, deque
from datetime import datetime, time
from decimal import Decimal
from typing import Any
from zoneinfo import ZoneInfoNotFoundError

from raftnet.tasks.serialization.roundtrip import (
    ATOMS,
    COLLECTIONS,
    fields_of,
    is_model,
    is_root_model,
    paired,
)
from raftnet.tasks.serialization.scalars import in_zone

Note = dict[str, Any]
FIELD = "raftnet_notes"     # of a message or an event
_PLAIN_BYTES_MAX, _BYTES_MAX = 512, 16 << 20


def find(original: Any, copy: Any, is_same: abc.Callable[[Any, Any], bool] = operator.eq) -> Note:
    """Return the note that turns the copy into the original. `is_same` compares two decimals."""
    enclosing = set()       # a validator may have linked a model to its parent

    def note_of(sent: Any, back: Any, in_model: bool) -> Note:
        if type(back) in ATOMS or sent is back or id(back) in enclosing:
            return {}
        if is_root_model(back):
            return note_of(getattr(sent, "root", None), back.root, True)
        enclosing.add(id(back))
        note: Note = {}
        fields: abc.Iterable[tuple[str, Any, Any]] = ()
        if isinstance(back, datetime | time):
            note["zone"] = _zone(sent) != _zone(back) and _zone(sent)
        elif isinstance(back, Decimal) and isinstance(sent, Decimal):
            note["digits"] = sent.compare_total(back) and is_same(sent, back) and str(sent)
        elif isinstance(back, dict) and isinstance(sent, abc.Mapping):
            labels = list(map(label, back))
            keys = paired(set(sent), back) if sent.keys() == back.keys() else sent
            fields = zip(labels, map(sent.get, keys), back.values())
            note["keys"] = by_name(zip(labels, keys, back), in_model)
        elif isinstance(back, COLLECTIONS) and isinstance(sent, abc.Collection):
            items = [note_of(part, other, in_model) for part, other in _pairs(sent, back)]
            note = {"items": any(items) and items,
                    "tuple": in_model and type(sent) is tuple and type(back) is list}
        else:
            if is_model(back) and is_model(sent):
                in_model, was_set, is_set = True, sent.model_fields_set, back.model_fields_set
                note = {"unset": sorted(is_set - was_set), "set": sorted(was_set - is_set)}
            parts = fields_of(sent)
            fields = [(name, parts.get(name), part) for name, part in fields_of(back).items()]
        note["fields"] = by_name(fields, in_model)
        enclosing.remove(id(back))
        return {name: fact for name, fact in note.items() if fact}

    def by_name(parts: abc.Iterable[tuple[str, Any, Any]], in_model: bool) -> Note:
        return {name: note for name, sent, back in parts if (note := note_of(sent, back, in_model))}
    return note_of(original, copy, False)


def restore(value: Any, note: Note | None) -> Any:
    """Apply a note to a value that was just read. Facts that do not fit its classes are skipped."""
    if not note:
        return value
    fields = note.get("fields", {})
    if is_root_model(value):
        vars(value)["root"] = restore(value.root, note)
    elif isinstance(value, datetime | time) and "zone" in note:
        with contextlib.suppress(ZoneInfoNotFoundError, ValueError):    # the offset is still right
            return in_zone(value, note["zone"])
    elif isinstance(value, Decimal) and "digits" in note:
        return digits if is_close(digits := Decimal(note["digits"]), value) else value
    elif isinstance(value, dict):
        items, keys = list(value.items()), note.get("keys", {})
        value.clear()
        for key, item in items:
            name = label(key)
            value[restore(key, keys.get(name))] = restore(item, fields.get(name))
    elif isinstance(value, COLLECTIONS):
        left = iter(note.get("items", ()))
        items = [restore(item, next(left, None)) for item in ordered(value)]
        kind: Any = tuple if type(value) is list and note.get("tuple") else type(value)
        return deque(items, value.maxlen) if type(value) is deque else getattr(
            kind, "_make", kind)(items)
    else:
        parts = fields_of(value)
        if is_model(value):
            value.model_fields_set.difference_update(note.get("unset", ()))
            value.model_fields_set.update(parts.keys() & note.get("set", ()))
        for name in parts.keys() & fields:
            if (part := restore(parts[name], fields[name])) is parts[name]:
                continue
            if is_model(value):     # an assignment would validate the field, and mark it as set
                (vars(value) if name in vars(value) else value.__pydantic_extra__)[name] = part
            else:
                object.__setattr__(value, name, part)
    return value


def has_zone(note: Note) -> bool:
    """Return whether the note names a time zone, at any depth."""
    return '"zone": "' in json.dumps(note)


def is_close(first: Decimal, second: Decimal) -> bool:
    return float(first) == float(second)


def label(key: Any) -> str:
    """Return a text for a hashable value that is the same in every process."""
    if parts := key if isinstance(key, tuple | frozenset) else fields_of(key).values():
        labels = [f"{len(text)}:{text}" for text in map(label, parts)]
        return ",".join(sorted(labels) if isinstance(key, frozenset) else labels)
    return str(key.value if isinstance(key, enum.Enum) else key)


def ordered(items: Any) -> abc.Collection[Any]:
    """Return a collection's items in the order of a note's `items`."""
    return sorted(items, key=label) if isinstance(items, set | frozenset) else items


def _pairs(sent: Any, back: Any) -> abc.Iterable[tuple[Any, Any]]:
    twins = list(paired(sent, items := ordered(back)))
    return zip(ordered(sent) if any(twin is ... for twin in twins) else twins, items)


def _zone(value: Any) -> str | None:
    return getattr(getattr(value, "tzinfo", None), "key", None)


def pack(note: Note) -> Note | str:
    """Compress a long note, so that it takes little of the room that its value has in a message."""
    if not _PLAIN_BYTES_MAX < len(text := json.dumps(note)) < _BYTES_MAX:
        return note
    return base64.b64encode(zlib.compress(text.encode())).decode()


def unpack(data: Any) -> Note:
    """Reverse `pack`. Raises TypeError."""
    with contextlib.suppress(ValueError, RecursionError, zlib.error):
        if type(data) is str:
            data = json.loads(zlib.decompressobj().decompress(base64.b64decode(data), _BYTES_MAX))
    if data is not None and type(data) is not dict:
        raise TypeError(f"the field {FIELD!r} was not written by raftnet; remove it")
    return data or {}
