"""Django: the stored record of a task, and its TaskResult.

A task is a job whose message has the further field `django`. Its job key has the state and the
return value. From its first attempt on, the key `QUEUE/django/ID` has its record: the message's
fields with the times, workers and errors. A record is written only with the job's lease.
"""

import json
import traceback
from datetime import UTC, datetime
from typing import Any

from django.conf import settings

from raftnet.tasks.integrations.djangoapi import base, normalize_json
from raftnet.tasks.serialization import values

Status = base.TaskResultStatus
Record = dict[str, Any]
_ERRORS_MAX, _TRACEBACK_MAX = 10, 10_000    # a record must fit into one key


def plain(value: Any, what: str) -> Any:
    """Return what Django's rules make of a value, also of a subclass such as SafeString."""
    return values.encode(json.loads(json.dumps(normalize_json(value))), Any, what)


def new_record(body: dict[str, Any]) -> Record:
    extras = body["django"] if isinstance(body.get("django"), dict) else {}
    return {name: body[name] for name in ("task", "args", "kwargs")} | {
        name: extras.get(name) for name in ("backend", "priority", "run_after", "sent")
    } | dict.fromkeys(("attempt", "started", "attempted", "ended")) | {"workers": [], "errors": []}


def datetime_of(unix: float | None) -> datetime | None:
    return None if unix is None else datetime.fromtimestamp(unix, UTC if settings.USE_TZ else None)


def result_of(task: Any, id: int, record: Record, status: Any, value: object = None) -> Any:
    is_finished = status in (Status.SUCCESSFUL, Status.FAILED)
    result = base.TaskResult(
        task=task, id=f"{task.queue_name}:{id}", status=status, backend=task.backend,
        args=record["args"], kwargs=record["kwargs"], worker_ids=list(record["workers"]),
        errors=[base.TaskError(**error) for error in record["errors"]],
        enqueued_at=datetime_of(record["sent"]), started_at=datetime_of(record["started"]),
        last_attempted_at=datetime_of(record["attempted"]),
        finished_at=datetime_of(record["ended"] if is_finished else None))
    object.__setattr__(result, "_return_value", value)
    return result


def note_error(record: Record, error: BaseException) -> None:
    record["errors"] = [*record["errors"], {
        "exception_class_path": f"{type(error).__module__}.{type(error).__qualname__}",
        "traceback": "".join(traceback.format_exception(error))[-_TRACEBACK_MAX:]}][-_ERRORS_MAX:]
