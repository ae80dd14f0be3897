"""Call: a task with its arguments and options, and its message (docs/tasks.md, The message format).
"""

import itertools
import json
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Any, Generic, Self, TypedDict, TypeVar

from raftnet.client import ErrorCode, RefusedError, Reject
from raftnet.client.values.options import Tag
from raftnet.client.values.times import Time
from raftnet.tasks import headers, tracing
from raftnet.tasks.headers import Headers
from raftnet.tasks.serialization import notes
from raftnet.tasks.serialization.notes import Note
from raftnet.tasks.serialization.scalars import loads, parse_float
from raftnet.tasks.serialization.signatures import Signature

Result_co = TypeVar("Result_co", covariant=True)
Operation = dict[str, Any]      # of Client.execute
CALLS_MAX = 10_000              # in one transaction
OPERATIONS_MAX = 990            # leaves room for a job's own operations
CALLS_LIMIT = "calls_max"       # the `limit` of the error
TIME_LIMIT = "raftnet_time_limit"       # a field of the message

_NOT_A_TASK = 'the message is not a task: expected JSON such as {"task": "mail", "args": ["ada"]}'
_DECODER = json.JSONDecoder(parse_float=parse_float)
_encode = json.JSONEncoder(ensure_ascii=False, allow_nan=False).encode


class UniqueError(TypeError):
    """A unique call cannot be part of a transaction or a schedule."""


class TaskOptions(TypedDict, total=False):
    """The options that a task sets for all of its calls."""

    queue: str | None
    priority: int
    ttl: Time
    keep: Time


class Options(TaskOptions, total=False):
    """The options of one call. `at` replaces `delay`. None leaves both, or `queue`, unchanged."""

    delay: Time | None
    at: datetime | None
    group: Tag | None
    dedup: Tag | None
    unique: Tag | None
    time_limit: Time | None
    headers: Headers | None


@dataclass(frozen=True)
class Call(Generic[Result_co]):
    """The result of Task.bind: a task's name with its arguments as JSON values. Two calls are equal
    if these are, whatever their options."""

    task: str
    args: list[Any]
    kwargs: dict[str, Any]
    options: dict[str, Any] = field(default_factory=dict, compare=False, repr=False)
    signature: Signature | None = field(default=None, compare=False, repr=False)
    notes: Note | None = field(default=None, compare=False, repr=False)

    @property
    def is_unique(self) -> bool:
        return self.options.get("unique") is not None

    def with_headers(self, defaults: dict[str, str]) -> Self:
        """Return the call with these headers, unless it has its own of the same name."""
        return replace(self, options=self.options | {
            "headers": defaults | self.options.get("headers", {})}) if defaults else self

    def body(self, **more: object) -> bytes:
        """Return the message, with these further fields."""
        fields = {"task": self.task, "args": self.args, "kwargs": self.kwargs, **more}
        if "time_limit" in self.options:
            fields[TIME_LIMIT] = self.options["time_limit"]
        if "headers" in self.options:
            fields[headers.FIELD] = headers.strings(self.options["headers"])
        if "fields" in self.options:        # of another kind of task, such as Django's
            fields |= self.options["fields"]
        if self.notes:
            fields[notes.FIELD] = notes.pack(self.notes)
        return dumps({name: value for name, value in fields.items() if value})

    def delay(self, now: float) -> Time:
        """Return the delay if the call is enqueued at this Unix time."""
        at = self.options.get("at")
        return self.options.get("delay", 0) if at is None else max(at.timestamp() - now, 0.0)

    def operation(self, now: float, **more: object) -> Operation:
        """Return the enqueue for a transaction, in the current trace."""
        options = self.options
        dedup = options.get("dedup")
        return {"enqueue": options["queue"], "messages": [self.body(**more, **tracing.outgoing())],
                "priority": options.get("priority", 0), "delay": self.delay(now),
                "ttl": options.get("ttl", 0), "keep": options.get("keep", 0),
                "group": options.get("group"), "dedup": None if dedup is None else [dedup]}


def dumps(value: object) -> bytes:
    """Return JSON in UTF-8, with escapes for lone surrogates."""
    return _encode(value).encode("utf-8", "backslashreplace")


def read_body(data: bytes) -> dict[str, Any] | None:
    """Return the fields of a task's message, or None if it is not one."""
    try:
        return checked_body(data)
    except Reject:
        return None


def checked_body(data: bytes) -> dict[str, Any]:
    """Return the fields of a task's message. Raises Reject, which names the wrong field."""
    try:
        body = _parsed(data)
    except (ValueError, RecursionError) as error:
        raise Reject(f"{_NOT_A_TASK}, but it is not JSON ({error!s:.100})") from None
    return checked_fields(body)


def checked_fields(body: Any) -> dict[str, Any]:
    """`checked_body` for a message that is already parsed."""
    if type(body) is not dict or type(body.get("task")) is not str:
        raise Reject(f'{_NOT_A_TASK}, but it has no field "task" with a string')
    for name, kind, form in (("args", list, "an array"), ("kwargs", dict, "an object")):
        if type(found := body.get(name)) is not kind:
            if found is not None and found not in ([], {}):
                raise Reject(f'{_NOT_A_TASK}, but its field "{name}" is not {form}')
            body[name] = kind()
    return body


def _parsed(data: bytes) -> Any:
    try:
        text = data.decode("utf-8", "surrogatepass").strip("\ufeff \t\r\n")
        value, end = _DECODER.raw_decode(text)      # json.loads takes twice as long in a worker
    except UnicodeError:        # it may be UTF-16 with a byte order mark
        return loads(data)
    if end < len(text):
        raise ValueError(f"extra text follows character {end}")
    return value


def listed(calls: Iterable[Call[Result_co]]) -> list[Call[Result_co]]:
    """Return the calls of one transaction. Raises TypeError, and RefusedError for too many."""
    if not isinstance(calls, Iterable):
        raise TypeError(f"expected a list of calls, not {type(calls).__name__}: write "
                        "[task.bind(...), ...]")
    found = list(itertools.islice(calls, CALLS_MAX + 1))
    for call in found:
        if not isinstance(call, Call):
            raise TypeError(f"expected a call, not {type(call).__name__}: write task.bind(...)")
        if call.is_unique:
            raise UniqueError(f"a call of {call.task} has the option unique, which works only in "
                              "task.using(unique=...).enqueue(...): enqueue it that way")
    _check_count(len(found), CALLS_MAX, "calls")
    return found


def merged(operations: Iterable[Operation]) -> list[Operation]:
    """Join neighbouring enqueues that have equal options. Raises RefusedError for too many."""
    def kind(operation: Operation) -> Operation:
        return operation | {"messages": None, "dedup": operation["dedup"] is None}

    found = []
    for _, some in itertools.groupby(operations, kind):
        same = list(some)
        found.append(same[0] | {name: [item for each in same for item in each[name]]
                                for name in ("messages", "dedup") if same[0][name]})
    _check_count(sum(len(operation["messages"]) for operation in found), CALLS_MAX, "calls")
    _check_count(len(found), OPERATIONS_MAX, "calls with different options")
    return found


def _check_count(count: int, most: int, what: str) -> None:
    if count > most:
        raise RefusedError(ErrorCode.TOO_LARGE, f"at most {most} {what} can be enqueued at once: "
                           "split them into several lists, or let each call handle several items",
                           limit=CALLS_LIMIT)
