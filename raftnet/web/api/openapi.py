"""/openapi.json, out of the table of routes: OpenAPI 3.1.

Rules: it says what is true, no more. Whatever else goes wrong is the `default` answer, a problem.
"""

from collections.abc import Iterable, Mapping
from typing import Any

from raftnet import VERSION
from raftnet.client.values.checks import U64_MAX
from raftnet.config import WireConfig
from raftnet.errors import RaftnetError
from raftnet.web import idempotency
from raftnet.web.api import rights
from raftnet.web.api.routes import IDEMPOTENCY_KEY, Answer, Parameter, Route, Schema
from raftnet.web.api.schemas import COMPONENTS, ref

_PROBLEM = {"application/problem+json": {"schema": ref("Problem")}}
_NAME: Schema = {"type": "string", "minLength": 1, "maxLength": WireConfig().queue_name_bytes_max}
_PARTS: dict[str, tuple[str, Schema]] = {
    "queue": ("the queue name, 1 to 255 arbitrary bytes; write a slash as %2F", _NAME),
    "key": ("the key, 1 to 255 arbitrary bytes; slashes need no escaping", _NAME),
    "topic": ("the topic, 1 to 255 arbitrary bytes; write a slash as %2F", _NAME),
    "event": ("the name that the workflow passes to `receive`; write a slash as %2F", _NAME),
    "name": ("the schedule's name, 1 to 255 arbitrary bytes; write a slash as %2F", _NAME),
    "id": (
        "the id that the enqueue returned",
        {"type": "integer", "minimum": 1, "maximum": U64_MAX},
    ),
    "address": ("HOST:PORT of a node", {"type": "string", "maxLength": 255}),
    "receipts": (
        "one or more receipts (ID:DELIVERY) from a lease, separated by commas",
        {"type": "string", "pattern": r"^[0-9]{1,18}:[0-9]{1,18}(,[0-9]{1,18}:[0-9]{1,18}){0,99}$"},
    ),
}
_NONE, _ONLY_NEW = "If-None-Match", "If-None-Match of a PUT"
_MATCH, _MATCH_READ = "If-Match", "If-Match of a GET"
_TAG = r'(W/)?("[0-9]{1,18}"|[0-9]{1,18})'
_BY_METHOD = {(_NONE, "PUT"): _ONLY_NEW, (_MATCH, "GET"): _MATCH_READ}
_HEADERS: dict[str, tuple[str, Schema]] = {
    _MATCH: (
        "change the key only if it has one of these versions; * matches any existing key",
        {"type": "string", "pattern": rf"^({_TAG}(, ?{_TAG})*|\*)$"},
    ),
    _MATCH_READ: ("return the value only if it has one of these versions", {"type": "string"}),
    _NONE: ("return the value only if its version differs from this one", {"type": "string"}),
    "Group": (
        "the message's group, percent-encoded; used if the query has no `group`",
        {"type": "string", "maxLength": WireConfig().queue_name_bytes_max},
    ),
    _ONLY_NEW: ("set the key only if it does not exist", {"const": "*"}),
    IDEMPOTENCY_KEY: (
        (
            "a request that is retried with the same key is executed only once; use a "
            "new key for each new request, because not every difference is detected"
        ),
        {
            "type": "string",
            "maxLength": idempotency.KEY_CHARACTERS_MAX,
            "pattern": f"^({idempotency.QUOTED.pattern}|{idempotency.PLAIN.pattern})$",
        },
    ),
    "Last-Event-ID": (
        "resume after the event with this id",
        {"type": "string", "pattern": r"^\d{1,18}\.\d+$"},
    ),
}
_GIVEN: dict[str, tuple[str, Schema]] = {
    "ETag": ('the version in quotes; "0" if the key does not exist', {"type": "string"}),
    "Receipt": (
        "the receipts for /ack, /nack, /reject and /extend, if there are at most 100",
        {"type": "string"},
    ),
    "Progress": ("the attempt and the last failure, for people", {"type": "string"}),
    "Message-Id": ("", {"type": "integer"}),
    "Group": ("the message's group, percent-encoded, if it has one", {"type": "string"}),
    "Link": (
        'the URL of the next page, as rel="next"; absent on the last page',
        {"type": "string"},
    ),
    "Applied-Index": ("index of the last log entry that the node had applied", {"type": "integer"}),
}
_SCHEMES: dict[str, Schema] = {
    "bearer": {"type": "http", "scheme": "bearer", "description": "an access token"},
    "basic": {
        "type": "http",
        "scheme": "basic",
        "description": "any user name, with a token as the password",
    },
}


