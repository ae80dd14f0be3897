"""Shards: the replicated state of sharding, and the check that a request's slots are here.

Each name belongs to a *slot*, and the *map* says which shard owns each slot. A *slot session* is a
session that belongs to a slot, its *home*. Slots move between shards in *parcels* (parcels.py),
each described by a *label*. A slot's *epoch* rises with each move. A shard is *lost* if an operator
has given it up.

A shard holds only names that it owns, and only slot sessions of its own slots. So a queue, lease or
slot session that exists needs no check. The texts here are in replies, so they are replicated state
and must not change.

A `_prepare` method decodes a command. It returns (OK, (function, a, b)), with which the executor
then calls `function(a, b)`.
"""

from typing import TYPE_CHECKING, Any, NamedTuple

from raftnet.errors import ErrorCode, MalformedError
from raftnet.machine.operations.handlers import (
    EMPTY,
    MOVED,
    OK,
    REPLY_FULL,
    Prepared,
    Result,
    handles,
)
from raftnet.wire import commands, moves, requests, shards
from raftnet.wire.operations import Operation
from raftnet.wire.requests import REQUEST, REQUEST_HEAD_BYTES
from raftnet.wire.shards import ALL_SLOTS, Label, ShardMap, View
from raftnet.wire.slots import (
    EVERY_SLOT,
    INDEX_BITS,
    NO_SHARD,
    ONE_NAME,
    SLOTS,
    slot_of,
    slot_of_session,
    subjects_of,
)

if TYPE_CHECKING:
    from raftnet.machine.executor import Executor

_UPGRADE = "upgrade raftnet on this client, which then follows moves unless it reads with --local"
OTHER_SHARD = b"this cluster is a different shard, or belongs to a different store"
_GIVEN_UP = b"the sending shard was given up as lost: stop its nodes"
RESTORED_TEXT = (
    "this shard was restored from a backup, and serves nothing until you run "
    "`raftnet shards sync` with its address"
)


class Parcel(NamedTuple):
    """The packed contents of some slots. At the target, `chunks` has those received so far."""

    label: Label
    chunks: list[bytes]


