"""Requests about a workflow from outside its run: sending it an event, removing the keys that it
has left, and moving it to another queue (docs/internals/workflows.md)."""

import contextlib
from collections.abc import Iterable, Sequence
from typing import Any

from raftnet.client.calls import keys, messages, queues, stepreader
from raftnet.client.calls.execute import execute
from raftnet.client.calls.keylisting import list_keys
from raftnet.client.calls.state import CallerState
from raftnet.client.calls.steps import Steps
from raftnet.client.core.logs import warn
from raftnet.client.values.arguments import checked_limit
from raftnet.client.values.checks import check_ids, queue_name, to_bytes
from raftnet.client.values.storedsteps import KEPT_S
from raftnet.config import MachineConfig
from raftnet.errors import MalformedError, NoAnswerError, RefusedError
from raftnet.wire import reservedkeys
from raftnet.wire.commands import Status
from raftnet.wire.jobs import JOB_QUEUE_BYTES_MAX
from raftnet.wire.listings import Query
from raftnet.wire.reservedkeys import JobKeys

_EMPTY_INBOX_S = 600  # the life of an inbox whose sender has stored no event
_OPERATIONS_MAX = MachineConfig().execute_operations_max
_SAMPLE = 1000  # messages whose original queues are checked before a move
_FEW = 4  # keys; a listing also returns their values


def send_event(
    caller: CallerState, job: JobKeys, name: str, data: bytes, nonce: str
) -> Steps[bool]:
    """Store an event, and wake the job in the same transaction if it waits for that event.

    The transaction requires that the inbox still has the value from before the message was seen.
    The job changes that value when it starts to wait, and deletes it when it succeeds."""
    key = job.event(name)
    query = Query(queue_name(job.queue), messages.STATES["all"], job.id, body_bytes_max=0)
    while True:
        inbox = yield keys.get(job.inbox, None)
        found = (yield from messages.read_page(query)).messages
        if not found or found[0].origin:
            return False
        when: list[dict] = [{"kv": key, "absent": True}]
        if inbox is None:  # "absent" would also be true after the job's end
            when.append({"kv": job.inbox, "absent": True})
            operations: list[dict] = [
                {"put": job.inbox, "json": {"id": nonce}, "ttl": _EMPTY_INBOX_S}
            ]
        else:
            when.append({"kv": job.inbox, "equals": inbox.value})
            operations = [
                {"put": key, "value": data, "ttl": KEPT_S},
                {"put": job.inbox, "value": inbox.value, "ttl": KEPT_S},
            ]
            state = inbox.json()
            if (
                name in state.get("waits", ())
                and found[0].state == "delayed"
                and found[0].deliveries == state["attempts"]
            ):  # else it is in a backoff
                operations.append({"promote": job.queue, "ids": [job.id]})
        try:
            yield from execute(caller, operations, when)
            if inbox is not None:
                return True
        except RefusedError as error:
            if error.status not in (Status.CONFLICT, Status.ABORTED):
                raise
            if error.status == Status.CONFLICT and getattr(error, "position", None) == 0:
                return False


