"""Commands that are newer than the replicated state: made into ones that nobody knows.

Rules: while the members run programs of several versions, the replicated state has the highest
version that all of them know, and a command of a newer one gets status UNKNOWN on every node alike:
on an old program because it does not know the operation, on a new one because its number is
replaced here, before anything looks at the command, by one that is never given. So is the number
of a setting that is newer or has a newer value, which is malformed on an old program. Lengths stay
as they are, so that whatever is malformed is so on every node. Called only while the state is
behind this program; else it costs a comparison a batch.
"""

from raftnet.wire import queuecommands
from raftnet.wire.operations import LISTS, OPERATION_SINCE, Operation
from raftnet.wire.requests import REQUEST_HEAD_BYTES

_NEVER_GIVEN = 0                # no operation and no setting has or will have that number
_TRANSACT = int(Operation.TRANSACT)
_CONFIGURE = int(Operation.CONFIGURE)
_SETTING_BYTES = 9
_LIST_HEAD_BYTES = 5            # operation and count, before the commands or conditions of a list


def hide_newer(body: bytes, version: int) -> bytes:
    """The body of a REQUEST without the operations that came after `version`."""
    data = bytearray(body)
    _hide(data, REQUEST_HEAD_BYTES, len(data), version)
    return bytes(data)


def _hide(data: bytearray, offset: int, end: int, version: int, in_list: bool = False) -> None:
    """In the commands from `offset` to `end`; what is cut short there is malformed anyhow. Lists
    are entered one level deep: a list in a list is refused whatever is in it."""
    while offset + 4 <= end:
        start = offset + 4
        offset = start + int.from_bytes(data[offset:start], "big")
        if start < offset <= end:
            _hide_newer(data, start, offset, version)
            if not in_list and data[start] in LISTS:
                _hide(data, _first_command(data, start, offset), offset, version, in_list=True)


def _first_command(data: bytearray, start: int, stop: int) -> int:
    """Return the offset of a list's first command, or one from `stop` on if it is cut short."""
    offset = start + _LIST_HEAD_BYTES
    if data[start] != _TRANSACT:
        return offset
    for _ in range(int.from_bytes(data[start + 1:offset], "big")):      # the conditions
        if offset >= stop:
            break
        offset += 4 + int.from_bytes(data[offset:offset + 4], "big")
    return offset + 4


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
            value = int.from_bytes(data[at + 1:at + _SETTING_BYTES])
            if queuecommands.setting_since(data[at], value) > version:
                data[at] = _NEVER_GIVEN