class Shards:
    """A cluster's place in its store. Shards are numbered from 1. An unsharded cluster has the
    number 0, and has every slot.

    `is_here[slot]` is 1 if this shard serves the slot. Three pseudo-slots follow the real ones:
    FIRST_SHARD for things that only the first shard serves, such as tokens, EVERY_SLOT for a
    listing of all names, and NO_SHARD for a receipt that no shard accepts.
    """

    def __init__(self) -> None:
        self.number = 0
        self.map = ShardMap()
        self.since_ms = 0  # the replicated time at which the cluster became a shard
        self.is_restored = False  # it was restored from a backup, and has not been synced yet
        self.parcel: Parcel | None = None  # the outgoing parcel, until it is dropped
        self.incoming: dict[int, Parcel] = {}  # partly received parcels, by source shard
        # `set_map` computes the next three attributes from the number and the map.
        self.owned = ALL_SLOTS  # a bit mask of the slots that this shard owns
        self.is_here = b"\1" * (NO_SHARD + 1)  # by slot: 1 if this shard serves it
        # An offset that is added to the log indexes in the results of reads and watches, so that
        # they differ between shards.
        self.first_index = 0
        # The last two attributes are signals to the node, and are not replicated.
        self.has_changed = False  # there is a new map, and the watches have not followed it yet
        # This is the log index of the last entry that added slots, or that made the cluster a shard
        # other than shard 1. The node reads it to notice that data may have arrived.
        self.received_index = 0

    def set_map(self, number: int, shard_map: ShardMap) -> None:
        """Set this shard's number and map, and update the fields that follow from them."""
        self.number, self.map, self.owned = number, shard_map, shard_map.slots_of(number)
        self.is_here = bytes(
            [
                *(owner == number for owner in shard_map.owners),
                # The pseudo-slots:
                number == shard_map.first,  # FIRST_SHARD
                self.owned == ALL_SLOTS,  # EVERY_SLOT
                False,  # NO_SHARD
            ]
        )
        # Each read and watch reports a log index to the client. This offset puts the shard into the
        # high bits of that index.
        self.first_index = (number - 1) << INDEX_BITS
        self.has_changed = True  # the node resets this when its watches have followed the map

    def owns(self, name: bytes) -> bool:
        """Return whether the queue or key is served here."""
        return not self.number or self.is_here[slot_of(name)] == 1

    def why_refused(self, label: Label, state_version: int) -> bytes:
        """Return why this shard refuses to receive the parcel with this label, or b"" if it accepts
        the parcel."""
        if (label.target, label.store_id) != (self.number, self.map.store_id):
            return OTHER_SHARD
        # `lost` needs the version of the replicated rules, because old ones know no lost shards.
        if label.source in self.lost(state_version):
            return _GIVEN_UP
        return b""

    def lost(self, state_version: int) -> set[int]:
        """Return the shards that were given up as lost, whose chunks and maps this one refuses."""
        if state_version < Operation.TAKE_OVER.row.since:  # older versions cannot give shards up
            return set()
        return self.map.lost

    def is_new(self, label: Label) -> bool:
        """Return whether a parcel for this shard has yet to be installed: none of its slots is
        here, and each has a higher epoch in the label than in the map."""
        return all(
            epoch > self.map.epochs[slot] and not self.is_here[slot] for slot, epoch in label.rows
        )

    # --- requests for other shards

    def missing_slot(self, pieces: list[bytes]) -> int | None:
        """Return the first slot that these encoded commands need and this shard does not serve, or
        None if it serves them all."""
        is_here = self.is_here
        checked_head = None  # the operation and the name of the last command with one name
        for command in pieces:
            # A stream sends many commands for the same queue, which need only one check.
            if checked_head is not None and command.startswith(checked_head):
                continue
            # A fast path for a valid command that starts with (operation, name length, name).
            if len(command) > 1 and command[0] in ONE_NAME and 0 < command[1] <= len(command) - 2:
                checked_head = command[: 2 + command[1]]
                slot = slot_of(checked_head[2:])
                if not is_here[slot]:
                    return slot
                continue
            for subject in subjects_of(command):  # its names, and the slots of its receipts
                slot = slot_of(subject)
                if not is_here[slot]:
                    return slot
        return None

    def why_session_moved(self, session: bytes) -> str:
        """Return the text of the error MOVED if the session's home is on another shard.

        Returns "" if its home is here, or it has none.
        """
        slot = slot_of_session(session)
        if slot is None or self.is_here[slot]:
            return ""
        return self.why_moved(slot)

    def moved_reply(self, body: bytes, runs: Any = None) -> bytes | None:
        """Return the MOVED reply to a request that needs a slot on another shard, or else None.

        The session's home is checked first, and then the slots of the commands. The request of a
        slot session is refused as a whole. In any other request, each command gets the status
        MOVED.

        If the request has only ENQUEUEs, `runs` may be ([(queue name, messages), ...], number of
        commands). That saves decoding them again.
        """
        session, first_sequence, _, count = REQUEST.unpack_from(body)
        home = slot_of_session(session)  # None unless it is a slot session
        if home is None or self.is_here[home]:
            missing_slot = self._missing_in_request(body, count, runs)
            if missing_slot is None:
                return None
        else:
            missing_slot = home
        text = self.why_moved(missing_slot)
        if home is not None:
            return requests.encode_reply_refused(first_sequence, count, ErrorCode.MOVED, text)
        results = [(MOVED, text.encode())] + [(MOVED, b"")] * (count - 1)
        return requests.encode_reply_results(first_sequence, results)

    def _missing_in_request(self, body: bytes, count: int, decoded_enqueues: Any) -> int | None:
        """Return the first slot of the request's commands that is not here, or None.

        A request that is malformed, or does not have `count` commands, needs no slot, because none
        of it is executed. If the request has only ENQUEUEs, `decoded_enqueues` may be ([(queue
        name, messages), ...], number of commands); otherwise it is None.
        """
        if decoded_enqueues is not None:
            enqueues, enqueue_count = decoded_enqueues
            if enqueue_count == count:  # otherwise, the general check below decides
                for name, _ in enqueues:
                    if not self.owns(name):
                        return slot_of(name)
                return None
        try:
            pieces = commands.split_commands(body, REQUEST_HEAD_BYTES)
        except MalformedError:
            return None
        if len(pieces) != count:
            return None
        return self.missing_slot(pieces)

    def why_moved(self, slot: int) -> str:
        """Return the text of the error MOVED for a slot that is not here. Only clients that do not
        follow moves automatically show this text, so it says what the user should do."""
        if slot == EVERY_SLOT:
            return (
                "this shard has only some of the names: use a prefix that includes a slash, or "
                + _UPGRADE
            )
        if slot == NO_SHARD:
            return f"the receipt belongs to another shard: {_UPGRADE}"
        owner = self.map.owner_of(slot)
        address = self.map.shards[owner - 1].addresses[0]
        opening = "the name is on" if slot < SLOTS else "this belongs to"
        return f"{opening} shard {owner} ({address}): connect to that shard, or " + _UPGRADE


