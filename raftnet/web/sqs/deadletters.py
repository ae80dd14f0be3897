"""ListDeadLetterSourceQueues, and message move tasks.

A task is a series of redrives by the web process that started it. The key QUEUE/sqs-moves has a
queue's recent tasks, the newest first, so that every web process can list and cancel them.
"""

import asyncio
import base64
import json
import logging
import time
import uuid
from collections.abc import Callable
from contextlib import suppress

from raftnet.client.calls.topics import as_text
from raftnet.client.values.checks import to_bytes
from raftnet.config import MachineConfig
from raftnet.errors import RaftnetError, StateRefusedError
from raftnet.web.sqs import queues
from raftnet.web.sqs.attributes import is_fifo, name_in_arn
from raftnet.web.sqs.call import Call, is_name
from raftnet.web.sqs.catalog import lookup, moves_key
from raftnet.web.sqs.errors import SqsError, invalid, shown
from raftnet.web.sqs.fields import Object, read_fields
from raftnet.wire.commands import Status

SILENCE_S_MAX = 60.0  # a task that has stored no progress for this long has lost its process
_TASKS_MAX, _KEEP_S, _RATE_MAX = 10, 14 * 86_400, 500
_STEP_MAX = MachineConfig().redrive_count_max
_MOVED, _TO_MOVE = "ApproximateNumberOfMessagesMoved", "ApproximateNumberOfMessagesToMove"
_RATE, _UPDATED = "MaxNumberOfMessagesPerSecond", "updated"
_LOG = logging.getLogger(__name__)
_RUNNING: set[asyncio.Task[None]] = set()  # the event loop has only weak references


async def list_source_queues(call: Call) -> Object:
    """Return the URLs of the queues whose RedrivePolicy names this one."""
    name, _ = await call.queue()
    return {"queueUrls": []} | await queues.page_of(
        call, "queueUrls", lambda after: queues.sources_of(call, name, after)
    )


async def start_task(call: Call) -> Object:
    """Begin to move the messages that a dead-letter queue holds now."""
    source, target = await _queue_in(call, "SourceArn"), ""
    task: Object = {"SourceArn": call.arn_of(source)}
    if call.fields.optional("DestinationArn", str):
        target = await _queue_in(call, "DestinationArn")
        task["DestinationArn"] = call.arn_of(target)
        if target == source or is_fifo(target) != is_fifo(source):
            raise invalid(
                "DestinationArn must be another queue of the same type (FIFO or "
                f"standard), not {shown(target)}"
            )
    if rate := call.fields.number(_RATE, 1, _RATE_MAX, 0):
        task[_RATE] = rate
    if not [name async for page in queues.sources_of(call, source, b"") for name in page]:
        raise invalid(
            f"{shown(source)} is not a dead-letter queue: give a SourceArn that is in "
            "the RedrivePolicy of a queue"
        )
    # A retry by the SDK gets the same handle, and so finds its task.
    task_id = uuid.uuid5(uuid.NAMESPACE_OID, call.invocation_id or str(uuid.uuid4()))
    handle = base64.b64encode(
        json.dumps(
            {"taskId": str(task_id), "sourceArn": task["SourceArn"]}, separators=(",", ":")
        ).encode()
    ).decode()
    counts = await call.client.queue(source).describe()
    task |= {
        "TaskHandle": handle,
        "Status": "RUNNING",
        "StartedTimestamp": int(1000 * time.time()),
        _MOVED: 0,
        _TO_MOVE: counts.ready + counts.behind,
        _UPDATED: time.time(),
    }

    def add(tasks: list[Object]) -> list[Object]:
        if any(each["TaskHandle"] == handle for each in tasks):
            return tasks
        if tasks and tasks[0]["Status"] == "RUNNING":
            raise invalid(
                f"a task is already moving the messages of {shown(source)}: wait until "
                "it ends, or call CancelMessageMoveTask"
            )
        return [task, *tasks[: _TASKS_MAX - 1]]

    async def begin() -> None:
        if (await _update(call, source, add))[0] is task:
            running = asyncio.create_task(_run(call, source, target, task))
            _RUNNING.add(running)
            running.add_done_callback(_RUNNING.discard)

    await asyncio.shield(begin())  # a stored task must run, even if its client has gone
    return {"TaskHandle": handle}


async def list_tasks(call: Call) -> Object:
    """Return the recent tasks of a queue, the newest first."""
    source = await _queue_in(call, "SourceArn")
    tasks, _ = await _read(call, source)
    return {
        "Results": [
            {
                name: value
                for name, value in task.items()
                if name != _UPDATED and (name != "TaskHandle" or task["Status"] == "RUNNING")
            }
            for task in tasks[: call.fields.number("MaxResults", 1, _TASKS_MAX, 1)]
        ]
    }


