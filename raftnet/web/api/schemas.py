"""The JSON Schemas, for /openapi.json, of the responses that report/jsonforms.py builds."""

from collections.abc import Mapping
from typing import Any

from raftnet.client.values.checks import U64_MAX
from raftnet.client.values.settings import NAMES, TIMES, WORDS
from raftnet.config import MachineConfig, WireConfig
from raftnet.input.rates import DAY_S, RATE_MAX
from raftnet.web.api.routes import Schema
from raftnet.wire.jobs import JOB_QUEUE_BYTES_MAX
from raftnet.wire.listings import Counts
from raftnet.wire.queuecommands import Setting
from raftnet.wire.queueresults import Description, Outcome

Content = dict[str, Schema]  # a schema for each content type
_NUMBER: dict[str, Any] = {"type": "integer", "minimum": 0}
_U64: Schema = _NUMBER | {"maximum": U64_MAX}
_TEXT: dict[str, Any] = {"type": "string"}
_BASE64: Schema = {
    "type": "string",
    "contentEncoding": "base64",
    "description": "the exact bytes; present only if they are not valid UTF-8",
}
_MAYBE_NUMBER: Schema = {"type": ["number", "null"]}
_OUTCOMES = [outcome.name.lower() for outcome in Outcome]


def record(members: Mapping[str, Schema], needed: tuple[str, ...] | None = None) -> dict[str, Any]:
    """Return the schema of an object with these members. `needed` names the required ones; by
    default, all are required."""
    if needed is None:
        needed = tuple(members)
    return {"type": "object", "properties": members, "required": list(needed)}


def ref(name: str) -> Schema:
    """Return a reference to the schema with this name in COMPONENTS."""
    return {"$ref": f"#/components/schemas/{name}"}


def listed(name: str) -> dict[str, Any]:
    """Return the schema of a list whose items have the named schema in COMPONENTS."""
    return {"type": "array", "items": ref(name)}


def _texts(*names: str) -> dict[str, Schema]:
    """Return the schemas of fields that hold arbitrary bytes. Each name stands for two fields: NAME
    has the bytes as text, and NAME_base64 has them exactly, if they are not valid UTF-8."""
    fields: dict[str, Schema] = {}
    for name in names:
        fields[name] = _TEXT
        fields[f"{name}_base64"] = _BASE64
    return fields


_MESSAGE = {"id": _NUMBER, "text": _TEXT, "base64": _BASE64} | _texts("group")
_VALUE = {"version": _NUMBER, "value": {"type": ["string", "null"]}, "value_base64": _BASE64}
_KEY = {"key": _TEXT, "key_base64": _BASE64} | _VALUE
_INDEX = {"index": _NUMBER | {"description": "index of the last log entry that this read reflects"}}
_SETTING: dict[str, Schema] = {
    setting.name.lower(): _NUMBER for setting in Setting if setting != Setting.DEAD_LETTER
} | {
    "dead_letter": {"type": ["string", "null"]},
    "paused": {"type": "boolean"},
    "overflow": {"enum": ["refuse", "dead_letter"]},
    "expired": {"enum": ["auto", "dead_letter", "drop"]},
}


def _word_setting(setting: str) -> Schema:
    """Return the schema of a setting whose value is one of a few words.

    Each word has three accepted forms: with hyphens ("dead-letter"), with underscores as in
    responses ("dead_letter"), and its number in the wire protocol.
    """
    numbers_by_word = WORDS[setting]
    with_underscores = [word.replace("-", "_") for word in numbers_by_word]
    spellings = dict.fromkeys((*numbers_by_word, *with_underscores))  # without duplicates
    return {"enum": [*spellings, *numbers_by_word.values()]}


def _time_schema(longest_ms: int) -> Schema:
    """Return the schema of a time: a number of seconds, or a text such as "5m"."""
    # A pattern cannot express the maximum, so only the server refuses a text that exceeds it.
    return {
        "anyOf": [
            {"type": "number", "minimum": 0, "maximum": longest_ms / 1000},
            {"type": "string", "pattern": r"^([0-9]+(\.[0-9]+)?(ms|s|m|h|d)){1,5}$"},
        ]
    }


