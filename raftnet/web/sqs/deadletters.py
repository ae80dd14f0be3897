"""ListDeadLetterSourceQueues, and message move tasks.

A *task* moves the messages of a dead-letter queue back to their sources, or to another queue. It is
run by the web process that started it, in *steps*. Each step moves some messages with one redrive
command.

The key QUEUE/sqs-moves has a queue's recent tasks, the newest first, so that every web process can
list and cancel them. A task is stored in the JSON form in which SQS lists it, plus the time of its
last progress (_UPDATED).
"""

import asyncio
import base64
import json
import logging
import time
import uuid
from collections.abc import Callable
from contextlib import suppress

from raftnet.client.calls import redriving
from raftnet.client.calls.topics import as_text
from raftnet.client.internal.running import perform
from raftnet.client.values.checks import queue_name, to_bytes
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
_TASKS_MAX = 10  # how many tasks are stored for a queue
_KEEP_S = 14 * 86_400  # the time to live of their key
_RATE_MAX = 500  # messages per second
_STEP_MAX = MachineConfig().redrive_count_max
# Fields of a task.
_MOVED = "ApproximateNumberOfMessagesMoved"
_TO_MOVE = "ApproximateNumberOfMessagesToMove"
_RATE = "MaxNumberOfMessagesPerSecond"
_UPDATED = "updated"  # the Unix time of its last progress; never shown to clients
_LOG = logging.getLogger(__name__)
_RUNNING: set[asyncio.Task[None]] = set()  # the event loop has only weak references


async def list_source_queues(call: Call) -> Object:
    """Return the URLs of the queues whose RedrivePolicy names this one."""
    name, _ = await call.queue()
    page = await queues.page_of(
        call, "queueUrls", lambda after: queues.sources_of(call, name, after)
    )
    return {"queueUrls": []} | page  # this answer has the field even if there are no queues


async def start_task(call: Call) -> Object:
    """Begin to move the messages that a dead-letter queue holds now."""
    source = await _queue_in(call, "SourceArn")
    target = ""  # without a target, each message returns to the queue that it came from
    task: Object = {"SourceArn": call.arn_of(source)}
    if call.fields.optional("DestinationArn", str):
        target = await _queue_in(call, "DestinationArn")
        task["DestinationArn"] = call.arn_of(target)
        if target == source or is_fifo(target) != is_fifo(source):
            raise invalid(
                "DestinationArn must be another queue of the same type (FIFO or "
                f"standard), not {shown(target)}"
            )
    rate = call.fields.number(_RATE, 1, _RATE_MAX, default=0)
    if rate:
        task[_RATE] = rate
    is_dead_letter_queue = False
    # `sources_of` yields pages of the queues that have `source` as their dead-letter queue.
    async for names in queues.sources_of(call, source, after=b""):
        if names:
            is_dead_letter_queue = True
    if not is_dead_letter_queue:
        raise invalid(
            f"{shown(source)} is not a dead-letter queue: give a SourceArn that is in "
            "the RedrivePolicy of a queue"
        )
    if target:  # each step checks only its own messages, after the earlier steps have moved theirs
        await perform(call.client, lambda _: redriving.check(queue_name(source), target))
    handle = _task_handle(call, task["SourceArn"])
    counts = await call.client.queue(source).describe()
    task |= {
        "TaskHandle": handle,
        "Status": "RUNNING",
        "StartedTimestamp": int(1000 * time.time()),
        _MOVED: 0,
        _TO_MOVE: counts.ready + counts.behind,  # `behind` wait for their turn in a group
        _UPDATED: time.time(),
    }

    def add(tasks: list[Object]) -> list[Object]:
        """Return the stored tasks with the new one in front. Only one task may run at a time."""
        if any(stored["TaskHandle"] == handle for stored in tasks):  # this call is a retry
            return tasks
        if tasks and tasks[0]["Status"] == "RUNNING":
            raise invalid(
                f"a task is already moving the messages of {shown(source)}: wait until "
                "it ends, or call CancelMessageMoveTask"
            )
        return [task, *tasks[: _TASKS_MAX - 1]]

    async def begin() -> None:
        """Store the task, and run it in the background."""
        tasks = await _update_tasks(call, source, add)
        if tasks[0] is task:  # this call has added the task, and not an earlier attempt
            running = asyncio.create_task(_run(call, source, target, task))
            _RUNNING.add(running)
            running.add_done_callback(_RUNNING.discard)

    await asyncio.shield(begin())  # a stored task must run, even if its client has gone
    return {"TaskHandle": handle}