async def cancel_task(call: Call) -> Object:
    """Stop a task after its current step. The messages that it has moved stay where they are."""
    handle = call.fields.required("TaskHandle", str)
    try:
        arn = read_fields(base64.b64decode(handle, validate=True)).required("sourceArn", str)
    except (ValueError, SqsError):
        raise invalid(
            f"{shown(handle)} is not a task handle: use the TaskHandle that "
            "StartMessageMoveTask returned"
        ) from None
    task = await _change(
        call, await _queue_in(call, "SourceArn", arn), handle, {"Status": "CANCELLED"}
    )
    if task is None:
        raise SqsError(
            "ResourceNotFoundException",
            "the queue has no task with this handle: call ListMessageMoveTasks to see its tasks",
        )
    if task["Status"] != "CANCELLED":
        raise invalid("the task has already ended: call ListMessageMoveTasks to see its result")
    return {_MOVED: task.get(_MOVED, 0)}


async def _queue_in(call: Call, field: str, arn: str = "") -> str:
    """Return the name of the existing queue whose ARN is given, or else is in the field."""
    name = name_in_arn(arn := arn or call.fields.required(field, str))
    if not name:
        raise invalid(f"{field} must be the QueueArn of a queue, not {shown(arn)}")
    if not is_name(name) or await lookup(call.client, call.allowed(name)) is None:
        raise SqsError(
            "ResourceNotFoundException",
            f"the queue {shown(name)} in {field} does not "
            "exist: use the QueueArn of an existing queue",
        )
    return as_text(to_bytes(name))


async def _run(call: Call, source: str, target: str, task: Object) -> None:
    """Move the messages step by step, until the stored task is no longer running."""

    async def is_running(changes: Object, progress: int | None = None) -> bool:
        stored = await _change(call, source, task["TaskHandle"], changes, progress)
        return stored is not None and stored["Status"] == "RUNNING"

    call.keep_client()
    rate, moved = task.get(_RATE), 0
    try:
        while await is_running({}):
            count, changes = await _step(call, source, target, task[_TO_MOVE] - moved, rate)
            moved += count
            if await is_running(changes, moved) and rate:
                await asyncio.sleep(count / rate)
    except (RaftnetError, SqsError) as error:
        _LOG.warning("the message move task of %s has stopped: %s", shown(source), error)


async def _step(
    call: Call, source: str, target: str, left: int, rate: int | None
) -> tuple[int, Object]:
    """Move some of the messages that are left. Returns their number, and the task's new status."""
    try:
        if target and await lookup(call.client, target) is None:
            return 0, _failed("AWS.SimpleQueueService.NonExistentQueue")
        count = await call.client.queue(source).redrive(target, min(rate or _STEP_MAX, left))
    except RaftnetError as error:
        return 0, _failed(str(error))
    if count.in_vain and not count:
        return 0, _failed("CouldNotDetermineMessageSource")
    return count, {} if 0 < count < left else {"Status": "COMPLETED"}


def _failed(reason: str) -> Object:
    return {"Status": "FAILED", "FailureReason": reason}


# --- the stored tasks


async def _change(
    call: Call, source: str, handle: str, changes: Object, moved: int | None = None
) -> Object | None:
    """Apply the changes to a task if it is running, and store its progress. Returns the task."""

    def changed(task: Object) -> Object:
        progress = {} if moved is None else {_MOVED: moved, _UPDATED: time.time()}
        return task | progress | (changes if task["Status"] == "RUNNING" else {})

    tasks = await _update(
        call,
        source,
        lambda tasks: [changed(task) if task["TaskHandle"] == handle else task for task in tasks],
    )
    return next((task for task in tasks if task["TaskHandle"] == handle), None)


async def _update(
    call: Call, source: str, change: Callable[[list[Object]], list[Object]]
) -> list[Object]:
    """Store and return the changed tasks. Repeats if another change wins."""
    while True:
        tasks, version = await _read(call, source)
        if (changed := change(tasks)) == tasks:
            return tasks
        try:
            await call.client.execute(
                [
                    {
                        "put": moves_key(source),
                        "value": json.dumps({"tasks": changed}),
                        "ttl": _KEEP_S,
                    }
                ],
                [{"kv": moves_key(source), "version": version}],
            )
            return changed
        except StateRefusedError as error:
            if error.status != Status.CONFLICT:
                raise


async def _read(call: Call, source: str) -> tuple[list[Object], int]:
    """Return a queue's tasks, and the version of their key. Any program can write that key."""
    item = await call.client.kv_get(moves_key(source))
    if item is None:
        return [], 0
    with suppress(SqsError):
        found = read_fields(item.value).required("tasks", list)
        if all(
            isinstance(task, dict)
            and {"TaskHandle", "Status"} <= task.keys()
            and isinstance(task.get(_UPDATED), float)
            for task in found
        ):
            if found[0]["Status"] == "RUNNING" and time.time() > found[0][_UPDATED] + SILENCE_S_MAX:
                found[0] |= _failed("its web process has stopped: start another task")
            return found, item.version
    raise invalid(
        f"the key {shown(moves_key(source))} holds other data than message move tasks: "
        "delete it, or use `raftnet redrive`"
    )