_DELAY = _time_schema(MachineConfig().delay_ms_max)
_TTL = _time_schema(MachineConfig().ttl_ms_max)
# The settings that a request may give a queue.
_SETTINGS_BY_OPTION: dict[str, Schema] = {
    "dead_letter": {"type": ["string", "null"], "maxLength": WireConfig().queue_name_bytes_max},
    "delivery_limit": _U64,
    "ttl": _TTL,
    "max_messages": _U64,
    "max_bytes": _U64,
    "overflow": _word_setting("overflow"),
    "dedup_window": _TTL,
    "backoff": _DELAY,
    "backoff_max": _DELAY,
    "expired": _word_setting("expired"),
    "group_limit": _U64,
    "max_leased": _U64,
    "rate": {
        "anyOf": [
            {"const": 0},
            {"type": "number", "minimum": 1 / DAY_S, "maximum": RATE_MAX},
            {"type": "string", "pattern": "^[0-9]{1,9}(/[smhd])?$"},
        ]
    },
    "paused": {"enum": [True, False, "yes", "no", 1, 0]},
}


def _settings_by_field() -> dict[str, Schema]:
    """Return the schemas of a queue's settings, by their field names in responses.

    A request may name a setting like an option of `configure`, such as `ttl` in seconds. It may
    also name it like a field of a response, such as `ttl_ms` in milliseconds.
    """
    fields: dict[str, Schema] = {}
    for name, setting in NAMES.items():  # such as "ttl" and Setting.TTL_MS
        schema = _SETTINGS_BY_OPTION[name]
        if setting in TIMES:
            if schema is _TTL:  # each time has the maximum of either a TTL or a delay
                longest_ms = MachineConfig().ttl_ms_max
            else:
                longest_ms = MachineConfig().delay_ms_max
            schema = {"type": "number", "minimum": 0, "maximum": longest_ms}
        fields[setting.name.lower()] = schema
    # Replace the schema that the loop has copied from the option `rate`, which is per second.
    fields["rate_per_day"] = _NUMBER | {"maximum": RATE_MAX * DAY_S}
    return fields


# The three ways in which a request may name the settings.
_SPELLINGS = (
    _SETTINGS_BY_OPTION,
    {name.replace("_", "-"): schema for name, schema in _SETTINGS_BY_OPTION.items()},
    _settings_by_field(),
)

# The parts of a transaction, as `execute` takes them (client/transactions.py).
_NAME: Schema = {"type": "string", "minLength": 1, "maxLength": WireConfig().queue_name_bytes_max}
_SHORT: Schema = {"type": "string", "maxLength": WireConfig().queue_name_bytes_max}
_RECEIPT: Schema = {"type": "string", "pattern": "^[0-9]{1,18}:[0-9]{1,18}$"}
_RECEIPTS: Schema = {"anyOf": [_RECEIPT, {"type": "array", "items": _RECEIPT, "minItems": 1}]}
_COUNT: Schema = {"type": "integer", "minimum": 1, "maximum": MachineConfig().dequeue_count_max}
_LEASE: Schema = {
    "type": "number",
    "exclusiveMinimum": 0,
    "maximum": MachineConfig().lease_ms_max / 1000,
}
_IDS: Schema = {
    "type": "array",
    "items": {**_U64, "minimum": 1},
    "minItems": 1,
    "maxItems": MachineConfig().ids_per_command_max,
}
_TRUE: Schema = {"const": True}


def _exactly(
    required: Mapping[str, Schema], optional: Mapping[str, Schema] | None = None
) -> Schema:
    """Return the schema of an object that may have no other members than these."""
    members = {**required, **(optional or {})}
    return record(members, needed=tuple(required)) | {"additionalProperties": False}