class ShardReads:
    """The handlers of an executor's commands that read its Shards."""

    def __init__(self, executor: Executor) -> None:
        self._executor = executor

    @handles(Operation.SHARDS)
    def _prepare_view(self, command: bytes) -> Prepared:
        commands.decode_nothing(command)
        return OK, (self._view, b"", None)

    def _view(self, *_: object) -> Result:
        """Perform a SHARDS: return this shard's number, its map, and the other fields of a View."""
        executor = self._executor
        this_shard = executor.shards
        # Commands with large results, like this one, count as listings. `listings` is the number
        # that the request may still make.
        if not executor.listings:
            return REPLY_FULL, b""
        executor.listings -= 1
        view = View(
            executor.now_ms,
            this_shard.number,
            this_shard.since_ms,  # when the cluster became a shard
            executor.tokens.serial,  # the serial number of the newest access token
            this_shard.is_restored,
            not holds_names(executor),  # whether the shard is empty
            this_shard.map,
            this_shard.parcel and this_shard.parcel.label,  # None without an outgoing parcel
        )
        return self._result_if_it_fits(shards.encode_view(view))

    @handles(Operation.PARCEL)
    def _prepare_parcel(self, command: bytes) -> Prepared:
        return OK, (self._chunk, *moves.decode_parcel(command))

    def _chunk(self, entry: int, number: int) -> Result:
        """Perform a PARCEL: return chunk `number` of the outgoing parcel that was packed by the log
        entry with the index `entry`, or EMPTY if there is no such chunk."""
        parcel = self._executor.shards.parcel
        if parcel is None or parcel.label.entry != entry or number >= len(parcel.chunks):
            return EMPTY, b""
        return self._result_if_it_fits(parcel.chunks[number])

    def _result_if_it_fits(self, payload: bytes) -> Result:
        """Return the payload as the result, or REPLY_FULL if it does not fit into the reply."""
        if len(payload) > self._executor.room:
            return REPLY_FULL, b""
        self._executor.room -= len(payload)
        return OK, payload


def holds_names(executor: Executor) -> bool:
    """Return whether there is any queue, key or schedule."""
    return bool(executor.queues.by_name or executor.kv.by_key or executor.schedules.by_key)


def may_resume(body: bytes) -> bool:
    """Return whether this REQUEST may be the one that lets a restored shard resume its service.

    A shard that was restored from a backup refuses all other requests until it is synced with the
    store. The commands for that, such as MAP, come alone and name no queue, key or receipt.
    """
    try:
        pieces = commands.split_commands(body, REQUEST_HEAD_BYTES)
    except MalformedError:
        return False
    return len(pieces) == 1 and not subjects_of(pieces[0])
