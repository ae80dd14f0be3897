"""Whether a REQUEST would make what queues and keys hold grow.

It is asked only while the nodes have no memory left, and a guess suffices: no node has to agree
with another. What takes away as much as it brings does not grow: an ACK and an ENQUEUE in one list,
or a new value for a key. So workers that move messages on, and locks that are renewed, go on.
"""

from collections.abc import Sequence
from contextlib import suppress

from raftnet.errors import MalformedError
from raftnet.machine.machine import Machine
from raftnet.wire import (
    commands,
    jobs,
    kvcommands,
    queuecommands,
    schedules,
    topics,
    transactions,
)
from raftnet.wire.fields import take_name
from raftnet.wire.operations import LISTS, ROWS, Memory
from raftnet.wire.requests import REQUEST_HEAD_BYTES

_ITEM_BYTES = 16        # of a command, for a message or a key, beside their own bytes
_SPARE_BYTES = 256      # so much more may come than goes: a name, a longer number


def grows(body: bytes, machine: Machine) -> bool:
    """Return whether the request adds more than it frees. A malformed command counts as nothing,
    because it is refused; the request's other commands are still executed."""
    brought = taken = 0
    with suppress(MalformedError):
        for piece in commands.split_commands(body, REQUEST_HEAD_BYTES):
            try:
                more, less = _sum((piece,), machine)
            except MalformedError:
                continue
            brought, taken = brought + more, taken + less
    return brought > taken + (_SPARE_BYTES if taken else 0)


def _sum(pieces: Sequence[bytes], machine: Machine) -> tuple[int, int]:
    """Bytes that these commands bring, and bytes that they take away."""
    brought = taken = 0
    for piece in pieces:
        weigh = _WEIGHTS.get(piece[0]) if piece else None
        if weigh is not None:
            more, less = weigh(piece, machine)
            brought += more
            taken += less
    return brought, taken


def _enqueued(command: bytes, machine: Machine) -> tuple[int, int]:
    """Count each copy for a topic in full, although the copies share their bytes."""
    queue = machine.executor.queues.by_name.get(take_name(command)[0])
    return len(command) * (queue and len(queue.subscribers) or 1), 0


def _acknowledged(command: bytes, machine: Machine) -> tuple[int, int]:
    leases = machine.executor.leases.by_delivery
    found = [leases.get(delivery) for _, delivery in queuecommands.decode_ack(command)]
    return 0, sum(len(lease.message.body) + _ITEM_BYTES for lease in found if lease is not None)


def _stored(command: bytes, machine: Machine) -> tuple[int, int]:
    (_, delivery), result, _ = jobs.decode_ack_with(command)
    lease = machine.executor.leases.by_delivery.get(delivery)
    if lease is None:
        return 0, 0
    return len(result) if lease.message.keep_ms else 0, len(lease.message.body) + _ITEM_BYTES


def _planned(command: bytes, machine: Machine) -> tuple[int, int]:
    wanted = schedules.decode_schedule(command)
    before = machine.executor.schedules.by_key.get((wanted.queue, wanted.name))
    return (len(wanted.message) + _ITEM_BYTES if wanted.rule else 0,
            0 if before is None else len(before.message) + _ITEM_BYTES)


def _linked(command: bytes, machine: Machine) -> tuple[int, int]:
    name, topic, subscribed = topics.decode_subscribe(command)
    queue = machine.executor.queues.by_name.get(topic)
    return len(command) if subscribed and not (queue and name in queue.subscribers) else 0, 0


def _held(key: bytes, machine: Machine) -> int:
    item = machine.executor.kv.by_key.get(key)
    return 0 if item is None else len(key) + len(item.value) + _ITEM_BYTES


def _put(command: bytes, machine: Machine) -> tuple[int, int]:
    return len(command), _held(kvcommands.decode_kv_put(command)[0], machine)


def _deleted(command: bytes, machine: Machine) -> tuple[int, int]:
    return 0, _held(kvcommands.decode_kv_delete(command)[0], machine)


def _listed(command: bytes, machine: Machine) -> tuple[int, int]:
    # A list inside a list is never executed, and following it could exhaust the stack.
    pieces = transactions.decode_list(command)[1]
    return _sum([piece for piece in pieces if piece and piece[0] not in LISTS], machine)


# An effect that is missing here fails the import.
_BY_EFFECT = {Memory.NONE: None, Memory.ADDS: _enqueued, Memory.ACKS: _acknowledged,
              Memory.PUTS: _put, Memory.DELETES: _deleted, Memory.STORES: _stored,
              Memory.PLANS: _planned, Memory.LINKS: _linked}
_WEIGHTS = {row.number: _listed if row.is_list else _BY_EFFECT[row.memory] for row in ROWS}
