"""Notes: the facts about a pydantic model that its JSON omits, such as which fields are unset.

The sender reads its own JSON, and `find` describes how the result differs from the original. The
receiver reads the same JSON, and calls `restore`. A note is a dict that follows the structure of
the value, and is empty if nothing differs. For example, {"fields": {"start": {"zone": "UTC"}}} says
that the field `start` has lost the name of its zone. The format is documented
(stored-formats.md, Notes about values).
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

from raftnet.client.values.events import NOTES_FIELD
from raftnet.input.dicts import DICTS, FrozenDict
from raftnet.input.jsonbounds import parse_json
from raftnet.tasks.serialization.contents import (
    ATOMS,
    COLLECTIONS,
    UNMATCHED,
    aligned,
    fields_of,
    is_model,
    is_root_model,
)
from raftnet.tasks.serialization.scalars import in_zone

Note = dict[str, Any]
FIELD = NOTES_FIELD  # the field of a message or an event that has the notes
# The whole note of a call or event whose JSON has tags (`tagged.py`). It is sent as a bare word.
TAGGED: Note = {"tagged": True}
_PACKED_TAGGED = "tagged"
# A note is compressed if the length of its JSON is between these limits.
_UNCOMPRESSED_BYTES_MAX = 512
_UNPACKED_BYTES_MAX = 16 << 20

_CompareDecimals = abc.Callable[[Decimal, Decimal], bool]


# --- finding


def find(sent: Any, received: Any, is_same_number: _CompareDecimals = operator.eq) -> Note:
    """Return the note that turns `received` into `sent`.

    The digits of a decimal are only noted if `is_same_number` is true for its two versions.
    """
    return _Finder(is_same_number).note_of(sent, received, in_model=False)


class _Finder:
    """Walks through a sent and a received value together.

    `in_model` is true for the parts of a model, at any depth.
    """

    def __init__(self, is_same_number: _CompareDecimals):
        self._is_same_number = is_same_number
        # The ids of the received parts that contain the current part. They end the walk in a cycle,
        # which exists if a validator has linked a model to its parent.
        self._enclosing: set[int] = set()

    def note_of(self, sent: Any, received: Any, in_model: bool) -> Note:
        """Return the note of one part, which includes the notes of the parts inside it."""
        if type(received) in ATOMS or sent is received or id(received) in self._enclosing:
            return {}
        if is_root_model(received):
            return self.note_of(getattr(sent, "root", None), received.root, in_model=True)
        if isinstance(received, datetime | time):
            return _note_of_time(sent, received)
        if isinstance(received, Decimal) and isinstance(sent, Decimal):
            return self._note_of_decimal(sent, received)

        self._enclosing.add(id(received))
        if isinstance(received, DICTS) and isinstance(sent, abc.Mapping):
            note = self._note_of_dict(sent, received, in_model)
        elif isinstance(received, COLLECTIONS) and isinstance(sent, abc.Collection):
            note = self._note_of_collection(sent, received, in_model)
        else:
            note = self._note_of_object(sent, received, in_model)
        self._enclosing.remove(id(received))
        return note

    def _note_of_decimal(self, sent: Decimal, received: Decimal) -> Note:
        has_other_digits = sent.compare_total(received) != 0  # unlike ==, tells 19.90 from 19.9
        if has_other_digits and self._is_same_number(sent, received):
            return {"digits": str(sent)}
        return {}

    def _note_of_dict(
        self, sent: abc.Mapping[Any, Any], received: dict[Any, Any], in_model: bool
    ) -> Note:
        """Return the notes of a dict's keys and values, each under the label of the received key.

        A key has a note if it has lost something itself, such as a datetime its zone. The notes of
        the values are stored under "fields", like those of a model's fields.
        """
        labels = [label(key) for key in received]
        sent_keys: abc.Iterable[Any]
        if sent.keys() == received.keys():
            # Pair equal keys, as their order may differ. `aligned` only reorders a set.
            sent_keys = aligned(set(sent), received)
        else:
            # A key has changed, such as a Decimal that was rounded to a float. Pair the keys by
            # position, because writing and reading normally keep the order of a dict.
            sent_keys = sent
        sent_values = map(sent.get, sent_keys)

        note = {}
        key_notes = self._notes_by_name(zip(labels, sent_keys, received), in_model)
        if key_notes:
            note["keys"] = key_notes
        value_notes = self._notes_by_name(zip(labels, sent_values, received.values()), in_model)
        if value_notes:
            note["fields"] = value_notes
        return note

    def _note_of_collection(self, sent: Any, received: Any, in_model: bool) -> Note:
        """Return the notes of the items, and whether a tuple in a model has become a list."""
        received_items = ordered(received)
        sent_items: abc.Iterable[Any] = list(aligned(sent, received_items))
        if any(item is UNMATCHED for item in sent_items):
            # An item of a set has changed, so equality cannot pair it. Pair by sorted position.
            sent_items = ordered(sent)
        item_notes = []
        for sent_item, received_item in zip(sent_items, received_items):
            item_notes.append(self.note_of(sent_item, received_item, in_model))

        note: Note = {}
        if any(item_notes):
            note["items"] = item_notes
        if in_model and type(sent) is tuple and type(received) is list:
            note["tuple"] = True
        return note

    def _note_of_object(self, sent: Any, received: Any, in_model: bool) -> Note:
        """Return the note of a model or dataclass. The note of any other object is empty."""
        note: Note = {}
        if is_model(received) and is_model(sent):
            in_model = True
            set_by_sender = sent.model_fields_set
            set_by_reading = received.model_fields_set
            to_unset = sorted(set_by_reading - set_by_sender)
            if to_unset:
                note["unset"] = to_unset
            to_set = sorted(set_by_sender - set_by_reading)
            if to_set:
                note["set"] = to_set
        sent_fields = fields_of(sent)
        fields = [(name, sent_fields.get(name), part) for name, part in fields_of(received).items()]
        field_notes = self._notes_by_name(fields, in_model)
        if field_notes:
            note["fields"] = field_notes
        return note

    def _notes_by_name(self, parts: abc.Iterable[tuple[str, Any, Any]], in_model: bool) -> Note:
        """Return the notes that are not empty, given (name, sent part, received part) for each."""
        notes = {}
        for name, sent, received in parts:
            note = self.note_of(sent, received, in_model)
            if note:
                notes[name] = note
        return notes


def _note_of_time(sent: Any, received: datetime | time) -> Note:
    """Return a note with the name of the sent value's zone, if the received value has lost it."""
    zone_name = _zone_name(sent)
    if zone_name and zone_name != _zone_name(received):
        return {"zone": zone_name}
    return {}


