"""Converts pydantic's models, and its field types such as HttpUrl.

This module uses pydantic only if the program has imported it. A *dump* is the JSON that pydantic
writes for a model. A *note* (notes.py) travels beside a dump, and has the facts that JSON omits,
such as which fields were unset. conversion.py defines Place, Mode and adaptations.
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
from raftnet.tasks.serialization.contents import (
    ATOMS,
    fields_of,
    is_model,
    is_root_model,
    parts_of,
)
from raftnet.tasks.serialization.conversion import CONVERSION, Misfit, Mode, Place
from raftnet.tasks.serialization.plainjson import convert_untyped
from raftnet.tasks.serialization.roundtrip import compare
from raftnet.tasks.serialization.scalars import FORMS, Form, has_json_number
from raftnet.tasks.serialization.unions import Fit, unambiguous_best

_HAS_BACKSLASHES = os.sep != "/"  # in the paths of this system
# The default factories that always return the same value.
_CONSTANT_FACTORIES = (list, dict, set)
# The types of pydantic's validation errors for a field that the model does not have.
_UNKNOWN_FIELD_ERRORS = ("extra_forbidden", "unexpected_keyword_argument")
# The empty value that pydantic accepts, by the type of its error for another empty value.
_EMPTY_VALUES: dict[str, Any] = {
    "dict_type": {},
    "bytes_type": "",
    "list_type": [],
    "tuple_type": [],
    "set_type": [],
    "frozen_set_type": [],
    "deque_type": [],
}


# --- field types and dataclasses


def field_form(annotation: Any) -> Form | None:
    """Return the form of a pydantic field type, or None if the annotation is not a usable one."""
    if "pydantic" not in sys.modules or not _uses_pydantic(annotation):
        return None
    try:
        adapter = sys.modules["pydantic"].TypeAdapter(annotation)
    except AttributeError, TypeError, RuntimeError:  # pydantic 1, or a type without a schema
        return None
    # Refuse pydantic's ImportString, with which a message could make the worker import any module.
    if "import_string" in repr(adapter.core_schema):
        return None
    if adapter.core_schema["type"] == "datetime":
        # pydantic's JSON omits the zone's name, so use our own form, and let pydantic validate it.
        form = FORMS[datetime]
        return form._replace(
            read=lambda data: adapter.validate_python(form.read(data)), similar=datetime
        )

    # A string is validated, but is passed on as it is, because EmailStr would change its case.
    def write_field(value: Any) -> Any:
        validated = adapter.validate_python(value)
        if type(validated) is str:
            return value
        return adapter.dump_python(validated, mode="json", round_trip=True, by_alias=True)

    def read_field(data: Any) -> Any:
        validated = adapter.validate_json(json.dumps(data))
        if type(validated) is str:
            return data
        return validated

    return Form(write_field, read_field, json_types=object, expected="", similar=object)


def _uses_pydantic(annotation: Any) -> bool:
    """Return whether the annotation or one of its arguments has a schema for pydantic."""
    for part in (annotation, *typing.get_args(annotation)):
        if hasattr(part, "__get_pydantic_core_schema__"):
            return True
        if getattr(part, "__module__", "").startswith("pydantic_core"):
            return True
    return False


def constructor_aliases(kind: type) -> dict[str, str]:
    """Return the aliases that the constructor of a pydantic dataclass needs, by field name."""
    config = getattr(kind, "__pydantic_config__", {})
    if not config.get("validate_by_alias", True):
        return {}
    field_infos = getattr(kind, "__pydantic_fields__", {})
    return {
        name: info.validation_alias
        for name, info in field_infos.items()
        if isinstance(info.validation_alias, str)
    }


# --- writing


def write(kind: Any, model: Any, place: Place) -> Any:
    """Return JSON for the model. Try several dumps, and take the first that the class `kind` reads
    back as the same model, once its note is applied. Raises Misfit or pydantic's error.

    A dump that leaves a field to a default factory is only used if there is no other, because the
    factory may return another value in the worker.
    """
    place[CONVERSION].has_models = True  # tells the caller to attach a note
    errors: list[Exception] = []
    incomplete_dumps = []
    for dump in _candidate_dumps(model):
        data = convert_untyped(dump, place)
        try:
            received = _validate(kind, data)
            received_parts = _all_parts(received)
            if received != model:
                # `compare` raises Misfit for any difference that the note cannot carry.
                note = notes.find(model, received)
                compare(model, notes.restore(received, note), place)
            if any(isinstance(part, set | frozenset) for part in received_parts):
                data = _DumpRewriter().rewrite(model, data)  # sorts the sets
            if not any(map(_has_generated_default, received_parts)):
                return data
            incomplete_dumps.append(data)
        except Exception as error:  # noqa: BLE001  # user code may raise anything
            errors.append(error)
    if incomplete_dumps:
        return incomplete_dumps[0]
    # Prefer a Misfit, which names the part that would change.
    misfits = [error for error in errors if isinstance(error, Misfit)]
    if misfits:
        raise misfits[-1]
    raise errors[-1]


def _all_parts(model: Any) -> abc.Collection[Any]:
    """Return the model and everything that it contains, except for atoms."""
    to_visit = [model]
    parts_by_id = {}
    for part in to_visit:  # the list grows during the loop
        if type(part) not in ATOMS and id(part) not in parts_by_id:
            parts_by_id[id(part)] = part
            to_visit += parts_of(part)
    return parts_by_id.values()


def _has_generated_default(part: Any) -> bool:
    """Return whether this is a model in which a factory such as date.today has filled an unset
    field. In the worker, that factory could return another value."""
    if not is_model(part):
        return False
    for unset_name in vars(part).keys() - part.model_fields_set:
        info = type(part).model_fields.get(unset_name)
        if info is None or info.default_factory is None:
            continue
        if info.default_factory not in _CONSTANT_FACTORIES:
            return True
    return False


def _candidate_dumps(model: Any) -> abc.Iterator[Any]:
    """Yield the dumps that the model's class may accept as input, the preferred dump first."""
    make_dump = functools.partial(model.model_dump, mode="json", round_trip=True)
    # First with the output aliases, and then with the field names, for a model that does not accept
    # its output aliases as input.
    for options in ({"by_alias": True}, {}):
        dump = make_dump(**options)
        if _HAS_BACKSLASHES:
            dump = _DumpRewriter().rewrite(model, dump)
        yield dump
    # For a model whose input aliases differ from both.
    yield _DumpRewriter(uses_input_aliases=True).rewrite(model, make_dump(by_alias=False))
    # Without the defaults, for a model that refuses its own default, as in `name: str = None`.
    rewriter = _DumpRewriter(uses_input_aliases=True, omits_defaults=True)
    yield rewriter.rewrite(model, make_dump(by_alias=False))


