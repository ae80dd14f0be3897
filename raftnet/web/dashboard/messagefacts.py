"""The facts about messages that decide which actions work on them. actions.js has the rules.

tab          the tab that shows the message in the queue that stores it
pool         the name of the worker pool that has leased it; None for any other consumer
celery       that pool's name in Celery, or "" if it is not a Celery worker
held         whether it waits for the commit of a database transaction
is_celery    whether it is a Celery task
has_origin   whether it is a dead letter
has_group    whether it is in a group
"""

import asyncio
import contextlib
from collections import defaultdict
from itertools import batched

from raftnet.client.aio.queue import AsyncQueue
from raftnet.client.calls.keylisting import list_keys
from raftnet.client.internal.running import perform
from raftnet.client.values.checks import to_bytes
from raftnet.errors import RaftnetError
from raftnet.input.jsonbounds import parse_json
from raftnet.report.celerycalls import celery_call
from raftnet.report.jsonforms import Object
from raftnet.report.tasknames import task_object
from raftnet.web.api.call import Call
from raftnet.web.dashboard.messagelist import tab_of
from raftnet.wire.listings import Listed
from raftnet.wire.reservedkeys import HELD
from raftnet.workers.activity.figures import surveys
from raftnet.workers.activity.figures.poolfigures import PoolInfo

_LIMIT_S = 5.0
_READS_AT_ONCE = 25


async def facts_of(call: Call, queue: AsyncQueue, messages: list[Listed]) -> list[Object]:
    """Return the facts about each of the messages, which are in this queue."""
    pools = await _pools(call, queue, messages)
    held_ids = await _held_ids(call, queue, messages)
    facts: list[Object] = []
    for message in messages:
        pool = pools.get(message.consumer)
        facts.append(
            {
                "tab": tab_of(message),
                "pool": pool and pool.name,
                "celery": pool.celery if pool else "",
                "held": message.id in held_ids,
                "is_celery": celery_call(message.message) is not None,
                "has_origin": bool(message.origin),
                "has_group": bool(message.group),
            }
        )
    return facts


async def classes_of(call: Call, queue: AsyncQueue, messages: list[Listed]) -> list[Object]:
    """Return each combination of facts that occurs, with the `ids` of its messages."""
    ids_by_facts = defaultdict(list)
    for message, facts in zip(messages, await facts_of(call, queue, messages), strict=True):
        ids_by_facts[tuple(facts.items())].append(message.id)
    return [dict(items) | {"ids": ids} for items, ids in ids_by_facts.items()]


def version_of(message: Listed) -> str:
    """Return a text that changes with each attempt and each redrive of a message."""
    last_index = message.history[-1].index if message.history else 0
    return f"{message.deliveries}.{last_index}"


async def _pools(call: Call, queue: AsyncQueue, messages: list[Listed]) -> dict[bytes, PoolInfo]:
    """If a message is leased, return the queue's worker pools by their names as consumers."""
    if not any(message.consumer for message in messages):
        return {}
    names = [to_bytes(queue.name)]
    figures = await perform(call.client, lambda caller: surveys.figures(caller, names, _LIMIT_S))
    return {to_bytes(pool.name): pool for pool in figures.pools() if pool.state != "exited"}


async def _held_ids(call: Call, queue: AsyncQueue, messages: list[Listed]) -> set[int]:
    """Return the ids of the calls that wait for a commit. The field `parent` of such a call names
    a marker, which is a key that exists until the commit."""
    ids = [each.id for each in messages if each.state == "delayed" and task_object(each.message)]
    markers = []
    if ids:
        with contextlib.suppress(RaftnetError):  # a queue with a very long name has no such keys
            prefix = to_bytes(queue.name) + HELD.folder_bytes
            markers = [key for key, _, _ in await perform(call.client, lambda _: list_keys(prefix))]
    if not markers:
        return set()

    async def is_held(message_id: int) -> bool:
        _, page = await queue.inspect(1, id=message_id)  # a preview lacks the field
        try:
            return to_bytes(parse_json(page[0].message)["parent"]) in markers
        except LookupError, ValueError, RaftnetError:
            return False

    held_ids = set()
    for batch in batched(ids, _READS_AT_ONCE):
        results = await asyncio.gather(*map(is_held, batch))
        held_ids |= {each for each, result in zip(batch, results, strict=True) if result}
    return held_ids
