"""The results of many jobs.

Finished jobs are read from listings of their queue's job keys. Unlike a transaction, a listing
writes nothing to the log, so it also works with a read-only token and while the memory is full. A
token with the role send may not list keys, so it reads each job's key separately.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Any

from raftnet.client.calls import keys, sendrole
from raftnet.client.calls.jobs import JobBase, can_only_send, deadline_after, job_error
from raftnet.client.calls.operation import Steps
from raftnet.client.core.clocks import clock
from raftnet.client.values.arguments import check_callback, flag, several, wrong_type
from raftnet.client.values.checks import check_ids
from raftnet.client.values.results import JobOutcome, ParseFloat, read_result
from raftnet.client.values.times import Time
from raftnet.errors import JobError, MalformedError, RefusedError
from raftnet.wire.jobs import RESULT_FOLDER, job_key

JobName = tuple[bytes, int]  # a job's queue and id

_READ_AHEAD_MIN = 16  # jobs
# The time that a request and a listed key take, each as the bytes of values that take as long.
_REQUEST_COST = 16_000
_ROW_COST = 200


def of_queue(
    client: Any,
    queue: bytes,
    jobs: Iterable[JobBase | int],
    timeout_s: Time | None,
    errors: bool,
    parse_float: ParseFloat,
) -> Steps[list[Any]]:
    """Wait for jobs of one queue, and return their decoded results."""
    check_callback(parse_float, "parse_float")
    ids = [_id_of(job, client, queue) for job in several(jobs, "jobs")]
    check_ids(ids)
    names = [(queue, id) for id in ids]
    found = yield from wait_for(client, names, deadline_after(timeout_s), flag(errors, "errors"))
    return [
        each if isinstance(each, JobError) else read_result(each, parse_float or None)
        for each in found
    ]


def _id_of(job: JobBase | int, client: Any, queue: bytes) -> int:
    if isinstance(job, int):
        return job
    if not isinstance(job, JobBase):
        raise wrong_type("each item of jobs", "a job or its id", job)
    if job._queue_bytes != queue or job._client is not client:
        raise MalformedError(
            f"{job!r} belongs to another queue or client: call results() on the queue that "
            "returned it"
        )
    return job.id


def wait_for(
    client: Any, jobs: Sequence[JobName], deadline: float, errors: bool
) -> Steps[list[bytes | JobError]]:
    """Wait until `clock()` reaches `deadline`, and return the bytes of each job's result. Raises
    the JobError of the first job without a result; with `errors`, it takes the result's place.

    The jobs are awaited in order, so that early results do not expire during the wait for late
    ones. After each wait, the next jobs are read together, because they may have ended meanwhile.
    """
    ended = yield from _read_ended(client, jobs)
    read_ahead = _READ_AHEAD_MIN
    is_late = clock() >= deadline
    found: list[bytes | JobError] = []
    for position, job in enumerate(jobs):
        if job not in ended and not is_late:
            ended[job] = yield from JobBase(client, *job)._outcome_by(deadline)
            is_late = clock() >= deadline
            end = len(jobs) if is_late else position + read_ahead
            unread = [each for each in jobs[position:end] if each not in ended]
            newly_ended = yield from _read_ended(client, unread)
            ended |= newly_ended
            read_ahead = _READ_AHEAD_MIN + 2 * len(newly_ended)

        outcome = ended.get(job) or JobOutcome("pending", b"")
        if outcome.state == "done":
            found.append(outcome.data)
        elif errors:
            found.append(job_error(*job, outcome))
        else:
            raise (yield from JobBase(client, *job)._error(outcome))
    return found


def _read_ended(client: Any, jobs: Iterable[JobName]) -> Steps[dict[JobName, JobOutcome]]:
    """Return the outcomes of the jobs that are not pending."""
    ids_by_queue = defaultdict[bytes, set[int]](set)
    for queue, id in jobs:
        ids_by_queue[queue].add(id)

    ended = {}
    for queue, ids in ids_by_queue.items():
        ids_by_key = {job_key(queue, id): id for id in ids}
        values = yield from _read_values(client, queue + RESULT_FOLDER, sorted(ids_by_key))
        for key, id in ids_by_key.items():
            outcome = JobOutcome.of(values[key])
            if outcome.state != "pending":
                ended[queue, id] = outcome
    return ended


def _read_values(client: Any, prefix: bytes, wanted: list[bytes]) -> Steps[dict[bytes, bytes]]:
    """Return the value of each of these sorted job keys, or b"" if the key is absent."""
    if not can_only_send(client):
        try:
            return (yield from _list_values(prefix, wanted))
        except RefusedError as error:
            if not sendrole.is_due_to_role(error):  # the role was unknown before connecting
                raise
    values = dict.fromkeys(wanted, b"")
    for key in wanted:
        item = yield keys.get(key, local=None)
        if item:
            values[key] = item.value
    return values


def _list_values(prefix: bytes, wanted: list[bytes]) -> Steps[dict[bytes, bytes]]:
    """Return the result of `_read_values`, from listings.

    Each page begins at the first key that is still unread, and may include the keys of other jobs.
    Pages grow as long as those cost less than a request for each wanted key would.
    """
    values = dict.fromkeys(wanted, b"")
    limit = min(len(wanted), keys.KEYS_PAGE)
    start = 0
    while start < len(wanted):
        has_more, rows = yield keys.page(prefix, _just_before(wanted[start]), limit, local=None)
        wasted = 0
        for key, _, value in rows:
            if key in values:
                values[key] = value
            else:
                wasted += _ROW_COST + len(value)
        if not has_more:
            break

        last_key, _, _ = rows[-1]
        end = bisect_right(wanted, last_key)
        if wasted <= (end - start) * _REQUEST_COST:
            limit = min(2 * limit, keys.KEYS_PAGE)
        else:
            limit = max(len(rows) // 4, 1)
        start = end
    return values


def _just_before(key: bytes) -> bytes:
    """Return a text that sorts before this job key, and after all earlier job keys."""
    return key[:-1] + bytes([key[-1] - 1]) + b"\xff"
