"""Converts the values of `App(typed=False)`, which have no annotation to restore their classes.

Plain JSON is sent as it is. Any other part becomes a *tag*, an object with the name of its class
and the JSON that a typed app would send: {"raftnet_type": "Decimal", "value": "19.90"}. Only the
classes of `_form_of` can be named, so a message cannot make a worker load a class.

Some values change on their way, as they do in Celery: a tuple arrives as a list, the key 1 as "1",
a frozendict as a dict, and an instance of a subclass as its base class.
"""

import functools
import json
import math
import sys
from collections import abc
from typing import Any

from raftnet.input.dicts import DICTS
from raftnet.tasks.serialization import notes, stackroom
from raftnet.tasks.serialization.conversion import Conversion, Misfit, Place, descend
from raftnet.tasks.serialization.notes import Note
from raftnet.tasks.serialization.plainjson import convert_untyped, has_surrogate
from raftnet.tasks.serialization.roundtrip import HANDLES
from raftnet.tasks.serialization.scalars import FORMS, Form, extended_form
from raftnet.tasks.serialization.values import SCALARS

_TYPE = "raftnet_type"
_DICT = "dict"  # the tag around a dict that has the key _TYPE itself
_UNSUPPORTED = (
    "cannot be sent with typed=False; use JSON, UUID, Decimal, datetime, date, time, "
    "timedelta, Path or bytes, or give its class a method __json__"
)


def encode(value: Any, subject: str, note: Note | None = None) -> Any:
    """Return the value as new JSON. If that has a tag, say so in `note`. Raises TypeError."""
    writer = _Writer()
    data = _convert(writer.write, value, subject)
    if writer.has_tags and note is not None:
        note.update(notes.TAGGED)
    return data


def decode(data: Any, subject: str) -> Any:
    """Return the new value that the JSON stands for. Raises TypeError if a tag is invalid."""
    return _convert(_read, data, subject)


def _convert(convert: abc.Callable[[Any, Place], Any], value: Any, subject: str) -> Any:
    """Convert from the top of the value, and turn any error into a TypeError for the user."""
    place = (Conversion(), 0, None, None)
    try:
        if stackroom.is_large(value):
            return stackroom.call_with_room(convert, value, place)
        return convert(value, place)
    except Misfit as misfit:
        raise misfit.as_type_error(subject) from None
    except Exception as error:  # noqa: BLE001  # user code may raise anything
        complaint = f"cannot be converted ({type(error).__name__}: {error!s:.300}); correct it"
        raise Misfit(value, place, complaint).as_type_error(subject) from None


# --- the classes that a tag can name


@functools.cache
def _scalar_forms() -> dict[str, Form]:
    forms = {
        # JSON has no NaN and no infinity, and UTF-8 has no lone surrogates.
        "float": Form(write=float.__repr__, read=float),
        "str": Form(
            write=lambda text: text.encode("unicode_escape").decode(),
            read=lambda text: text.encode().decode("unicode_escape"),
        ),
    }
    for name, kind in SCALARS.items():
        form = FORMS.get(kind) or extended_form(kind)
        assert form is not None
        forms[name] = form
    return forms


def _form_of(name: Any) -> Form | None:
    """Return the form of the class that a tag names, or None if a tag cannot have this name."""
    if not isinstance(name, str):
        return None
    if name in HANDLES:
        return FORMS[HANDLES[name]]
    return _scalar_forms().get(name)


# --- writing


class _Writer:
    """Writes one value, and remembers whether it needed a tag."""

    def __init__(self) -> None:
        self.has_tags = False

    def write(self, value: Any, place: Place) -> Any:
        if isinstance(value, str) and has_surrogate(value):
            return self._write_tag("str", value, place)
        if isinstance(value, float) and not math.isfinite(value):
            return self._write_tag("float", value, place)
        if isinstance(value, str | int | float | None):
            return convert_untyped(value, place)
        if isinstance(value, list | tuple):
            return [self.write(item, descend(place, index)) for index, item in enumerate(value)]
        if isinstance(value, DICTS):
            return self._write_dict(value, place)

        if hasattr(value, "__json__"):
            return self.write(value.__json__(), descend(place, "__json__"))
        if _is_lazy_text(value):
            return self.write(str(value), place)
        for name, kind in (SCALARS | HANDLES).items():
            if isinstance(value, kind):
                return self._write_tag(name, value, place)
        raise Misfit(value, place, _UNSUPPORTED)

    def _write_tag(self, name: str, value: Any, place: Place) -> dict[str, Any]:
        form = _form_of(name)
        assert form is not None
        tag = {_TYPE: name, "value": form.write(value)}
        _read_tag(tag, place)  # refuse now what the receiver could not read
        self.has_tags = True
        return tag

    def _write_dict(self, value: dict[Any, Any], place: Place) -> dict[str, Any]:
        data = {}
        for key, item in value.items():
            json_key = _write_key(key, place)
            if json_key in data:
                raise Misfit(value, place, "has two keys that are equal in JSON; rename one")
            data[json_key] = self.write(item, descend(place, key))
        if _TYPE not in data:
            return data
        self.has_tags = True
        return {_TYPE: _DICT, "value": data}


def _write_key(key: Any, place: Place) -> str:
    if isinstance(key, str):
        return convert_untyped(key, place)
    if isinstance(key, int | float | None):
        return json.dumps(key)
    raise Misfit(key, place, "cannot be a key in JSON; convert it to a string")


def _is_lazy_text(value: Any) -> bool:
    """Return whether the value comes from a function of Django such as gettext_lazy."""
    module = sys.modules.get("django.utils.functional")
    return module is not None and isinstance(value, module.Promise)


# --- reading


def _read(data: Any, place: Place) -> Any:
    if isinstance(data, list):
        return [_read(item, descend(place, index)) for index, item in enumerate(data)]
    if isinstance(data, dict):
        if _TYPE in data:
            return _read_tag(data, place)
        return _read_items(data, place)
    if isinstance(data, float):
        return float(data)  # it may be a JsonNumber
    return data


def _read_items(data: dict[str, Any], place: Place) -> dict[str, Any]:
    return {key: _read(item, descend(place, key)) for key, item in data.items()}


def _read_tag(tag: dict[str, Any], place: Place) -> Any:
    name = tag[_TYPE]
    content = tag.get("value")
    if name == _DICT and isinstance(content, dict):
        return _read_items(content, place)
    form = _form_of(name)
    if form is None:
        raise Misfit(name, place, f"is not a {_TYPE} that this program knows; correct it")
    if not isinstance(content, form.json_types):
        raise Misfit(content, place, f"is not the JSON of a {name}; correct it")
    try:
        return form.read(content)
    except (ValueError, ArithmeticError, LookupError) as error:
        raise Misfit(
            content, place, f"is not a valid {name} ({error!s:.200}); correct it"
        ) from None