_MESSAGES: Schema = {"type": "array", "items": _TEXT, "minItems": 1}
_ENQUEUE_OPTIONS: dict[str, Schema] = {
    "priority": {"type": "integer", "minimum": 0, "maximum": MachineConfig().priorities - 1},
    "delay": _DELAY,
    "ttl": _TTL,
    "group": {"anyOf": [_NAME, {"type": "integer"}, {"type": "null"}]},
}
# fmt: off
_OPERATIONS: list[Schema] = [
    _exactly({"enqueue": _NAME, "messages": _MESSAGES}, _ENQUEUE_OPTIONS),
    _exactly({"enqueue": {**_NAME, "maxLength": JOB_QUEUE_BYTES_MAX}, "messages": _MESSAGES,
              "keep": {"anyOf": [_TTL, {"enum": [None, False]}]}}, _ENQUEUE_OPTIONS),
    _exactly({"enqueue": _NAME, "json": {"type": "array", "minItems": 1}}),
    _exactly({"dequeue": _NAME}, {"count": _COUNT}),
    _exactly({"lease": _NAME, "seconds": _LEASE}, {"count": _COUNT, "consumer": _SHORT}),
    _exactly({"ack": _RECEIPTS}), _exactly({"ack": _RECEIPT, "result": {}}),
    _exactly({"nack": _RECEIPTS}, {"delay": {"anyOf": [_DELAY, {"const": "backoff"}]},
                                   "reason": _TEXT}),
    _exactly({"release": _RECEIPTS}, {"delay": _DELAY}),
    _exactly({"reject": _RECEIPTS}, {"reason": _TEXT}),
    _exactly({"extend": _RECEIPTS, "seconds": _LEASE}),
    _exactly({"put": _NAME, "value": _TEXT}, {"ttl": _TTL}),
    _exactly({"put": _NAME, "json": {}}, {"ttl": _TTL}),
    _exactly({"get": _NAME}), _exactly({"delete": _NAME}),
    _exactly({"peek": _NAME}, {"count": _COUNT}), _exactly({"size": _NAME}),
    _exactly({"purge": _NAME}, {"limit": {"anyOf": [_COUNT, {"type": "null"}]},
                                "leased": {"type": "boolean"}}),
    _exactly({"configure": _NAME, "settings": ref("GivenSettings")}),
    _exactly({"cancel": _NAME, "ids": _IDS}),
    _exactly({"promote": _NAME, "ids": _IDS}, {"delay": _DELAY}),
]
_CONDITIONS: list[Schema] = [
    _exactly({"kv": _NAME, "equals": _TEXT}), _exactly({"kv": _NAME, "absent": _TRUE}),
    _exactly({"kv": _NAME, "present": _TRUE}), _exactly({"kv": _NAME, "version": _U64}),
    _exactly({"queue": _NAME, "at_least": _U64}, {"at_most": _U64}),
    _exactly({"queue": _NAME, "at_most": _U64}), _exactly({"leased": _RECEIPT}),
]
# fmt: on

_MAYBE_TEXT: dict[str, Any] = {"type": ["string", "null"]}
_HISTORY: dict[str, Schema] = {
    "origin": _MAYBE_TEXT | {"description": "the queue in which it first became a dead letter"},
    "history": listed("Event") | {"description": "oldest first"},
}
_LISTED: dict[str, Schema] = _HISTORY | {
    "state": {"enum": ["ready", "delayed", "leased", "behind", "dead"]},
    "retrying": {"type": "boolean", "description": "whether it is delayed after a failure"},
    "waiting": {"type": "boolean", "description": "whether it was released with a delay"},
    "priority": _NUMBER,
    "deliveries": _NUMBER,
    "sent_ms_ago": _MAYBE_NUMBER,
    "due_in_ms": _MAYBE_NUMBER,
    "expires_in_ms": _MAYBE_NUMBER,
    "lease": {"anyOf": [ref("Lease"), {"type": "null"}]},
}
_TASK: dict[str, Schema] = {"task": {"type": "string", "description": "the name of its task"}}
_TRACEBACK: dict[str, Schema] = {
    "traceback": record(dict.fromkeys(("failure", "key", "text"), _TEXT))
    | {"description": "an example for its newest exception, possibly of another message"}
}