def document(routes: Iterable[Route], has_tokens: bool = False) -> dict[str, Any]:
    """Return the document for these routes."""
    paths: dict[str, dict[str, object]] = {}
    for route in routes:
        path = paths.setdefault(route.path.replace("*}", "}"), {})
        path[route.method.lower()] = _operation(route) | (_security(route) if has_tokens else {})
    components = {"schemas": COMPONENTS} | ({"securitySchemes": _SCHEMES} if has_tokens else {})
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "raftnet",
            "version": VERSION,
            "description": "A replicated message queue, key-value store and task queue. Each "
            "`maxLength` also limits the number of bytes in UTF-8.",
        },
        "paths": paths,
        "components": components,
    }


def _security(route: Route) -> dict[str, Any]:
    if route.path == rights.HEALTH:
        return {"security": []}
    role, allows_prefix = rights.RULES[f"{route.method} {route.path}"]
    return {
        "security": [{name: []} for name in _SCHEMES],
        "description": f"Requires a token with at least the {role.name.lower()} role"
        + ("." if allows_prefix else " and no prefix."),
    }


def _operation(route: Route) -> dict[str, Any]:
    found: dict[str, Any] = {
        "operationId": route.answer.__name__,
        "summary": route.text,
        "parameters": [*_parts(route), *map(_parameter, route.parameters), *_headers(route)],
        "responses": {
            str(status): _answer(status, answer) for status, answer in sorted(route.answers.items())
        }
        | {"default": {"description": "the request was refused or failed", "content": _PROBLEM}},
    }
    if route.body:
        content = (
            {"application/json": {"schema": route.body_schema}}
            if route.body_schema
            else {"application/octet-stream": {}, "text/plain": {}}
        )
        found["requestBody"] = {
            "description": route.body,
            "content": content,
            "required": route.body_schema is not None,
        }
    return found


def _parts(route: Route) -> list[dict[str, Any]]:
    """Of the path."""
    return [
        {
            "name": name,
            "in": "path",
            "required": True,
            "description": _PARTS[name][0],
            "schema": _PARTS[name][1],
        }
        for name in (word.strip("{*}") for word in route.words if word[:1] == "{")
    ]


def _parameter(parameter: Parameter) -> dict[str, Any]:
    marks = {"required": parameter.is_required, "allowEmptyValue": _needs_no_value(parameter)}
    return {
        "name": parameter.name,
        "in": "query",
        "description": parameter.text,
        "schema": parameter.schema,
    } | {name: True for name, is_set in marks.items() if is_set}


def _needs_no_value(parameter: Parameter) -> bool:
    """Return whether a flag or number may be given by its name alone, as in `?peek`."""
    try:
        parameter.read("")
    except RaftnetError:
        return False
    return parameter.schema.get("type") != "string"


def _headers(route: Route) -> list[dict[str, Any]]:
    found = []
    for name in route.headers:
        text, schema = _HEADERS[_BY_METHOD.get((name, route.method), name)]
        found.append({"name": name, "in": "header", "description": text, "schema": schema})
    return found


def _answer(status: int, answer: Answer | str) -> dict[str, Any]:
    if isinstance(answer, str):
        answer = Answer(answer)
    found: dict[str, Any] = {"description": answer.text}
    if answer.headers:
        found["headers"] = {
            name: {"description": _GIVEN[name][0], "schema": _GIVEN[name][1]}
            for name in answer.headers
        }
    content: Mapping[str, object] = {
        kind: {"schema": schema} for kind, schema in answer.content.items()
    }
    if "Receipt" in answer.headers:
        found["links"] = {
            each: {"operationId": each, "parameters": {"receipts": "$response.header.Receipt"}}
            for each in ("ack", "nack", "reject", "extend")
        }
    if status >= 400:
        content = {**content, **_PROBLEM}
    return found | ({"content": content} if content else {})