def _zone_name(value: Any) -> str | None:
    """Return the name of the value's ZoneInfo, such as "Europe/Berlin", or None."""
    zone = getattr(value, "tzinfo", None)
    return getattr(zone, "key", None)


def has_zone(note: Note) -> bool:
    """Return whether the note names a time zone, at any depth."""
    return '"zone": "' in json.dumps(note)


# --- restoring


def restore(value: Any, note: Note | None) -> Any:
    """Apply a note to a value that was just read, and return the result.

    Dicts, models and dataclasses are changed in place. Facts that do not fit the value's classes
    are skipped.
    """
    if not note:
        return value
    field_notes = note.get("fields", {})
    if is_root_model(value):
        vars(value)["root"] = restore(value.root, note)
    elif isinstance(value, datetime | time) and "zone" in note:
        # If this machine does not know the zone, the value keeps its offset, which is still right.
        with contextlib.suppress(ZoneInfoNotFoundError, ValueError):
            return in_zone(value, note["zone"])
    elif isinstance(value, Decimal) and "digits" in note:
        exact = Decimal(note["digits"])
        if is_same_float(exact, value):
            return exact
    elif isinstance(value, dict):
        _restore_dict(value, note.get("keys", {}), field_notes)
    elif isinstance(value, FrozenDict):
        return type(value)(restore(dict(value), note))
    elif isinstance(value, COLLECTIONS):
        return _restore_collection(value, note)
    else:
        _restore_object(value, note, field_notes)
    return value


