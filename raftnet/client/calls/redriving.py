"""Redrives messages, unless that would separate a workflow from its stored steps or events.

Those are keys under the name of the job's *own queue*: the original queue of a dead letter, and
otherwise the queue that holds the message. The keys do not move with the message, so in any other
queue the job would run its steps again, and miss its events.
"""

import bisect
from collections import defaultdict
from collections.abc import Callable, Iterable

from raftnet.client.calls import keys, messages, queues
from raftnet.client.calls.operation import Steps
from raftnet.client.calls.state import CallerState
from raftnet.client.calls.topics import as_text
from raftnet.client.values.arguments import checked_limit
from raftnet.client.values.checks import check_ids, queue_name, to_bytes
from raftnet.client.values.storedsteps import Head
from raftnet.client.values.timelines import UNREADABLE, timeline
from raftnet.errors import ErrorCode, NoAnswerError, RefusedError
from raftnet.input.quoting import shown
from raftnet.limits import MachineConfig
from raftnet.wire.jobs import JOB_QUEUE_BYTES_MAX
from raftnet.wire.listings import START, Query, State
from raftnet.wire.reservedkeys import EVENTS, STEPS

_LIMITS = MachineConfig()
_LOOKUPS_MAX = 100  # with more ids, one listing of the queue replaces a request for each id
_KEYS_PAGE = 20  # few, because a listing also returns the values
_NAMED_MAX = 5  # ids in the error
IN_EVERY_CALL = b'"task"'  # a message without this text is no task's call, so it has no steps

_Jobs = dict[bytes, list[int]]  # the ids of messages, by their own queue


def redrive(
    caller: CallerState, queue: bytes, to: str, limit: int | None, ids: Iterable[int] | None
) -> Steps[queues.Moved]:
    """Move dead letters to the queue `to`, or back to their original queues if `to` is empty."""
    if ids is not None:
        ids = check_ids(ids)
    limit = checked_limit(limit)
    # A resumed call repeats a redrive that has passed the check, and may have been executed.
    if to and not caller.client_state.resumed:
        yield from check(queue, to, limit, ids)
    return (yield from queues.redrive(caller, queue, to, limit, ids))


def check(
    queue: bytes, to: str, limit: int | None = None, ids: list[int] | None = None
) -> Steps[None]:
    """Raise RefusedError if a redrive with these arguments would take a workflow away from its own
    queue. If the keys that tell cannot be read, raise the error of that read."""
    target = queue_name(to, "to")
    try:
        jobs = yield from _selected(queue, limit, ids)
        for own_queue, job_ids in jobs.items():
            can_have_jobs = len(own_queue) <= JOB_QUEUE_BYTES_MAX
            if own_queue == target or not can_have_jobs:
                continue
            workflow_ids = yield from _workflows_among(queue, own_queue, job_ids)
            if workflow_ids:
                raise _refusal(workflow_ids, own_queue, to)
    except NoAnswerError as error:
        raise NoAnswerError(
            f"the redrive was not executed: {error}", known=True, problem=error.problem
        ) from None


def _refusal(ids: list[int], own_queue: bytes, to: str) -> RefusedError:
    named = " ".join(map(str, ids[:_NAMED_MAX]))
    if len(ids) > _NAMED_MAX:
        named += f" and {len(ids) - _NAMED_MAX} more"
    return RefusedError(
        ErrorCode.BAD_REQUEST,
        f"nothing was moved, because workflows would lose their stored steps or events in "
        f"{shown(to)} (ids: {named}): let those run in {shown(as_text(own_queue))}, or select "
        "the other messages by id",
    )


# --- the messages that would move


def _selected(queue: bytes, limit: int | None, ids: list[int] | None) -> Steps[_Jobs]:
    """Return the messages that a redrive to another queue may move."""
    query = _query(queue)
    if ids is None:
        # One request moves the first ready messages. A later one also moves the messages that were
        # behind those in their groups.
        jobs = yield from _list(query._replace(states=State.READY), limit)
        ready_count = sum(map(len, jobs.values()))
        if ready_count != limit or ready_count > _LIMITS.redrive_count_max:
            yield from _list(query._replace(states=State.BEHIND), jobs=jobs)
        return jobs

    if len(ids) > _LOOKUPS_MAX:
        jobs = yield from _list(query)
        wanted = set(ids)
        return {own: [id for id in listed if id in wanted] for own, listed in jobs.items()}
    jobs = defaultdict(list)
    for id in ids:
        yield from _list(query._replace(id=id), 1, jobs)
    return jobs


def _query(queue: bytes) -> Query:
    """Return the query for the messages that can move, without their bodies."""
    return Query(queue, State.READY | State.BEHIND, body_bytes_max=0, events_max=0)


def _list(query: Query, limit: int | None = None, jobs: _Jobs | None = None) -> Steps[_Jobs]:
    """Add up to `limit` messages that match the query to `jobs`, and return it. A redrive may have
    millions, so only their ids are kept."""
    if jobs is None:
        jobs = defaultdict(list)
    count = 0
    while count != limit:
        page_size = _LIMITS.shown_count_max
        if limit is not None:
            page_size = min(page_size, limit - count)
        page = yield messages.read_page(query._replace(limit=page_size))
        for message in page.messages:
            jobs[message.origin or query.queue].append(message.id)
        count += len(page.messages)
        if page.following == START:
            break
        query = query._replace(after=page.following)
    return jobs


# --- their keys


def _workflows_among(queue: bytes, own_queue: bytes, ids: list[int]) -> Steps[list[int]]:
    """Return the ids of the workflows among these messages of `queue`."""
    owner = as_text(own_queue)
    try:
        with_steps = yield from with_key(STEPS.key(owner), ids, has_steps)
        with_events = yield from with_key(EVENTS.key(owner), ids, lambda _inbox: True)
    except RefusedError, NoAnswerError:
        # The own queue is outside the token's prefix, or its shard is down.
        calls = yield from _list(_query(queue)._replace(find=IN_EVERY_CALL))
        if set(ids).isdisjoint(calls[own_queue]):
            return []
        raise
    return sorted(with_steps | with_events)


def with_key(folder: str, ids: list[int], accepts: Callable[[bytes], bool]) -> Steps[set[int]]:
    """Return the ids for which the key `folder` + id exists, and has a value that `accepts` takes.

    Each page begins at the next id, so that the keys of most other jobs are skipped. A transaction
    could read more keys at once, but would get the resume token that belongs to the redrive.
    """
    prefix = to_bytes(folder)
    names = sorted(b"%d" % id for id in ids)
    wanted = set(names)
    found = set()
    position = 0
    while position < len(names):
        after = prefix + _just_before(names[position])
        has_more, rows = yield keys.page(prefix, after, _KEYS_PAGE, local=None)
        for key, _version, value in rows:
            name = key.removeprefix(prefix)
            if name in wanted and accepts(value):
                found.add(int(name))
        if not has_more:
            break
        last_key, _, _ = rows[-1]
        position = bisect.bisect_right(names, last_key.removeprefix(prefix), lo=position + 1)
    return found


def _just_before(digits: bytes) -> bytes:
    """Return a name that sorts before these digits, but after every earlier key in UTF-8."""
    return digits[:-1] + bytes([digits[-1] - 1, 0xFF])


def has_steps(head_value: bytes) -> bool:
    """Return whether a job has stored a step or wait. A plain task's key only counts attempts."""
    try:
        head = Head.decode(head_value)
        return bool(head.parts or timeline(head.entries([]), now=0))
    except UNREADABLE:  # the job could not use them in its own queue either
        return False