class _DumpRewriter:
    """Gives the paths in a dump forward slashes, sorts its sets, and optionally moves or omits
    fields."""

    def __init__(self, *, uses_input_aliases: bool = False, omits_defaults: bool = False):
        # Move each field from its name to its validation alias.
        self._uses_input_aliases = uses_input_aliases
        # Omit each field that is unset and equals its default.
        self._omits_defaults = omits_defaults

    def rewrite(self, value: Any, dump: Any) -> Any:
        """Return the new dump of a value.

        A part of the dump stays as it is if its shape differs from the value's, for example because
        a custom serializer wrote it.
        """
        if isinstance(value, PurePath) and dump == str(value):
            return value.as_posix()
        if is_root_model(value):
            return self.rewrite(value.root, dump)
        if type(dump) is list and isinstance(value, list | tuple | deque | abc.Set):
            if len(value) != len(dump):
                return dump
            items = [self.rewrite(item, dumped_item) for item, dumped_item in zip(value, dump)]
            if isinstance(value, set | frozenset):
                items.sort(key=repr)  # so equal models give equal messages, in every process
            return items
        if type(dump) is not dict:
            return dump
        if isinstance(value, abc.Mapping) and len(value) == len(dump):
            new_keys = map(self.rewrite, value, dump)
            new_values = map(self.rewrite, value.values(), dump.values())
            return dict(zip(new_keys, new_values))
        return self._rewrite_fields(value, dump)

    def _rewrite_fields(self, value: Any, dump: dict[str, Any]) -> dict[str, Any]:
        """Return the new dump of a model or dataclass."""
        fields = fields_of(value)
        if is_model(value):
            field_infos = getattr(type(value), "model_fields", {})
        else:
            field_infos = getattr(type(value), "__pydantic_fields__", {})
        names_by_alias = {}
        if not self._uses_input_aliases:  # otherwise, the dump has no aliases
            names_by_alias = {info.serialization_alias: name for name, info in field_infos.items()}

        new_dump: dict[str, Any] = {}
        for key, dumped_field in dump.items():
            name = names_by_alias.get(key) or key
            info = field_infos.get(name)
            field = fields.get(name)
            if self._omits_defaults and info:
                is_unset = name not in getattr(value, "model_fields_set", ())
                if is_unset and field == info.default:
                    continue
            path = [key]
            if self._uses_input_aliases and info and info.validation_alias:
                path = _alias_path(info.validation_alias)
            _put(new_dump, path, self.rewrite(field, dumped_field))
        return new_dump


def _alias_path(alias: Any) -> list[Any]:
    """Return the keys and indexes of a validation alias: a str, AliasPath or AliasChoices."""
    if hasattr(alias, "choices"):
        alias = alias.choices[0]
    return getattr(alias, "path", [alias])