# fmt: off
COMPONENTS: dict[str, Schema] = {
    "Message": record(_MESSAGE, ("id", "text")),
    "PeekedMessage": record(_MESSAGE | _HISTORY, ("id", "text")) | {
        "description": "only dead letters have `origin` and `history`"},
    "ListedMessage": record(_MESSAGE | _LISTED | _TASK, ("id", "text", *_LISTED)),
    "LocatedMessage": record(_texts("queue") | _MESSAGE | _LISTED | _TASK | _TRACEBACK,
                             ("queue", "id", "text", *_LISTED)),
    "MessagePage": record(_texts("queue") | {
        "counts": record(dict.fromkeys((*Counts._fields, "waiting"), _NUMBER)
                         | {"dead": _MAYBE_NUMBER}),
        "after": _MAYBE_TEXT | {"description": "the cursor of the next page; null at the end"},
        "messages": listed("ListedMessage")}, ("queue", "counts", "after", "messages")),
    "Event": record({"reason": _TEXT, "text": _TEXT, "consumer": _TEXT, "deliveries": _NUMBER,
                     "index": _NUMBER, "ms_ago": _NUMBER, "taken_ms_ago": _MAYBE_NUMBER}),
    "Lease": record(_texts("consumer") | {
        "receipt": _TEXT, "deliveries": _NUMBER, "taken_ms_ago": _NUMBER, "ends_in_ms": _NUMBER},
        ("consumer", "receipt", "deliveries", "taken_ms_ago", "ends_in_ms")),
    "LeasedMessage": record(_MESSAGE | {
        "receipt": _TEXT, "deliveries": _NUMBER, "sent": _MAYBE_NUMBER},
        ("id", "text", "receipt", "deliveries", "sent")),
    "Enqueued": record({
        "ids": {"type": "array", "items": _NUMBER},
        "duplicates": {"type": "array", "items": _NUMBER, "description": "zero-based positions in "
                       "`ids` of the messages that were duplicates"}}, ("ids",)),
    "ListedQueue": record({"queue": _TEXT, "messages": _NUMBER, "queue_base64": _BASE64},
                          ("queue", "messages")),
    "Queue": record({"queue": _TEXT} | dict.fromkeys(Description._fields, _NUMBER) | {
        "configured": {"type": "boolean"}, "settings": ref("Settings"),
        "behind": _NUMBER | {"description": "messages that wait for their turn in a group"},
        "groups": _NUMBER, "subscribers": _NUMBER,
        "bound": {"type": ["string", "null"],
                  "description": "the limit that holds back ready messages now"}}),
    "Job": record({"id": _NUMBER, "state": {"enum": ["pending", "done"]}, "attempt": _NUMBER,
                   "reason": {"type": "string", "description": "of the last failure"},
                   "progress": {"description": "the JSON value that its task has last reported"}}
                  | _texts("result"), ("id", "state")),
    "IdOutcome": record({"id": _NUMBER, "outcome": {"enum": [
        "cancelled", "stopping", "promoted", "unknown", "leased", "ready", "behind"]}}),
    "IdOutcomes": record({"outcomes": listed("IdOutcome")}),
    "Subscription": record(_texts("topic", "queue"), ("topic", "queue")),
    "Schedule": record(_texts("queue", "name", "rule", "zone", "group") | {
        "next": _MAYBE_NUMBER, "last": _MAYBE_NUMBER, "priority": _NUMBER, "ttl_ms": _NUMBER},
        ("queue", "name", "rule", "zone", "next", "last")),
    "Settings": record(_SETTING, ()),
    "GivenSettings": {
        "description": "settings under the option names of `configure`, with _ or -, or under the "
                       "field names of `Settings`",
        "anyOf": [record(spelling, ()) | {"minProperties": 1, "additionalProperties": False}
                  for spelling in _SPELLINGS]},
    "Key": record(_KEY | _INDEX, ("key", "version", "value", "index")),
    "KeyState": record(_KEY | {
        "expires_ms": _MAYBE_NUMBER, "expires_in_s": _MAYBE_NUMBER} | _INDEX,
        ("key", "version", "value", "expires_ms", "expires_in_s", "index")),
    "Version": record({"version": _NUMBER}),
    "LoggedCommand": record({"index": _NUMBER, "offset": _NUMBER, "term": _NUMBER, "kind": _TEXT,
                             "command": _TEXT}),
    "Operation": {"anyOf": _OPERATIONS}, "Condition": {"anyOf": _CONDITIONS},
    "Operations": listed("Operation") | {
        "minItems": 1, "maxItems": MachineConfig().execute_operations_max},
    "Execute": {"anyOf": [ref("Operations"), _exactly(
        {"do": ref("Operations")}, {"when": listed("Condition") | {
            "maxItems": MachineConfig().conditions_max}})]},
    "Result": {"type": "object", "description": "the result of one operation: `ids`, `messages`, "
               "`outcomes`, `version`, `value`, `size`, `removed`, `configured` or `absent`"},
    "Problem": record({
        "type": _TEXT, "title": _TEXT, "status": {"type": "integer"},
        "detail": _TEXT | {"description": "one line that describes the error and what to do next"},
        "code": _TEXT | {"description": "the name of the error or status, as in protocol.md"},
        "position": _NUMBER | {
            "description": "zero-based position of the condition or operation that failed"},
        "limit": _TEXT | {"description": "the name of the limit that was exceeded"},
        "version": _NUMBER | {"description": "the key's current version; 0 if it does not exist"},
        "state": {"enum": ["failed", "unknown"], "description": "the state of a job"},
        "reason": _TEXT | {"description": "the reason why the job failed"},
        "outcome": {"const": "unknown", "description": "the request may have been executed"},
        "ids": {"type": "array", "items": {"type": ["integer", "null"]}, "description":
                "with ?lines, the id of each non-blank line's message, or null if it was refused"},
        "outcomes": {"type": "array", "items": {"anyOf": [
            record({"receipt": _TEXT, "outcome": {"enum": _OUTCOMES}}), ref("IdOutcome")]}}},
        ("type", "title", "status", "detail")),
}
# fmt: on

# --- bodies of answers, by content type

ANY_BYTES: Content = {
    "text/plain": _TEXT,
    "application/octet-stream": {"description": "data that is not valid UTF-8"},
}
LINES: Content = {"text/plain": _TEXT}


def as_json(schema: Schema) -> Content:
    """Return the content of a response that is only available as JSON with this schema."""
    return {"application/json": schema}
