"""Converts pydantic's models and field types. It uses pydantic only if the program has imported it.
"""

import contextlib
import copy
import functools
import json
import os
import sys
import typing
from collections import abc, defaultdict, deque
from datetime import datetime, timedelta
from pathlib import PurePath
from typing import Any

from raftnet.tasks.serialization import notes
from raftnet.tasks.serialization.roundtrip import (
    ATOMS,
    Misfit,
    Place,
    compare,
    fields_of,
    is_model,
    is_root_model,
    parts_of,
    untyped,
)
from raftnet.tasks.serialization.scalars import FORMS, Form, has_number

_HAS_BACKSLASHES = os.sep != "/"
# Types of pydantic's validation errors.
_UNKNOWN_FIELD = ("extra_forbidden", "unexpected_keyword_argument")
_EMPTY: dict[str, Any] = {"dict_type": {}, "bytes_type": ""} | {
    f"{kind}_type": [] for kind in ("list", "tuple", "set", "frozen_set", "deque")}


def field_form(annotation: Any) -> Form | None:
    """Return the form of a type such as HttpUrl, or None if pydantic has nothing to do with it."""
    parts = annotation, *typing.get_args(annotation)
    if "pydantic" not in sys.modules or not any(
            hasattr(part, "__get_pydantic_core_schema__")
            or getattr(part, "__module__", "").startswith("pydantic_core") for part in parts):
        return None
    try:
        adapter = sys.modules["pydantic"].TypeAdapter(annotation)
    except (AttributeError, TypeError, RuntimeError):
        return None
    if "import_string" in repr(adapter.core_schema):    # a message must not name code to load
        return None
    if adapter.core_schema["type"] == "datetime":       # pydantic's JSON omits the zone's name
        form = FORMS[datetime]
        return form._replace(read=lambda data: adapter.validate_python(form.read(data)),
                             similar=datetime)

    def write(value: Any) -> Any:
        if type(valid := adapter.validate_python(value)) is str:    # EmailStr would change its case
            return value
        return adapter.dump_python(valid, mode="json", round_trip=True, by_alias=True)

    def read(data: Any) -> Any:
        return data if type(valid := adapter.validate_json(json.dumps(data))) is str else valid
    return Form(write, read, object, "", similar=object)


def keywords_of(kind: type) -> dict[str, str]:
    """Return the aliases that the constructor of a pydantic dataclass needs, by field name."""
    by_alias = getattr(kind, "__pydantic_config__", {}).get("validate_by_alias", True)
    infos = getattr(kind, "__pydantic_fields__", {}) if by_alias else {}
    return {name: info.validation_alias for name, info in infos.items()
            if isinstance(info.validation_alias, str)}


# --- writing


def write(kind: Any, model: Any, place: Place) -> Any:
    """Return the first JSON form of a model from which the class restores it."""
    place[0].has_models = True
    errors: list[Exception] = []
    fits = []
    for dump in _dumps(model):
        data = untyped(dump, place)
        try:
            is_complete = not _has_generated_default(back := _validated(kind, data))
            if back != model:
                compare(model, notes.restore(back, notes.find(model, back)), place)
            if is_complete:
                return data
            fits.append(data)
        except Exception as error:      # noqa: BLE001  # user code may raise anything
            errors.append(error)
    if fits:
        return fits[0]
    raise next((error for error in errors[::-1] if isinstance(error, Misfit)), errors[-1])


def _has_generated_default(model: Any) -> bool:
    """Return whether a factory such as date.today has filled a field that the JSON did not set."""
    left, seen = [model], set()
    for each in left:
        if type(each) in ATOMS or id(each) in seen:
            continue
        seen.add(id(each))
        left += parts_of(each)
        for name in vars(each).keys() - each.model_fields_set if is_model(each) else ():
            info = type(each).model_fields.get(name)
            if info and info.default_factory not in (None, list, dict, set):
                return True
    return False


def _dumps(model: Any) -> abc.Iterator[Any]:
    dump = functools.partial(model.model_dump, mode="json", round_trip=True)
    for options in ({"by_alias": True}, {}):        # an alias may be only for output
        yield _rewritten(model, dump(**options)) if _HAS_BACKSLASHES else dump(**options)
    yield _rewritten(model, dump(by_alias=False), renames=True)
    # pydantic does not validate defaults, so it may refuse them as input, as in `name: str = None`.
    yield _rewritten(model, dump(by_alias=False), renames=True, omits=True)