def _put(container: Any, path: list[Any], item: Any) -> Any:
    """Store an item at a path of keys and indexes, and return the container.

    Missing containers are created, and a list that is too short is filled with None. So
    `_put({}, ["a", 1], 5)` returns {"a": [None, 5]}.
    """
    if not path:
        return item
    key, *rest = path
    if isinstance(key, int):
        container = container or []
        needed_length = max(key + 1, -key)  # the index may be negative
        container += [None] * (needed_length - len(container))
    else:
        if container is None:
            container = {}
        container.setdefault(key, None)
    container[key] = _put(container[key], rest, item)
    return container


# --- reading


def read(kind: Any, mode: Mode, data: Any, place: Place) -> Any:
    """Return a model of the class `kind`.

    If pydantic refuses the data and `mode` is extended, which means lenient, repair the refused
    values, such as a duration in another language's format, and try once more. Each repair counts
    as an adaptation, and a union chooses the member that needs the fewest.
    """
    convert_untyped(data, place)  # checks JSON's limits
    try:
        model = _validate(kind, data)
    except ValueError as error:
        if not mode.extended or not hasattr(error, "errors"):  # a ValidationError has `errors`
            raise
        repair = _repair(data, error.errors(), level=0, skips_unknown=mode.skips_unknown)
        if repair is None:
            raise
        adaptations, data = repair
        place[CONVERSION].adaptations += adaptations
        model = _validate(kind, data)
    if has_json_number(data):
        _restore_decimal_digits(kind, data, model)
    return model


def _restore_decimal_digits(kind: Any, data: Any, model: Any) -> None:
    """Give the model's Decimal fields, in place, all the digits that they have in the data.

    From JSON text, pydantic reads a number as a float, so a Decimal loses digits. From Python data,
    it takes all the digits of a JsonNumber. So read a second model in that way, and copy its
    decimals into the first.
    """
    with contextlib.suppress(ValueError, TypeError):
        exact_model = kind.model_validate(copy.deepcopy(data), strict=False)
        notes.restore(model, notes.find(exact_model, model, notes.is_same_float))


def _validate(kind: Any, data: Any) -> Any:
    """Return the model for plain JSON, or raise pydantic's ValidationError."""
    # A strict model accepts a string for a UUID or a date only if it reads JSON text.
    return kind.model_validate_json(json.dumps(data))


def _repair(data: Any, errors: list[Any], level: int, skips_unknown: bool) -> Fit | None:
    """Change a copy of the data so that pydantic's validation errors no longer apply.

    It replaces foreign durations and empty values, and with `skips_unknown` removes unknown fields.
    Returns the number of changes and the copy, or None if an error cannot be repaired. An error's
    "loc" is a path such as ("lines", 0, "price"), whose first `level` keys lead to `data`.
    """
    errors_by_key = defaultdict(list)
    for error in errors:
        if len(error["loc"]) == level:  # the error is about `data` itself
            return _replace_foreign_form(data, error["type"])
        errors_by_key[error["loc"][level]].append(error)

    keys_of_data: abc.Container[Any] = ()
    if type(data) is dict:
        keys_of_data = data
    elif type(data) is list:
        keys_of_data = range(len(data))
    if any(key in keys_of_data for key in errors_by_key):
        return _repair_parts(data, keys_of_data, errors_by_key, level, skips_unknown)

    # The keys of the errors are not in the data. pydantic also puts the name of a union's member
    # into the path, so try to repair the data for each member, and take the best repair.
    repairs = []
    for member_errors in errors_by_key.values():
        repair = _repair(data, member_errors, level + 1, skips_unknown)
        if repair is not None:
            repairs.append(repair)
    if not repairs:
        return None
    return unambiguous_best(repairs)


def _repair_parts(
    data: Any,
    keys_of_data: abc.Container[Any],
    errors_by_key: dict[Any, list[Any]],
    level: int,
    skips_unknown: bool,
) -> Fit | None:
    """Repair each item of a dict or list that has errors. The result is that of `_repair`."""
    changes = 0
    repaired = data.copy()
    for key, errors in errors_by_key.items():
        if key not in keys_of_data:
            return None
        first_error = errors[0]
        is_about_key = len(first_error["loc"]) == level + 1
        if skips_unknown and is_about_key and first_error["type"] in _UNKNOWN_FIELD_ERRORS:
            changes += 1
            del repaired[key]
            continue
        repair = _repair(repaired[key], errors, level + 1, skips_unknown)
        if repair is None:
            return None
        part_changes, repaired[key] = repair
        changes += part_changes
    return changes, repaired


def _replace_foreign_form(data: Any, error_type: str) -> Fit | None:
    """Replace a foreign duration or empty value, as one change. Return None for other data."""
    if error_type == "time_delta_parsing":
        form = FORMS[timedelta]
        with contextlib.suppress(TypeError, ValueError, OverflowError):
            return 1, form.write(form.read_foreign(data))
    if error_type in _EMPTY_VALUES and data in (None, [], {}):
        return 1, _EMPTY_VALUES[error_type]
    return None
