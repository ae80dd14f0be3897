"""Shards: the replicated state of sharding, and the check that a request's slots are here.

A shard holds only names that it owns, and only slot sessions of its own slots. So a queue, lease or
slot session that exists needs no check. The texts here are in replies, so they are replicated state
and must not change.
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
    """Packed slots. At the target, the later chunks are still missing."""

    label: Label
    chunks: list[bytes]


class Shards:
    """A cluster's place in its store. An unsharded cluster has the number 0, and has every slot."""

    def __init__(self) -> None:
        self.number = 0
        self.map = ShardMap()
        self.since_ms = 0  # when it became a shard
        self.is_restored = False
        self.parcel: Parcel | None = None
        self.incoming: dict[int, Parcel] = {}  # by source
        # These follow from the number and the map.
        self.owned = ALL_SLOTS
        self.is_here = b"\1" * (NO_SHARD + 1)  # by slot
        self.first_index = 0  # added to the indexes of reads and watches
        # For the node, and not replicated.
        self.has_changed = False  # set with each new map
        self.received_index = 0  # of the last entry that added slots

    def set_map(self, number: int, shard_map: ShardMap) -> None:
        """Become that shard, or follow a new map."""
        self.number, self.map, self.owned = number, shard_map, shard_map.slots_of(number)
        self.is_here = bytes(
            [
                *(owner == number for owner in shard_map.owners),
                number == shard_map.first,
                self.owned == ALL_SLOTS,
                False,
            ]
        )
        self.first_index = number - 1 << INDEX_BITS
        self.has_changed = True

    def owns(self, name: bytes) -> bool:
        """Return whether the queue or key is served here."""
        return not self.number or self.is_here[slot_of(name)] == 1

    def why_refused(self, label: Label, state_version: int) -> bytes:
        """Return why this shard takes no chunk of the parcel, or b"" if it does."""
        if (label.target, label.store_id) != (self.number, self.map.store_id):
            return OTHER_SHARD
        return _GIVEN_UP if label.source in self.lost(state_version) else b""

    def lost(self, state_version: int) -> set[int]:
        """Return the shards whose chunks and maps this one refuses."""
        return self.map.lost if state_version >= Operation.TAKE_OVER.row.since else set()

    def is_new(self, label: Label) -> bool:
        """Return whether a parcel for this shard has yet to be installed."""
        return all(
            epoch > self.map.epochs[slot] and not self.is_here[slot] for slot, epoch in label.rows
        )

    # --- requests for other shards

    def missing_slot(self, pieces: list[bytes]) -> int | None:
        """Return the first slot of these commands that is not here, or None."""
        is_here, head = self.is_here, None
        for piece in pieces:
            if head is not None and piece.startswith(head):  # streams repeat their queue
                continue
            if len(piece) > 1 and piece[0] in ONE_NAME and 0 < piece[1] <= len(piece) - 2:
                head = piece[: 2 + piece[1]]
                if not is_here[slot := slot_of(head[2:])]:
                    return slot
                continue
            for subject in subjects_of(piece):
                if not is_here[slot := slot_of(subject)]:
                    return slot
        return None

    def why_session_moved(self, session: bytes) -> str:
        """Return the text of the error MOVED if this is a session of another shard's slot."""
        slot = slot_of_session(session)
        return "" if slot is None or self.is_here[slot] else self.why_moved(slot)

    def moved_reply(self, body: bytes, runs: Any = None) -> bytes | None:
        """Return the REPLY to a request with a slot that is not here, or else None. `runs` is the
        result of commands.decode_enqueues, if that is known."""
        session, first, _, count = REQUEST.unpack_from(body)
        home = slot = slot_of_session(session)
        if slot is None or self.is_here[slot]:
            slot = self._missing_in_request(body, count, runs)
            if slot is None:
                return None
        text = self.why_moved(slot)
        if home is not None:
            return requests.encode_reply_refused(first, count, ErrorCode.MOVED, text)
        return requests.encode_reply_results(
            first, [(MOVED, text.encode()), *[(MOVED, b"")] * (count - 1)]
        )

    def _missing_in_request(self, body: bytes, count: int, runs: Any) -> int | None:
        """A request whose count is wrong has no slots, because nothing of it is executed."""
        if runs is not None and runs[1] == count:
            return next((slot_of(name) for name, _ in runs[0] if not self.owns(name)), None)
        try:
            pieces = commands.split_commands(body, REQUEST_HEAD_BYTES)
        except MalformedError:
            return None
        return self.missing_slot(pieces) if len(pieces) == count else None

    def why_moved(self, slot: int) -> str:
        """Return the text of MOVED, which is meant for clients that do not follow it."""
        if slot == EVERY_SLOT:
            return (
                "this shard has only some of the names: use a prefix that includes a slash, or "
                + _UPGRADE
            )
        if slot == NO_SHARD:
            return f"the receipt belongs to another shard: {_UPGRADE}"
        owner = self.map.owner_of(slot)
        return (
            f"{'the name is on' if slot < SLOTS else 'this belongs to'} shard {owner} "
            f"({self.map.shards[owner - 1].addresses[0]}): connect to that shard, or " + _UPGRADE
        )


class ShardReads:
    """The handlers of an executor's commands that read its Shards."""

    def __init__(self, executor: "Executor") -> None:
        self._executor = executor

    @handles(Operation.SHARDS)
    def _prepare_view(self, command: bytes) -> Prepared:
        commands.decode_nothing(command)
        return OK, (self._view, b"", None)

    def _view(self, *_: object) -> Result:
        executor, table = self._executor, self._executor.shards
        if not executor.listings:
            return REPLY_FULL, b""
        executor.listings -= 1
        return self._fitting(
            shards.encode_view(
                View(
                    executor.now_ms,
                    table.number,
                    table.since_ms,
                    executor.tokens.serial,
                    table.is_restored,
                    not holds_names(executor),
                    table.map,
                    table.parcel and table.parcel.label,
                )
            )
        )

    @handles(Operation.PARCEL)
    def _prepare_parcel(self, command: bytes) -> Prepared:
        return OK, (self._chunk, *moves.decode_parcel(command))

    def _chunk(self, entry: int, number: int) -> Result:
        parcel = self._executor.shards.parcel
        if parcel is None or parcel.label.entry != entry or number >= len(parcel.chunks):
            return EMPTY, b""
        return self._fitting(parcel.chunks[number])

    def _fitting(self, payload: bytes) -> Result:
        if len(payload) > self._executor.room:
            return REPLY_FULL, b""
        self._executor.room -= len(payload)
        return OK, payload


def holds_names(executor: "Executor") -> bool:
    """Return whether there is any queue, key or schedule."""
    return bool(executor.queues.by_name or executor.kv.by_key or executor.schedules.by_key)


def may_resume(body: bytes) -> bool:
    """Return whether a restored shard takes this REQUEST: only one command that names nothing."""
    try:
        pieces = commands.split_commands(body, REQUEST_HEAD_BYTES)
    except MalformedError:
        return False
    return len(pieces) == 1 and not subjects_of(pieces[0])
