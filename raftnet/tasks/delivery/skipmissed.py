"""`skip_missed`: a worker acknowledges the outdated ticks of a schedule without running them.

A *tick* is one planned time of a schedule. In a busy queue, every tick may be outdated when its
turn comes. So the first skip stores the newest tick in the key `QUEUE/ticks/DIGEST`, and that tick
runs even if further ones have followed it.
"""

import contextlib
import logging
from typing import Any

from raftnet.client import Client, LeasedMessage, RefusedError
from raftnet.client.calls import schedules
from raftnet.client.core.logs import NAME
from raftnet.client.internal.running import perform
from raftnet.client.values.checks import queue_name
from raftnet.tasks.calls import read_body
from raftnet.tasks.delivery.conditional import digest
from raftnet.tasks.workflows.checkpoints import DAY_S, Checkpoints
from raftnet.wire import reservedkeys
from raftnet.wire.schedules import SKIP_MISSED_FIELD as FIELD
from raftnet.wire.schedules import Schedule

_SUCCESSORS_MAX = 20  # to look at; other jobs may share the schedule's group


def tick_of(body: dict[str, Any]) -> int | None:
    """Return the planned Unix time of a schedule's message, or None for any other message."""
    text = str(body.get("tick"))
    if text.isascii() and text.isdigit() and len(text) < 20:
        return int(text)
    return None


def stored_schedule(client: Client, queue: str, name: str) -> Schedule | None:
    """Return a schedule with its message, which Client.schedules leaves out."""
    return perform(client, lambda _: schedules.get(queue_name(queue), name))


def skip_if_outdated(store: Checkpoints, schedule_name: str, tick: int) -> None:
    """Acknowledge the job's message if its schedule has a newer tick. A workflow that has stored
    any entry has already started, so it is never skipped."""
    message = store.message
    client = message.client
    key = reservedkeys.TICKS.key(message.queue, digest(schedule_name))
    with store.guarded():
        stored_tick = client.kv_get(key)
        if stored_tick is not None:
            tick_to_run = stored_tick.json()
        elif schedule := stored_schedule(client, message.queue, schedule_name):
            tick_to_run = schedule.last_s  # its newest tick
        else:  # the schedule was removed, or its ticks come from another queue
            if _has_successor(message, schedule_name, tick) and not store.is_workflow:
                _skip(store)
            return

        if tick >= tick_to_run or store.is_workflow:  # this job runs
            if stored_tick is not None:
                store.request([{"delete": key}])
            return
        if stored_tick is None:
            with contextlib.suppress(RefusedError):  # skipping must work with full memory
                client.execute([{"put": key, "json": tick_to_run, "ttl": DAY_S}])
        _skip(store)


def _has_successor(message: LeasedMessage, schedule_name: str, tick: int) -> bool:
    """Return whether a newer tick of the schedule is waiting in the message's group."""
    queue = message.client.queue(message.queue)
    for state in "behind", "ready":  # "behind": waiting for an earlier message of its group
        _, listing = queue.inspect(_SUCCESSORS_MAX, state=state, group=message.group)
        for listed in listing:
            body = read_body(listed.message) or {}
            if body.get(FIELD) == schedule_name and (tick_of(body) or 0) > tick:
                return True
    return False


def _skip(store: Checkpoints) -> None:
    store.request([{"ack": store.message}])
    logging.getLogger(NAME).info("skipped, because the schedule has a newer tick")