def _restore_dict(value: dict[Any, Any], key_notes: Note, value_notes: Note) -> None:
    # A restored key is a new object, so all items are inserted again.
    items = list(value.items())
    value.clear()
    for key, item in items:
        name = label(key)
        restored_item = restore(item, value_notes.get(name))
        restored_key = restore(key, key_notes.get(name))
        value[restored_key] = restored_item


def _restore_collection(value: Any, note: Note) -> Any:
    """Return a new collection with the restored items."""
    item_notes = iter(note.get("items", ()))
    items = []
    for item in ordered(value):
        item_note = next(item_notes, None)  # there may be fewer notes than items
        items.append(restore(item, item_note))

    kind: Any = type(value)
    if kind is list and note.get("tuple"):
        return tuple(items)
    if kind is deque:
        return deque(items, value.maxlen)
    if hasattr(kind, "_make"):  # a NamedTuple
        return kind._make(items)
    return kind(items)


def _restore_object(value: Any, note: Note, field_notes: Note) -> None:
    """Restore the fields of a model or dataclass in place, and which of a model's are set."""
    fields = fields_of(value)
    is_a_model = is_model(value)
    if is_a_model:
        value.model_fields_set.difference_update(note.get("unset", ()))
        value.model_fields_set.update(fields.keys() & note.get("set", ()))
    for name in fields.keys() & field_notes:
        restored = restore(fields[name], field_notes[name])
        if restored is fields[name]:
            continue
        # An assignment would fail for a frozen dataclass. In a model, it would validate the field
        # and mark it as set.
        if not is_a_model:
            object.__setattr__(value, name, restored)
        elif name in vars(value):
            vars(value)[name] = restored
        else:  # a field that the model does not declare, with extra="allow"
            value.__pydantic_extra__[name] = restored


def is_same_float(first: Decimal, second: Decimal) -> bool:
    """Return whether the decimals differ at most in digits that a float loses."""
    return float(first) == float(second)


# --- naming and ordering parts in the same way in every process


def label(key: Any) -> str:
    """Return the text that stands for a dict's key or a set's item in a note.

    If the key has parts, each part's label follows its length: ("a", 12) becomes "1:a,2:12".
    """
    parts: abc.Collection[Any]
    if isinstance(key, tuple | frozenset):
        parts = key
    elif isinstance(key, FrozenDict):
        parts = key.items()
    else:
        parts = fields_of(key).values()
    if not parts:
        if isinstance(key, enum.Enum):
            return str(key.value)
        return str(key)

    part_labels = []
    for part in parts:
        text = label(part)
        part_labels.append(f"{len(text)}:{text}")
    if isinstance(key, (frozenset, FrozenDict)):
        part_labels.sort()
    return ",".join(part_labels)


def ordered(items: Any) -> abc.Collection[Any]:
    """Return a collection's items in the order of a note's `items`: a set is sorted by label."""
    if isinstance(items, set | frozenset):
        return sorted(items, key=label)
    return items


# --- sending


def pack(note: Note) -> Note | str:
    """Return the note, or a compressed string if it is long.

    A note counts towards the size limit of its message, so a long one leaves less for the value.
    """
    if note == TAGGED:
        return _PACKED_TAGGED
    text = json.dumps(note)
    if _UNCOMPRESSED_BYTES_MAX < len(text) < _UNPACKED_BYTES_MAX:
        return base64.b64encode(zlib.compress(text.encode())).decode()
    return note


def unpack(data: Any) -> Note:
    """Reverse `pack`. None is an empty note. Raises TypeError if the data is not a note."""
    if data == _PACKED_TAGGED:
        return TAGGED.copy()
    if type(data) is str:
        # After an error, the data is still a string, and is refused below.
        with contextlib.suppress(ValueError, zlib.error):
            compressed = base64.b64decode(data)
            data = parse_json(zlib.decompressobj().decompress(compressed, _UNPACKED_BYTES_MAX))
    if data is not None and type(data) is not dict:
        raise TypeError(f"the field {FIELD!r} was not written by raftnet; remove it")
    return data or {}
