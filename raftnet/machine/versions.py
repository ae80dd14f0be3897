"""Commands that are newer than the replicated state: made into ones that nobody knows.

Rules: while the members run programs of several versions, the replicated state has the highest
version that all of them know, and a command of a newer one gets status UNKNOWN on every node alike:
on an old program because it does not know the operation, on a new one because its number is
replaced here, before anything looks at the command, by one that is never given. So is the number
of a setting that is newer, which is malformed on an old program. Lengths stay as
they are, so that whatever is malformed is so on every node. Called only while the state is behind
this program; else it costs a comparison a batch.
"""

from raftnet.wire import queuecommands
from raftnet.wire.operations import OPERATION_SINCE, Operation
from raftnet.wire.requests import REQUEST_HEAD_BYTES

_NEVER_GIVEN = 0                # no operation and no setting has or will have that number
_EXECUTE = int(Operation.EXECUTE)
_TRANSACT = int(Operation.TRANSACT)
_CONFIGURE = int(Operation.CONFIGURE)
_SETTING_BYTES = 9
_LIST_HEAD_BYTES = 5            # operation and count, before the commands or conditions of a list


def hide_newer(body: bytes, version: int) -> bytes:
    """The body of a REQUEST without the operations that came after `version`."""
    data = bytearray(body)
    _hide(data, REQUEST_HEAD_BYTES, len(data), version)
    return bytes(data)


def hide_newer_operations(pieces: list[bytes], version: int) -> list[bytes]:
    """The same for commands without their lengths."""
    hidden = []
    for piece in pieces:
        data = bytearray(piece)
        _hide_one(data, 0, len(data), version)
        hidden.append(bytes(data))
    return hidden


def _hide(data: bytearray, offset: int, end: int, version: int) -> None:
    """In the commands from `offset` to `end`; what is cut short there is malformed anyhow."""
    while offset + 4 <= end:
        start = offset + 4
        offset = start + int.from_bytes(data[offset:start], "big")
        if offset > end:
            return
        _hide_one(data, start, offset, version)


def _hide_one(data: bytearray, start: int, stop: int, version: int) -> None:
    if start == stop:
        return
    _hide_newer(data, start, stop, version)
    if data[start] == _EXECUTE:
        _hide_list(data, start + _LIST_HEAD_BYTES, stop, version)
    elif data[start] == _TRANSACT:
        offset = start + _LIST_HEAD_BYTES
        for _ in range(int.from_bytes(data[start + 1:offset], "big")):
            if offset >= stop:
                return
            offset += 4 + int.from_bytes(data[offset:offset + 4], "big")
        _hide_list(data, offset + 4, stop, version)


def _hide_list(data: bytearray, offset: int, stop: int, version: int) -> None:
    """In the commands of a list. One level: a list in a list is refused whatever is in it."""
    while offset + 4 <= stop:
        inner = offset + 4
        offset = inner + int.from_bytes(data[offset:inner], "big")
        if inner < offset <= stop:
            _hide_newer(data, inner, offset, version)


def _hide_newer(data: bytearray, start: int, stop: int, version: int) -> None:
    """The operation, or settings that it has."""
    if OPERATION_SINCE.get(data[start], 0) > version:
        data[start] = _NEVER_GIVEN
    elif data[start] == _CONFIGURE and start + 1 < stop:
        count_at = start + 2 + data[start + 1]
        if count_at >= stop:
            return
        end = min(stop, count_at + 1 + _SETTING_BYTES * data[count_at])
        for at in range(count_at + 1, end, _SETTING_BYTES):
            if queuecommands.SETTING_SINCE.get(data[at], 0) > version:
                data[at] = _NEVER_GIVEN
