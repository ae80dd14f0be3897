"""The limits of the reference model, and the budget of the request that it is executing."""

from collections.abc import Callable, Iterable
from typing import Any

from raftnet.config import MachineConfig, WireConfig
from raftnet.wire.commands import Status

Result = tuple[int, bytes]
Prepared = tuple[int, Callable[[], Result] | bytes]  # (OK, the action) or (status, text)
OK, EMPTY, REPLY_FULL = int(Status.OK), (int(Status.EMPTY), b""), (int(Status.REPLY_FULL), b"")


def over_limit(text: bytes) -> Result:
    """Return a refusal with the status LIMIT."""
    return int(Status.LIMIT), text


class ReferenceRequest:
    """The base of all parts of the model's state."""

    def __init__(self, config: MachineConfig, wire: WireConfig) -> None:
        self.config = config
        self.message_bytes_max = wire.message_bytes_max
        self.result_bytes_max = wire.result_bytes_max
        self.state_version = 1
        self.now_ms = 0
        self.index = 0  # of the entry that is being applied
        self.in_list = False  # True while changes may still be undone
        self.is_alone = True  # the request has only one command
        self.stored_room = self.result_bytes_max  # of a request in the entry that is applied
        self.withheld = 0  # more room, for leases and enqueues
        self.room = self.moves = self.copies = self.listings = 0

    def begin_request(self) -> None:
        """Reset the budgets: bytes of results, messages moved, copies for topics, listings."""
        self.room, self.moves = self.stored_room, self.config.purge_count_max
        self.withheld = self.result_bytes_max - self.stored_room
        self.copies = self.config.copies_per_request_max
        self.listings = self.config.listings_per_request_max

    def with_all_room(self, action: Callable[[], Result]) -> Result:
        """Execute a lease or an enqueue, which uses the withheld room before the rest."""
        room, self.room = self.room, self.room + self.withheld
        result = action()
        self.room, self.withheld = min(room, self.room), max(0, self.room - room)
        return result

    def explained(self, result: Result) -> Result:
        """Name the limit of stored replies, if it has made the room of a result smaller."""
        if result == REPLY_FULL and self.stored_room < self.result_bytes_max:
            return over_limit(b"kept_reply_bytes_max")
        return result

    def spend(self, size: int) -> bool:
        """Use up so many bytes of the reply, and return whether it had room for them."""
        if size > self.room:
            return False
        self.room -= size
        return True

    def begin_listing(self) -> bool:
        """Count a listing, and return whether the request was allowed one more."""
        self.listings -= 1
        return self.listings >= 0

    def text(self, status: int, text: bytes) -> Result:
        """Return a refusal, with its text if the reply has room for it."""
        return status, text if self.spend(len(text)) else b""

    def whole(self, payload: bytes) -> Result:
        """Return a result that cannot be shortened."""
        return (OK, payload) if self.spend(len(payload)) else REPLY_FULL

    def listed(self, rows: list[Any], encode: Callable[[int, list[Any]], bytes]) -> Result:
        """Return as many of the first rows as the reply has room for."""
        for count in range(len(rows), 0, -1):
            payload = encode(self.now_ms, rows[:count])
            if self.spend(len(payload)):
                return OK, payload
        return self.no_room() if rows else EMPTY

    def no_room(self) -> Result:
        """Refuse a listing whose first row does not fit. That uses up the remaining room."""
        self.room = 0
        return REPLY_FULL

    def first_due[Due](self, deadlines: Iterable[tuple[int, int, Due]]) -> list[Due]:
        """Return the items of (time, number, item) that are due, as many as one entry handles."""
        due = sorted((one for one in deadlines if one[0] <= self.now_ms), key=lambda one: one[:2])
        return [item for _, _, item in due[: self.config.expiries_per_entry_max]]