def _rewritten(value: Any, data: Any, renames: bool = False, omits: bool = False) -> Any:
    """Return a value's dump with forward slashes in paths. `renames` moves fields to their
    validation aliases, and `omits` leaves out unset fields that have a fixed default."""
    inner = functools.partial(_rewritten, renames=renames, omits=omits)
    if isinstance(value, PurePath) and data == str(value):
        return value.as_posix()
    if is_root_model(value):
        return inner(value.root, data)
    if type(data) is list and isinstance(value, list | tuple | deque | abc.Set):
        return list(map(inner, value, data)) if len(value) == len(data) else data
    if type(data) is not dict:
        return data
    if isinstance(value, abc.Mapping) and len(value) == len(data):
        return dict(zip(map(inner, value, data), map(inner, value.values(), data.values())))
    parts, found = fields_of(value), dict[str, Any]()
    infos = getattr(type(value), "model_fields" if is_model(value) else "__pydantic_fields__", {})
    names = {} if renames else {info.serialization_alias: name for name, info in infos.items()}
    for key, item in data.items():
        name = names.get(key) or key
        info, part = infos.get(name), parts.get(name)
        if not (omits and info and name not in getattr(value, "model_fields_set", ())
                and part == info.default):
            alias = renames and info and info.validation_alias or key
            alias = getattr(alias, "choices", [alias])[0]
            _put(found, getattr(alias, "path", [alias]), inner(part, item))
    return found


def _put(data: Any, path: list[Any], item: Any) -> Any:
    """Return the data with an item at the keys and indexes of an AliasPath."""
    if not path:
        return item
    if isinstance(key := path[0], int):
        data = data or []
        data += [None] * (max(key + 1, -key) - len(data))
    else:
        (data := {} if data is None else data).setdefault(key)
    data[key] = _put(data[key], path[1:], item)
    return data


# --- reading


def _validated(kind: Any, data: Any) -> Any:
    # Only from text does a strict model accept a UUID or a date.
    return kind.model_validate_json(json.dumps(data))


def read(kind: Any, adapts: bool, skips_unknown: bool, data: Any, place: Place) -> Any:
    """Return the model. With `adapts`, it may have parts in the forms of other languages."""
    untyped(data, place)        # checks the limits
    try:
        model = _validated(kind, data)
    except ValueError as error:
        errors: list[Any] = getattr(error, "errors", list)() if adapts else []
        if not (found := errors and _adapted(data, errors, 0, skips_unknown)):
            raise
        place[0].adaptations += found[0]
        model = _validated(kind, data := found[1])
    if has_number(data):
        # pydantic reads a JSON number as a float. From Python data, it takes a Number's digits.
        with contextlib.suppress(ValueError, TypeError):
            exact = kind.model_validate(copy.deepcopy(data), strict=False)
            notes.restore(model, notes.find(exact, model, notes.is_close))
    return model


def _adapted(data: Any, errors: list[Any], level: int,
             skips_unknown: bool) -> tuple[int, Any] | None:
    """Return the number of changes and the changed data, if they remove all these validation
    errors. The first `level` keys of each error's location lead to `data`."""
    by_key = defaultdict(list)
    for error in errors:
        if len(error["loc"]) == level:
            return _replacement(data, error["type"])
        by_key[error["loc"][level]].append(error)
    keys = data if type(data) is dict else range(len(data) if type(data) is list else 0)
    if not any(key in keys for key in by_key):      # they name the members of a union
        fits = sorted(filter(None, (_adapted(data, some, level + 1, skips_unknown)
                                    for some in by_key.values())), key=lambda fit: fit[0])
        return fits[0] if fits and all(fit[0] > fits[0][0] or fit == fits[0]
                                       for fit in fits[1:]) else None
    count, data = 0, data.copy()
    for key, some in by_key.items():
        if key not in keys:
            return None
        if skips_unknown and some[0]["type"] in _UNKNOWN_FIELD and not some[0]["loc"][level + 1:]:
            count += 1
            del data[key]
        elif found := _adapted(data[key], some, level + 1, skips_unknown):
            count, data[key] = count + found[0], found[1]
        else:
            return None
    return count, data


def _replacement(data: Any, error: str) -> tuple[int, Any] | None:
    if error == "time_delta_parsing":
        with contextlib.suppress(TypeError, ValueError, OverflowError):
            return 1, FORMS[timedelta].write(FORMS[timedelta].read_other(data))
    return (1, _EMPTY[error]) if error in _EMPTY and data in (None, [], {}) else None