def _task_handle(call: Call, source_arn: str) -> str:
    """Return the handle of a new task.

    The handle is derived from the id that an SDK sends with every attempt of one call. So a retry
    gets the same handle, and finds the task that an earlier attempt has stored.
    """
    task_id = uuid.uuid5(uuid.NAMESPACE_OID, call.invocation_id or str(uuid.uuid4()))
    text = json.dumps({"taskId": str(task_id), "sourceArn": source_arn}, separators=(",", ":"))
    return base64.b64encode(text.encode()).decode()


async def list_tasks(call: Call) -> Object:
    """Return the recent tasks of a queue, the newest first."""
    source = await _queue_in(call, "SourceArn")
    tasks, _ = await _read_tasks(call, source)
    limit = call.fields.number("MaxResults", 1, _TASKS_MAX, default=1)
    results = []
    for task in tasks[:limit]:
        result = dict(task)
        del result[_UPDATED]
        if task["Status"] != "RUNNING":
            del result["TaskHandle"]
        results.append(result)
    return {"Results": results}


async def cancel_task(call: Call) -> Object:
    """Stop a task after its current step. The messages that it has moved stay where they are."""
    handle = call.fields.required("TaskHandle", str)
    try:
        arn = read_fields(base64.b64decode(handle, validate=True)).required("sourceArn", str)
    except ValueError, SqsError:
        raise invalid(
            f"{shown(handle)} is not a task handle: use the TaskHandle that "
            "StartMessageMoveTask returned"
        ) from None
    source = await _queue_in(call, "SourceArn", arn)
    task = await _change_task(call, source, handle, {"Status": "CANCELLED"})
    if task is None:
        raise SqsError(
            "ResourceNotFoundException",
            "the queue has no task with this handle: call ListMessageMoveTasks to see its tasks",
        )
    if task["Status"] != "CANCELLED":
        raise invalid("the task has already ended: call ListMessageMoveTasks to see its result")
    return {_MOVED: task.get(_MOVED, 0)}


async def _queue_in(call: Call, field: str, arn: str = "") -> str:
    """Return the name of the queue whose ARN is in the request's `field`.

    If `arn` is given, it is used instead, and `field` only names it in errors. Raises SqsError
    unless the queue exists and the request's token may use it.
    """
    if not arn:
        arn = call.fields.required(field, str)
    name = name_in_arn(arn)
    if not name:
        raise invalid(f"{field} must be the QueueArn of a queue, not {shown(arn)}")
    # `call.allowed` returns the name, or raises if the token may not use the queue.
    if not is_name(name) or await lookup(call.client, call.allowed(name)) is None:
        raise SqsError(
            "ResourceNotFoundException",
            f"the queue {shown(name)} in {field} does not "
            "exist: use the QueueArn of an existing queue",
        )
    return as_text(to_bytes(name))  # texts that stand for the same bytes get the same spelling


async def _run(call: Call, source: str, target: str, task: Object) -> None:
    """Move the messages step by step, until the stored task is no longer running."""

    async def update(changes: Object, progress: int | None = None) -> bool:
        """Update the stored task, and return whether it is still running."""
        stored = await _change_task(call, source, task["TaskHandle"], changes, progress)
        return stored is not None and stored["Status"] == "RUNNING"

    call.keep_client()  # the cluster client must stay open, although the request has been answered
    rate = task.get(_RATE)
    moved = 0
    try:
        while await update(changes={}):  # only checks that the task has not been cancelled
            count, changes = await _step(call, source, target, task[_TO_MOVE] - moved, rate)
            moved += count
            is_running = await update(changes, progress=moved)
            if is_running and rate:
                await asyncio.sleep(count / rate)
    except (RaftnetError, SqsError) as error:
        _LOG.warning("the message move task of %s has stopped: %s", shown(source), error)


