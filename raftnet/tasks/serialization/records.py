"""The converter of records: dataclasses, NamedTuples and TypedDicts.

The JSON form of a record is an object with its fields. `conversion.py` defines the other terms.
"""

import dataclasses
import typing
from collections import abc
from typing import Any

from raftnet.input.dicts import FrozenDict
from raftnet.tasks.serialization import hints, models
from raftnet.tasks.serialization.classes import form_converter
from raftnet.tasks.serialization.conversion import (
    CONVERSION,
    Convert,
    Misfit,
    Mode,
    Place,
    descend,
    show,
)
from raftnet.tasks.serialization.scalars import Form


class RecordClass:
    """Describes the fields of a record's class, and takes its instances apart and creates them."""

    def __init__(self, kind: Any):
        self.kind = kind
        self.annotations = hints.field_hints(kind)
        self.specialized_annotations = hints.specialized_hints(kind)
        self.is_typed_dict = hints.is_typed_dict(kind)

        self._dataclass_fields: tuple[dataclasses.Field[Any], ...] = ()
        if dataclasses.is_dataclass(kind):
            self._dataclass_fields = dataclasses.fields(kind)
        # The fields that the constructor does not take.
        self._non_init_names = [field.name for field in self._dataclass_fields if not field.init]
        # The constructor's keyword for each field that has an alias.
        self._aliases = models.constructor_aliases(kind)

        # A NamedTuple has the attributes _field_defaults and _fields.
        dataclass_defaults = {field.name: field.default for field in self._dataclass_fields}
        self.defaults = getattr(kind, "_field_defaults", dataclass_defaults)
        # The names of all fields, as an ordered set.
        if self.is_typed_dict:
            self.names = dict.fromkeys(self.annotations)
        else:
            self.names = dict.fromkeys(getattr(kind, "_fields", self.defaults))
        # Only for a TypedDict. The constructors of other records refuse a missing field themselves.
        self.required_names = self._required_keys()

    def _required_keys(self) -> list[str]:
        """Return the keys that a TypedDict must have. The list is empty for other records."""
        required = []
        for name in getattr(self.kind, "__required_keys__", ()):
            # __required_keys__ overlooks NotRequired in an annotation that is a string.
            origin = typing.get_origin(self.annotations[name])
            if getattr(origin, "__name__", "") != "NotRequired":
                required.append(name)
        return required

    def to_dict(self, record: Any) -> dict[str, Any]:
        """Return a record's fields. Raises TypeError for a subclass whose fields would be lost."""
        may_add_fields = type(record) is not self.kind and len(self._dataclass_fields) > 0
        if may_add_fields and len(dataclasses.fields(record)) > len(self._dataclass_fields):
            raise TypeError(f"it has more fields than {self.kind.__name__}")
        return {name: getattr(record, name) for name in self.names}

    def from_dict(self, fields: dict[str, Any]) -> Any:
        """Create a record. Fields that its constructor does not take are set afterwards."""
        if not self._non_init_names and not self._aliases:
            return self.kind(**fields)
        keywords = {
            self._aliases.get(name, name): value
            for name, value in fields.items()
            if name not in self._non_init_names
        }
        record = self.kind(**keywords)
        for name in fields.keys() & self._non_init_names:
            object.__setattr__(record, name, fields[name])  # the dataclass may be frozen
        return record


def record_converter(
    record_class: RecordClass, field_converter: abc.Callable[[str], Convert], mode: Mode
) -> Convert:
    """Return the converter of a record. `field_converter` returns that of a field, by its name."""
    names = record_class.names

    def convert_fields(fields: dict[Any, Any], place: Place) -> dict[str, Any]:
        if not fields.keys() <= names.keys():
            unknown_names = [name for name in fields if name not in names]
            if not mode.skips_unknown:
                raise misfit(fields, place, f"has no field {show(unknown_names[0])}")
            place[CONVERSION].adaptations += len(unknown_names)
        for name in record_class.required_names:
            if name not in fields:
                raise misfit(fields, place, f"needs the field {name!r}")
        converted = {}
        for name, value in fields.items():
            if name in names:
                convert = field_converter(name)
                converted[name] = convert(value, descend(place, name))
        return converted

    def misfit(fields: dict[Any, Any], place: Place, reason: str) -> Misfit:
        class_name = record_class.kind.__name__
        return Misfit(fields, place, f"does not fit, as {class_name} {reason}; correct it")

    expected = f"an object with the fields {show(list(names))}"
    if record_class.is_typed_dict:
        form = Form(write=dict, read=dict, json_types=dict, expected=expected, similar=FrozenDict)
        return form_converter(dict, mode, form, convert_fields)
    form = Form(record_class.to_dict, record_class.from_dict, json_types=dict, expected=expected)
    return form_converter(record_class.kind, mode, form, convert_fields)
