"""Generates /openapi.json (OpenAPI 3.1) from the table of routes.

The document states only what is true. Any error that a route does not list is covered by the
`default` response, which is a problem+json. The name of a route's handler is its `operationId`.
"""

from collections.abc import Iterable, Mapping
from typing import Any

from raftnet import VERSION
from raftnet.client.values.checks import U64_MAX
from raftnet.config import WireConfig
from raftnet.errors import RaftnetError
from raftnet.web import idempotency
from raftnet.web.api import rights
from raftnet.web.api.routes import IDEMPOTENCY_KEY, KEY_REUSED, Answer, Parameter, Route, Schema
from raftnet.web.api.schemas import COMPONENTS, ref

_PROBLEM = {"application/problem+json": {"schema": ref("Problem")}}
_NAME: Schema = {"type": "string", "minLength": 1, "maxLength": WireConfig().queue_name_bytes_max}
# This table and those of the headers have a description and a schema for each name.
_PATH_PARAMETERS: dict[str, tuple[str, Schema]] = {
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
_IF_NONE_MATCH = "If-None-Match"
_IF_NONE_MATCH_OF_PUT = "If-None-Match of a PUT"
_IF_MATCH = "If-Match"
_IF_MATCH_OF_GET = "If-Match of a GET"
_TAG = r'(W/)?("[0-9]{1,18}"|[0-9]{1,18})'
# For a header whose meaning depends on the method, its key in _REQUEST_HEADERS.
_BY_METHOD = {(_IF_NONE_MATCH, "PUT"): _IF_NONE_MATCH_OF_PUT, (_IF_MATCH, "GET"): _IF_MATCH_OF_GET}
_REQUEST_HEADERS: dict[str, tuple[str, Schema]] = {
    _IF_MATCH: (
        "change the key only if it has one of these versions; * matches any existing key",
        {"type": "string", "pattern": rf"^({_TAG}(, ?{_TAG})*|\*)$"},
    ),
    _IF_MATCH_OF_GET: ("return the value only if it has one of these versions", {"type": "string"}),
    _IF_NONE_MATCH: (
        "return the value only if its version differs from this one",
        {"type": "string"},
    ),
    "Group": (
        "the message's group, percent-encoded; used if the query has no `group`",
        {"type": "string", "maxLength": WireConfig().queue_name_bytes_max},
    ),
    _IF_NONE_MATCH_OF_PUT: ("set the key only if it does not exist", {"const": "*"}),
    IDEMPOTENCY_KEY: (
        (
            "a request that is retried with the same key is executed only once; a "
            "different request with that key is refused"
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
_RESPONSE_HEADERS: dict[str, tuple[str, Schema]] = {
    "ETag": ('the version in quotes; "0" if the key does not exist', {"type": "string"}),
    "Receipt": (
        "the receipts for /ack, /nack, /reject and /extend, if there are at most 100",
        {"type": "string"},
    ),
    "Removed": ("the number of messages that were deleted", {"type": "integer"}),
    "Progress": ("the attempt and the last failure, for people", {"type": "string"}),
    "Message-Id": ("", {"type": "integer"}),
    "Group": ("the message's group, percent-encoded, if it has one", {"type": "string"}),
    "Link": (
        'the URL of the next page, as rel="next"; absent on the last page',
        {"type": "string"},
    ),
    "Applied-Index": ("index of the last log entry that the node had applied", {"type": "integer"}),
}
_AUTHENTICATION_SCHEMES: dict[str, Schema] = {
    "bearer": {"type": "http", "scheme": "bearer", "description": "an access token"},
    "basic": {
        "type": "http",
        "scheme": "basic",
        "description": "any user name, with a token as the password",
    },
}


def document(routes: Iterable[Route], has_tokens: bool = False) -> dict[str, Any]:
    """Return the OpenAPI document for these routes. With `has_tokens`, it includes the rights that
    each route needs."""
    paths: dict[str, dict[str, object]] = {}
    for route in routes:
        path = route.path.replace("*}", "}")  # OpenAPI has no {name*}
        operation = _operation(route)
        if has_tokens:
            operation |= _security(route)
        paths.setdefault(path, {})[route.method.lower()] = operation
    components = {"schemas": COMPONENTS}
    if has_tokens:
        components["securitySchemes"] = _AUTHENTICATION_SCHEMES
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
    """Return the fields of an operation that say which token it needs."""
    if route.path == rights.HEALTH:  # the health check needs no token
        return {"security": []}
    # A token may be limited to names with a prefix. Some routes refuse such a token.
    role, allows_prefix, allows_send = rights.RULES[f"{route.method} {route.path}"]
    description = f"Requires a token with at least the {role.name.lower()} role"
    if allows_send:
        description += ", or with the send role"
    if allows_prefix:
        description += "."
    else:
        description += " and no prefix."
    security: list[dict[str, list[str]]] = [{scheme: []} for scheme in _AUTHENTICATION_SCHEMES]
    return {"security": security, "description": description}


def _operation(route: Route) -> dict[str, Any]:
    """Return the OpenAPI Operation Object of a route."""
    parameters = _path_parameters(route)
    parameters += [_query_parameter(parameter) for parameter in route.parameters]
    parameters += _header_parameters(route)
    answers = dict(route.answers)
    if IDEMPOTENCY_KEY in route.headers:
        answers.setdefault(422, KEY_REUSED)
    responses = {}
    for status, documented_response in sorted(answers.items()):
        responses[str(status)] = _response(status, documented_response)
    responses["default"] = {"description": "the request was refused or failed", "content": _PROBLEM}
    handler = route.answer
    operation: dict[str, Any] = {
        "operationId": handler.__name__,
        "summary": route.text,
        "parameters": parameters,
        "responses": responses,
    }
    if route.body:  # the description of the body; empty if the route takes none
        if route.body_schema:  # only a JSON body has a schema
            content = {"application/json": {"schema": route.body_schema}}
        else:
            content = {"application/octet-stream": {}, "text/plain": {}}
        operation["requestBody"] = {
            "description": route.body,
            "content": content,
            "required": route.body_schema is not None,
        }
    return operation


def _path_parameters(route: Route) -> list[dict[str, Any]]:
    """Return a Parameter Object for each placeholder in the route's path, such as {queue}."""
    parameters = []
    for segment in route.words:  # the parts of the path between slashes
        if not segment.startswith("{"):
            continue
        name = segment.strip("{*}")
        text, schema = _PATH_PARAMETERS[name]
        parameters.append(
            {"name": name, "in": "path", "required": True, "description": text, "schema": schema}
        )
    return parameters


def _query_parameter(parameter: Parameter) -> dict[str, Any]:
    """Return the Parameter Object of a query parameter."""
    fields: dict[str, Any] = {
        "name": parameter.name,
        "in": "query",
        "description": parameter.text,
        "schema": parameter.schema,
    }
    if parameter.is_required:
        fields["required"] = True
    if _needs_no_value(parameter):
        fields["allowEmptyValue"] = True
    return fields


def _needs_no_value(parameter: Parameter) -> bool:
    """Return whether a flag or number may be given by its name alone, as in `?peek`."""
    try:
        parameter.read("")  # a name alone reaches the parameter's parser as an empty value
    except RaftnetError:
        return False
    # For a string, the empty value is an ordinary one that the schema already allows.
    return parameter.schema.get("type") != "string"


def _header_parameters(route: Route) -> list[dict[str, Any]]:
    """Return a Parameter Object for each request header that affects the route."""
    parameters = []
    for name in route.headers:
        # Some headers, such as If-Match, have a separate description for a certain method.
        key = _BY_METHOD.get((name, route.method), name)
        text, schema = _REQUEST_HEADERS[key]
        parameters.append({"name": name, "in": "header", "description": text, "schema": schema})
    return parameters


def _response(status: int, answer: Answer | str) -> dict[str, Any]:
    """Return the Response Object for one status of a route."""
    if isinstance(answer, str):
        answer = Answer(answer)
    response: dict[str, Any] = {"description": answer.text}
    if answer.headers:
        response["headers"] = {}
        for name in answer.headers:
            text, schema = _RESPONSE_HEADERS[name]
            response["headers"][name] = {"description": text, "schema": schema}
    if "Receipt" in answer.headers:  # a lease: link to the operations that take its receipt
        response["links"] = {
            name: {"operationId": name, "parameters": {"receipts": "$response.header.Receipt"}}
            for name in ("ack", "nack", "reject", "extend")
        }
    content: Mapping[str, object] = {
        content_type: {"schema": schema} for content_type, schema in answer.content.items()
    }
    if status >= 400:  # any error may have a problem+json body
        content = {**content, **_PROBLEM}
    if content:
        response["content"] = content
    return response
