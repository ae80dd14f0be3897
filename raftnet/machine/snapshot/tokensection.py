"""The section of access tokens in a snapshot: the highest serial number that was given to a token,
then one row for each token, in order of name. The section has no items until the first token is
created.

A snapshot is a sequence of *pieces*, each with some *items* of one section. A loader's `item`
method reads one item from a piece, and `end` is called after the last one. Both raise
MalformedError if the data is invalid.
"""

import struct
from collections.abc import Iterator

from raftnet.errors import MalformedError
from raftnet.machine.machinestate import MachineState
from raftnet.machine.snapshot.sectionitems import take
from raftnet.wire.tokens import TOKENS_MAX, encode_row, serial_of, take_row

_SERIAL = struct.Struct(">I")


def token_items(machine: MachineState) -> Iterator[bytes]:
    """Yield the highest serial number, and then each token."""
    table = machine.executor.tokens
    if table.serial:
        yield _SERIAL.pack(table.serial)
    yield from map(encode_row, table.rows())


class TokenLoader:
    """Loads the items of `token_items`."""

    def __init__(self, machine: MachineState) -> None:
        self._table = machine.executor.tokens
        self._previous_name = ""
        self._serials: set[int] = set()

    def item(self, piece: bytes, offset: int, first: bool) -> int:
        """Load the serial or one row, and return the offset after it."""
        table = self._table
        if not table.serial:  # the first item
            (table.serial,) = take(_SERIAL, piece, offset)
            if not table.serial:
                raise MalformedError("invalid snapshot: the highest token serial number is 0")
            return offset + _SERIAL.size
        row, offset = take_row(piece, offset)
        serial = serial_of(row.id)
        if (
            row.name <= self._previous_name
            or not 1 <= serial <= table.serial
            or serial in self._serials
        ):
            raise MalformedError(
                "invalid snapshot: tokens are out of order, or a token has an invalid serial number"
            )
        if len(table.by_name) >= TOKENS_MAX:
            raise MalformedError(f"invalid snapshot: more than {TOKENS_MAX} tokens")
        self._previous_name = row.name
        self._serials.add(serial)
        table.add(row)
        return offset

    def end(self) -> None:
        """Do nothing: the section may end after any item."""
