"""For schemathesis, which is a client: its valid waits are short ones, or it would take hours, and
each request has a new key. Jobs go to a queue that accepts them. `filter_failure` adds the rules
of the API that its schemas do not express."""

import contextlib
import itertools
import re
import uuid
from collections.abc import Iterator
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

import jsonschema_rs  # type: ignore[import-not-found]  # installed with schemathesis
import schemathesis  # type: ignore[import-not-found]  # only where it runs

_LONGEST_S = 3600
_NAME_MAX = 255
_JOBS = "neither a topic nor a long name"
_KEY = "Idempotency-Key"
_KEY_NUMBERS = itertools.count(1)
_PLAIN = r"([0-9]+(\.[0-9]+)?|true|false)?"
_TIME = r"([0-9.]+(ms|s|m|h|d))+"
_SIMPLE_TIME = r"[0-9]{1,2}(ms|s|m|h)"  # within every limit, so it must be accepted
_TIME_ERROR = "is not a duration|is ambiguous|is too long: use|the maximum (delay|time to live)"
_ZERO_TIME = r"(0+(\.0+)?(ms|s|m|h|d))+"
_SPELLINGS = {
    "boolean": "(?i)(0|1|true|false|yes|no|on|off)?",
    "integer": r"\+?\d+",
    "number": r"(?i)\+?[\d.,]+\s*(ms|s|m|h|d)?",
}
_PARSED_AS = {"every": {"type": "number"}, "ids": {"type": "integer"}}  # unlike their schemas


@schemathesis.hook  # type: ignore[untyped-decorator]
def filter_query(_: Any, query: dict[str, Any] | None) -> bool:
    """Without those of which a part is not sent: they seem to be what they are not."""
    return all(value not in (None, [], {}) for value in (query or {}).values())


@schemathesis.hook  # type: ignore[untyped-decorator]
def before_call(_: Any, case: Any, __: Any) -> None:
    """Whatever is invalid stays as it is."""
    with contextlib.suppress(AttributeError, KeyError, TypeError, ValueError):
        if 0 < float(str(case.query["wait"])) <= _LONGEST_S:
            case.query["wait"] = 0.001  # a string would make the request count as invalid
    with contextlib.suppress(AttributeError, KeyError, TypeError):
        if "keep" in case.query and 0 < len(unquote(case.path_parameters["queue"])) <= _NAME_MAX:
            case.path_parameters["queue"] = _JOBS
    with contextlib.suppress(AttributeError, KeyError, TypeError):
        if re.fullmatch(r'"?[0-9A-Za-z]+"?', case.headers[_KEY]):
            case.headers[_KEY] = f'"{uuid.UUID(int=next(_KEY_NUMBERS))}"'


@schemathesis.hook  # type: ignore[untyped-decorator]
def filter_failure(_: Any, failure: Any, case: Any, response: Any) -> bool:
    """Return False if the response is right although the schema alone suggests otherwise."""
    values = [
        *parse_qsl(urlsplit(response.request.url).query),
        *((name, unquote(str(part))) for name, part in case.path_parameters.items()),
    ]
    match type(failure).__name__:
        case "RejectedPositiveData":
            return not (
                _is_over_byte_limit([values, case.body], response)
                or _is_refused_time(case.body, response)
            )
        case "AcceptedNegativeData":
            schemas = {
                each.name: each.definition["schema"] for each in case.operation.iter_parameters()
            } | _PARSED_AS
            return not (
                _is_valid_only_as_read(case)
                or any(_is_other_spelling(text, schemas.get(name, {})) for name, text in values)
            )
    return True


def _is_over_byte_limit(sent: object, response: Any) -> bool:
    """Return whether a text exceeds the limit that the error names, but only in bytes. `maxLength`
    counts characters."""
    limit = re.search(r"(?:1 to|at most) (\d+) bytes", response.text)
    return (
        response.status_code == 400
        and limit is not None
        and any(
            len(text) <= int(limit[1]) < len(text.encode(errors="replace")) for text in _texts(sent)
        )
    )


def _is_refused_time(body: object, response: Any) -> bool:
    """Return whether the error is about a time that was sent as text. Its pattern can express
    neither the maximum nor that the units must get smaller."""
    times = [text for text in _texts(body) if re.fullmatch(_TIME, text)]
    return (
        response.status_code == 400
        and re.search(_TIME_ERROR, response.text) is not None
        and not all(re.fullmatch(_SIMPLE_TIME, time) for time in times)
    )


def _texts(value: object) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list | tuple):
        for each in value.values() if isinstance(value, dict) else value:
            yield from _texts(each)


def _is_other_spelling(text: str, schema: dict[str, Any]) -> bool:
    """Return whether this is a form that the API accepts as the command line does: `5m`, `yes`, or
    a value with spaces around it."""
    return not re.fullmatch(_PLAIN, text) and any(
        re.fullmatch(_SPELLINGS[each["type"]], text.strip())
        for each in schema.get("anyOf", [schema])
        if each.get("type") in _SPELLINGS
    )


def _is_valid_only_as_read(case: Any) -> bool:
    """Return whether a JSON body violates its schema only in ways that `_as_read` removes."""
    if case.media_type != "application/json" or _as_read(case.body) == case.body:
        return False
    schema = case.operation.get_body_for_media_type(case.media_type).validation_schema
    is_valid = jsonschema_rs.validator_for(schema).is_valid
    return is_valid(_as_read(case.body)) and not is_valid(case.body)


def _as_read(value: object) -> object:
    """Round times to milliseconds, and drop an enqueue's empty options, as the library does."""
    if isinstance(value, list):
        return [_as_read(each) for each in value]
    if isinstance(value, dict):
        optional = ("delay", "keep", "priority", "ttl") if "enqueue" in value else ()
        return {
            name: _as_read(each)
            for name, each in value.items()
            if not (name in optional and _is_empty(each))
        }
    return round(value, 3) if isinstance(value, float) and value > 1 else value


def _is_empty(option: object) -> bool:
    return not option or re.fullmatch(_ZERO_TIME, str(option)) is not None
