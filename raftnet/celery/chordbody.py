"""Collects the values of a chord's members when the last one ends, and starts or fails the body.

The chord must not hang if this process dies. A worker does not run a task again once its success
is stored, so the body is published first. But the body may read that result, so the cluster holds
the body back until the result is stored.
"""

import math
from collections.abc import Callable
from typing import Any, NamedTuple

from celery import maybe_signature, states
from celery.exceptions import ChordError
from celery.result import GroupResult, allow_join_result

from raftnet.celery import failures, publishing
from raftnet.celery.chords import Chord
from raftnet.celery.workerprocess import DRIVER_TYPE


class Outcome(NamedTuple):
    """How a member has ended. The backend's serializer stores this as a list."""

    task_id: str
    position: int | None  # in the chord's header
    state: str
    value: Any  # the result, or the exception in its stored form


def start_or_fail(
    backend: Any, chord: Chord, request: Any, store_result: Callable[[], None]
) -> None:
    """Start the body, or fail it if a member has failed. Also calls `store_result`, which stores
    the last member's own result."""
    body = maybe_signature(request.chord, app=backend.app)
    try:
        values = _values(backend, chord, request.group)
        if _is_broker_raftnet(backend.app):
            with publishing.holding_back(chord.completion_id):
                _publish(body, values)
                store_result()
        else:  # no other broker can hold the body back
            store_result()
            _publish(body, values)
    except ChordError as error:
        store_result()
        failures.log.exception("Chord %r raised: %r", request.group, error)
        backend.chord_error_from_stack(body, error)


def _publish(body: Any, values: list[Any]) -> None:
    try:
        body.delay(values)
    except Exception as error:
        raise ChordError(f"Callback error: {error!r}") from error


def _is_broker_raftnet(app: Any) -> bool:
    return app.pool.connection.transport.driver_type == DRIVER_TYPE


def _values(backend: Any, chord: Chord, group_id: str) -> list[Any]:
    """Return the body's argument, or raise ChordError."""
    try:
        outcomes = _outcomes(backend, chord)
        header = backend.restore_group(group_id)  # saved only if it contains groups
        if header is None:
            return [outcome.value for outcome in outcomes]
        by_task_id = {outcome.task_id: outcome.value for outcome in outcomes}
        return _nested_values(header, by_task_id, backend.app.conf.result_chord_join_timeout)
    except ChordError:
        raise
    except Exception as error:
        raise ChordError(f"Join error: {error!r}") from error


def _outcomes(backend: Any, chord: Chord) -> list[Outcome]:
    """Return the outcomes in the header's order. Raises ChordError unless all have succeeded."""
    stored = failures.send("read a chord", chord.outcomes)
    if stored is None:
        raise ChordError("The results of some members have expired or were deleted")
    outcomes = [Outcome(*backend.decode(data)) for data in stored]
    outcomes.sort(key=_position)
    for outcome in outcomes:
        if outcome.state in states.PROPAGATE_STATES:
            error = backend.exception_to_python(outcome.value)
            raise ChordError(f"Dependency {outcome.task_id} raised {error!r}") from error
    return outcomes


def _position(outcome: Outcome) -> float:
    if outcome.position is None:
        return math.inf
    return outcome.position


def _nested_values(group: GroupResult, by_task_id: dict[str, Any], timeout_s: float) -> list[Any]:
    values = []
    for result in group.results:
        if isinstance(result, GroupResult):
            values.append(_nested_values(result, by_task_id, timeout_s))
        elif result.id in by_task_id:
            values.append(by_task_id[result.id])
        else:
            with allow_join_result():
                values.append(result.get(timeout=timeout_s))
    return values
