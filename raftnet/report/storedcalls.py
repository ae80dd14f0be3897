"""The task and the arguments of a call, read from the start of its message.

A *call* of a task is stored as JSON with the fields `task`, `args` and `kwargs`, or in Celery's
format. A *preview* is the first bytes of a message.
"""

import json
import re
from typing import Any, NamedTuple

from raftnet.input.jsonbounds import parse_json
from raftnet.report.celerycalls import celery_call
from raftnet.report.tasknames import task_object
from raftnet.report.words import shown
from raftnet.wire.envelope import MARK, unwrap

CALL_BYTES = 1024  # the length of a preview that is enough for most calls
_ARGUMENTS_MAX = 200  # characters
_FIRST_ARGUMENT = re.compile(rb'"(?:args|kwargs)"\s*:')


class StoredCall(NamedTuple):
    """A call in a message. Unprintable characters are escaped in `arguments`, but not in `task`."""

    task: str  # empty if the message is not a call
    arguments: str  # such as `"may", pages=2`; the body, if the message is not a call


def stored_call(preview: bytes) -> StoredCall:
    """Return the call in a message, or in its first bytes."""
    if preview.startswith(MARK):  # SQS attributes precede the body
        preview = unwrap(preview).body
    celery = celery_call(preview)
    if celery is not None:
        arguments = celery.text.removeprefix(f"{celery.task}(").removesuffix(")")
        return StoredCall(celery.task, _shortened(arguments))
    fields = _call_fields(preview)
    if fields is not None:
        return StoredCall(fields["task"], _arguments_text(fields))
    # The JSON of a long call is cut off, so its arguments are shown as they are stored.
    task = task_object(preview).get("task", "")
    first_argument = _FIRST_ARGUMENT.search(preview)
    if task and first_argument:
        preview = preview[first_argument.start() :]
    return StoredCall(task, shown(preview, _ARGUMENTS_MAX))


def call_text(body: bytes) -> str:
    """Return the call in a message as listings show it, or "" if the message is not a call."""
    if body.startswith(MARK):
        body = unwrap(body).body
    celery = celery_call(body)
    if celery is not None:
        return celery.text
    task, arguments = stored_call(body[: 2 * CALL_BYTES])  # no listing reads more
    if not task:
        return ""
    return f"{task}({arguments})"


def _call_fields(data: bytes) -> dict[str, Any] | None:
    """Return the fields of a complete call, or None for any other data."""
    try:
        body = parse_json(data)
    except ValueError:
        return None
    if not isinstance(body, dict):
        return None
    fields: dict[str, Any] = {"args": [], "kwargs": {}} | body
    if not isinstance(fields.get("task"), str):
        return None
    if not isinstance(fields["args"], list) or not isinstance(fields["kwargs"], dict):
        return None
    return fields


def _arguments_text(fields: dict[str, Any]) -> str:
    texts = [json.dumps(value, ensure_ascii=False) for value in fields["args"]]
    for name, value in fields["kwargs"].items():
        texts.append(f"{name}={json.dumps(value, ensure_ascii=False)}")
    return _shortened(", ".join(texts))


def _shortened(text: str) -> str:
    return shown(text.encode(errors="backslashreplace"), _ARGUMENTS_MAX)