def wake_parents(caller: CallerState, requests: list[bytes]) -> Steps[None]:
    """Delete the keys `awaited` of children that have ended, and wake their parents."""
    parents: dict[bytes, list[int]] = {}
    for at in range(0, len(requests), count := _OPERATIONS_MAX // 2):
        found = yield from execute(
            caller,
            [{verb: key} for key in requests[at : at + count] for verb in ("get", "delete")],
            None,
        )
        for item in filter(None, found[::2]):
            with contextlib.suppress(MalformedError, ValueError, TypeError):  # not our value
                queue, id = item.json()
                parents.setdefault(queue_name(queue), []).extend(check_ids([id]))
    for queue, ids in parents.items():
        yield from messages.promote(caller, queue, ids)


def remove_leftovers(caller: CallerState, queue: str, ids: Sequence[int]) -> Steps[None]:
    """Delete the steps and events of jobs that have been acknowledged."""
    jobs = [JobKeys(queue, id) for id in ids]
    found = yield from existing(caller, [job.steps for job in jobs])
    found |= yield from existing(caller, [job.inbox for job in jobs])
    for job in jobs if found else ():
        if job.steps not in found and job.inbox not in found:
            continue
        yield from execute(caller, [{"delete": job.inbox}], None)  # first: it stops senders
        head_item = yield keys.get(job.steps, None)
        children = yield from stepreader.read_unread_children(job, head_item)
        parts = yield from list_keys(job.parts_prefix)
        events = yield from list_keys(job.events_prefix)
        names: list[str | bytes] = [job.steps]
        names += [key for key, _, _ in parts + events]
        names += [child.result for child in children]
        yield from execute_all(caller, [{"delete": name} for name in names])


def execute_all(caller: CallerState, operations: list[Any]) -> Steps[None]:
    """Run any number of small operations, in several transactions if necessary."""
    for at in range(0, len(operations), _OPERATIONS_MAX):
        yield from execute(caller, operations[at : at + _OPERATIONS_MAX], None)


def redrive(
    caller: CallerState, queue: bytes, to: str, limit: int | None, ids: Iterable[int] | None
) -> Steps[queues.Moved]:
    """Redrive messages, with a warning if workflows may move to another queue. Steps and events are
    stored under a job's queue, so they do not move with it."""
    ids = None if ids is None else check_ids(ids)
    limit = checked_limit(limit)
    warns = False
    if to and not caller.client_state.resumed:  # first, because the move erases the origins
        warns = yield from _may_lose_steps(queue, queue_name(to, "to"))
    if (moved := (yield from queues.redrive(caller, queue, to, limit, ids))) and warns:
        warn(
            f"workflows that move to the queue {to!r} run their stored steps again, and lose "
            "their events: redrive them to their original queue instead"
        )
    return moved


def _may_lose_steps(queue: bytes, to: bytes) -> Steps[bool]:
    """Return whether the first messages may come from a queue with workflows, other than `to`."""
    try:
        page = yield from messages.read_page(
            Query(queue, messages.STATES["ready"], limit=_SAMPLE, body_bytes_max=0)
        )
    except RefusedError:  # an older cluster, or the move will be refused too
        return False
    except NoAnswerError as error:
        raise NoAnswerError(
            f"the redrive was not executed: {error}", True, problem=error.problem
        ) from None
    for origin in {each.origin or queue for each in page.messages} - {to}:
        if len(origin) > JOB_QUEUE_BYTES_MAX:
            continue
        for family in (reservedkeys.STEPS, reservedkeys.EVENTS):
            try:
                if (yield keys.page(origin + family.folder_bytes, b"", 1, None))[1]:
                    return True
            except RefusedError:  # outside the token's prefix
                break
            except NoAnswerError:  # its shard is down, which must not prevent the move
                return True
    return False


def existing(caller: CallerState, names: list[str]) -> Steps[set[str]]:
    """Return the keys that exist. If few keys lie in their range, that needs no transaction."""
    if not names:
        return set()
    first, last = to_bytes(min(names)), to_bytes(max(names))
    shared = max(size for size in range(len(first) + 1) if last.startswith(first[:size]))
    more, items = yield keys.page(first[:shared], first[:-1], _FEW, None)
    if more and items[-1][0] < last:
        return (yield from _read_each(caller, names))
    return {key.decode(errors="surrogateescape") for key, _, _ in items}.intersection(names)


def _read_each(caller: CallerState, names: list[str]) -> Steps[set[str]]:
    try:
        found = yield from execute(caller, [{"get": name} for name in names], None)
        return {name for name, item in zip(names, found, strict=True) if item}
    except RefusedError as error:
        if len(names) == 1 or error.status not in (Status.REPLY_FULL, Status.LIMIT):
            raise
    half = len(names) // 2
    some = yield from _read_each(caller, names[:half])
    return some | (yield from _read_each(caller, names[half:]))
