"""The handlers of the commands that change a shard's map or move its slots, and of SIZES, the read
that prepares a move (protocol.md, Shards).

Each name belongs to a *slot*, and a set of slots is a bit mask. A command that changes the shard
must be alone in its request. Its session must not belong to a slot, because the command could move
that session away. A *parcel* is the snapshot in which the contents of slots move to another shard.

A `_prepare` method decodes a command. It returns (OK, (function, a, b)), with which the executor
then calls `function(a, b)`.
"""

from collections.abc import Callable

from raftnet.machine.machinestate import MachineState
from raftnet.machine.operations.handlers import (
    LIMIT,
    OK,
    REPLY_FULL,
    UNKNOWN,
    Prepared,
    Result,
    handles,
)
from raftnet.machine.sharding import loads, maps, parcels, takeover
from raftnet.machine.sharding.survey import Survey
from raftnet.machine.sharding.table import RESTORED_TEXT
from raftnet.wire import moves, shards
from raftnet.wire.operations import Operation


class ShardOperations:
    """The handlers of MAP, PACK, CHUNK, DROP, TAKE_OVER and SIZES."""

    def __init__(self, machine: MachineState) -> None:
        self._machine = machine

    @handles(Operation.MAP)
    def _prepare_map(self, command: bytes) -> Prepared:
        return OK, (self._perform, maps.follow, shards.decode_map_command(command))

    @handles(Operation.PACK)
    def _prepare_pack(self, command: bytes) -> Prepared:
        return OK, (self._perform, parcels.pack, moves.decode_pack(command))

    @handles(Operation.CHUNK)
    def _prepare_chunk(self, command: bytes) -> Prepared:
        return OK, (self._perform, parcels.chunk, moves.decode_chunk(command))

    @handles(Operation.DROP)
    def _prepare_drop(self, command: bytes) -> Prepared:
        return OK, (self._perform, parcels.drop, (moves.decode_drop(command),))

    @handles(Operation.TAKE_OVER)
    def _prepare_take_over(self, command: bytes) -> Prepared:
        return OK, (self._perform, takeover.take_over, (shards.decode_take_over(command),))

    @handles(Operation.SIZES)
    def _prepare_sizes(self, command: bytes) -> Prepared:
        return OK, (self._sizes, moves.decode_sizes(command), None)

    def _sizes(self, slots: int, _: None) -> Result:
        """Perform a SIZES, which reports what a move of these slots would need.

        The result has `slot_loads`: the bytes that each slot would take in a parcel and in memory.
        Slots that this shard does not own are left out. It also has `totals_left`: how many more
        keys, schedules and so on this shard may hold.
        """
        machine = self._machine
        executor = machine.executor
        # A *listing* is a read that may be expensive, like this one, which scans all names. To
        # bound the work of one request, it may contain only `listings_per_request_max` of them.
        # `executor.listings` says how many are left.
        if not executor.listings:
            return REPLY_FULL, b""
        executor.listings -= 1
        slots &= machine.shards.owned
        totals_left = loads.totals_left(machine)
        slot_loads = []
        if slots:
            slot_loads = Survey(machine, slots).slot_loads()
        free_memory_and_disk = moves.Room()  # not replicated, so the node fills this in later
        sizes = moves.Sizes(free_memory_and_disk, totals_left, slot_loads)
        payload = moves.encode_sizes_result(sizes)
        if len(payload) > executor.room:  # the bytes that are left in the reply
            return REPLY_FULL, b""
        executor.room -= len(payload)
        return OK, payload

    def _perform(self, execute: Callable[..., Result], arguments: tuple) -> Result:
        """Call `execute(machine, *arguments)`, unless a change of shards is not allowed here."""
        machine = self._machine
        executor = machine.executor
        if executor.journal is not None:  # in a transaction
            return UNKNOWN, b""
        # `is_alone` is False if the request has other commands, or its session belongs to a slot.
        if not executor.is_alone:
            # `text` builds a refusal. Its text states the rule that was broken.
            return executor.text(
                LIMIT, b"a change of shards is alone in its request, and not in a slot session"
            )
        # A shard that was restored from a backup accepts only MAP (`maps.follow`) and TAKE_OVER
        # until it is synced.
        if machine.shards.is_restored and execute not in (maps.follow, takeover.take_over):
            return LIMIT, RESTORED_TEXT.encode()
        return execute(machine, *arguments)