async def _step(
    call: Call, source: str, target: str, left: int, rate: int | None
) -> tuple[int, Object]:
    """Move up to `left` messages with one redrive. With a `rate`, move one second's worth at most.

    If `target` is empty, each message returns to the queue that it came from.

    Return the number of moved messages, and the changes to the task's status. The changes are empty
    if the task continues.
    """
    try:
        if target and await lookup(call.client, target) is None:
            return 0, _failed("AWS.SimpleQueueService.NonExistentQueue")
        limit = min(rate or _STEP_MAX, left)
        count = await call.client.queue(source).redrive(target, limit)
    except RaftnetError as error:
        return 0, _failed(str(error))
    # `count` is a subclass of int. `in_vain` counts the messages that the redrive had to leave,
    # such as those that are not dead letters and so have no queue to return to.
    if count == 0 and count.in_vain:
        return 0, _failed("CouldNotDetermineMessageSource")
    if 0 < count < left:
        return count, {}
    return count, {"Status": "COMPLETED"}


def _failed(reason: str) -> Object:
    """Return the fields that mark a task as failed."""
    return {"Status": "FAILED", "FailureReason": reason}


# --- the stored tasks


async def _change_task(
    call: Call, source: str, handle: str, changes: Object, moved: int | None = None
) -> Object | None:
    """Change the stored task with this handle. Return it, or None if there is no such task.

    `changes` apply only if the task is running. `moved`, the number of messages moved so far, is
    stored in any case, unless it is None.
    """

    def changed(task: Object) -> Object:
        """Return the task with the changes if it has the handle, and otherwise as it is."""
        if task["TaskHandle"] != handle:
            return task
        if moved is not None:
            task = task | {_MOVED: moved, _UPDATED: time.time()}
        if task["Status"] == "RUNNING":
            task = task | changes
        return task

    tasks = await _update_tasks(call, source, lambda tasks: [changed(task) for task in tasks])
    for task in tasks:
        if task["TaskHandle"] == handle:
            return task
    return None


async def _update_tasks(
    call: Call, dead_letter_queue: str, change: Callable[[list[Object]], list[Object]]
) -> list[Object]:
    """Apply `change` to a dead-letter queue's list of tasks, and store and return the result.

    If another request writes the list in the meantime, start again with the new list.
    """
    key = moves_key(dead_letter_queue)
    while True:
        tasks, version = await _read_tasks(call, dead_letter_queue)
        changed = change(tasks)
        if changed == tasks:
            return tasks
        put = {"put": key, "value": json.dumps({"tasks": changed}), "ttl": _KEEP_S}
        if_unchanged = {"kv": key, "version": version}
        try:
            await call.client.execute([put], [if_unchanged])
            return changed
        except StateRefusedError as error:
            if error.status != Status.CONFLICT:
                raise


async def _read_tasks(call: Call, source: str) -> tuple[list[Object], int]:
    """Return a queue's tasks, and the version of their key, which is 0 if the key is absent.

    A running task that has stored no progress for SILENCE_S_MAX is returned as failed. Any program
    can write the key, so this raises SqsError if it holds other data.
    """
    item = await call.client.kv_get(moves_key(source))
    if item is None:
        return [], 0
    with suppress(SqsError):
        tasks = read_fields(item.value).required("tasks", list)
        if all(_is_task(task) for task in tasks):
            newest = tasks[0]
            if newest["Status"] == "RUNNING" and time.time() > newest[_UPDATED] + SILENCE_S_MAX:
                newest.update(_failed("its web process has stopped: start another task"))
            return tasks, item.version
    raise invalid(
        f"the key {shown(moves_key(source))} holds other data than message move tasks: "
        "delete it, or use `raftnet redrive`"
    )


def _is_task(value: object) -> bool:
    """Return whether a JSON value has the fields that every stored task has."""
    return (
        isinstance(value, dict)
        and {"TaskHandle", "Status"} <= value.keys()
        and isinstance(value.get(_UPDATED), float)
    )
