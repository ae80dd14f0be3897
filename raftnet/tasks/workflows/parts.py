"""Writer: plans the puts that store a job's entries, in one key or in parts.

While the entries are small in total, they are one JSON object in the key `steps`, the *head*, which
each change rewrites. That would be slow for large entries, so they become a text to which each
write appends one line of JSON with its changes. The end of that text, the *tail*, stays in the
head. The rest moves to *parts*, keys that are written once.
"""

from typing import NamedTuple

from raftnet.client import ErrorCode, RefusedError
from raftnet.client.values.storedsteps import (
    KEPT_S,
    VALUE_BYTES_MAX,
    Entries,
    Head,
    update,
)
from raftnet.tasks.calls import OPERATIONS_MAX, Operation, dumps
from raftnet.wire.reservedkeys import JobKeys, OwnKey

TOTAL_BYTES_MAX = 64 << 20
WHOLE_BYTES = 16 << 10  # up to this size, there are no parts
PART_BYTES_MIN = 4 << 10  # a shorter tail stays in the head
_REQUEST_BYTES = 3 << 19  # 1.5 MiB for the values and messages of a request, whose limit is 2 MiB
_SEPARATOR = b", "

# By name, each entry as a member of a JSON object, followed by _SEPARATOR: b'"step a": [1], '.
# None removes the entry.
_Members = dict[str, bytes | None]


class Plan(NamedTuple):
    """The requests of one write, and the Writer's state after them."""

    # Parts that do not fit into the transaction. Each is sent alone, and readers ignore it until
    # the transaction has written the head that counts it.
    early_puts: list[Operation]
    operations: list[Operation]  # for the transaction
    head: Head
    changed_members: _Members
    size: int  # of all entries, in bytes


class Writer:
    """Plans writes from an encoded copy of the stored entries. It sends no requests: the caller
    executes each plan, and then calls `mark_executed`."""

    def __init__(self, keys: JobKeys, head: Head, entries: Entries) -> None:
        self.head = head
        self._keys = keys
        # Encoded once, so that a write need not encode the unchanged entries again.
        self._members = {name: _encode_member(name, entry) for name, entry in entries.items()}
        self._size = sum(map(len, self._members.values()))
        self._has_written = False

    def plan(self, changes: Entries, others: list[Operation], now: float) -> Plan:
        """Plan a write that shares its transaction with the operations `others`.

        Up to WHOLE_BYTES, the entries use one key. So do larger ones that fit, if this is the
        run's first write. Raises RefusedError if the entries are too large."""
        changed: _Members = {}
        size = self._size
        for name, entry in changes.items():
            size -= len(self._members.get(name, b""))
            if entry is None:
                changed[name] = None
            else:
                member = _encode_member(name, entry)
                changed[name] = member
                size += len(member)
        check_size(size, TOTAL_BYTES_MAX, "the stored results of this job are")

        room = _REQUEST_BYTES - _message_bytes(others)
        prefers_one_key = not self._has_written or size <= WHOLE_BYTES
        fits_one_key = size <= max(min(VALUE_BYTES_MAX, room), WHOLE_BYTES)
        can_delete_parts = not self.head.parts or self.head.parts + len(others) <= OPERATIONS_MAX
        if prefers_one_key and fits_one_key and can_delete_parts:
            return self._plan_one_key(changed, size)
        return self._plan_parts(changed, size, room, now)

    def _plan_one_key(self, changed: _Members, size: int) -> Plan:
        """Put all entries into the head, and delete any parts."""
        whole = self._encode_all(changed)
        operations = [put(self._keys.steps, whole), *self.delete_parts()]
        return Plan([], operations, Head(whole), changed, size)

    def _plan_parts(self, changed: _Members, size: int, room: int, now: float) -> Plan:
        """Append the changes to the tail as one line, and move a tail that has become long to new
        parts. `room` is the number of bytes that the transaction has left for them."""
        head = self.head
        if head.parts:  # a removed entry is written as null
            members = [member or _encode_member(name, None) for name, member in changed.items()]
            text = head.tail + _json_object(members) + b"\n"
        else:  # the first line has all entries
            text = self._encode_all(changed) + b"\n"
            head = Head(written=int(now))

        part_puts: list[Operation] = []
        tail = text
        if len(text) >= PART_BYTES_MIN:
            tail = b""
            for start in range(0, len(text), VALUE_BYTES_MAX):
                key = self._keys.part(head.parts + len(part_puts))
                part_puts.append(put(key, text[start : start + VALUE_BYTES_MAX]))

        head = Head(tail, head.parts + len(part_puts), head.written)
        head_put = put(self._keys.steps, head.encode())
        if len(text) > room:
            return Plan(part_puts, [head_put], head, changed, size)
        return Plan([], [*part_puts, head_put], head, changed, size)

    def mark_executed(self, plan: Plan) -> None:
        """Update the copy of the entries, after the cluster has executed the plan."""
        self.head = plan.head
        self._size = plan.size
        self._has_written = True
        update(self._members, plan.changed_members)

    def delete_parts(self) -> list[Operation]:
        """Return the operations that delete all parts."""
        return [{"delete": self._keys.part(number)} for number in range(self.head.parts)]

    def _encode_all(self, changed: _Members) -> bytes:
        """Return the JSON object of all entries, after these changes."""
        members = self._members.copy()
        update(members, changed)
        return _json_object(list(members.values()))


def put(key: str | bytes, value: bytes) -> Operation:
    """Return the operation that stores one of a workflow's keys, with their usual ttl."""
    if isinstance(key, bytes):
        key = key.decode(errors="surrogateescape")
    return {"put": OwnKey(key), "value": value, "ttl": KEPT_S}


def check_size(size: int, size_max: int, subject: str) -> None:
    """Raise RefusedError if data is too large to be stored. `subject` ends with "is" or "are"."""
    if size > size_max:
        raise RefusedError(
            ErrorCode.TOO_LARGE,
            f"{subject} too large: {size} bytes (maximum: "
            f"{size_max}); store the data elsewhere, and return its location",
        )


def _message_bytes(operations: list[Operation]) -> int:
    """Return the size of all messages that the operations enqueue."""
    return sum(sum(map(len, operation.get("messages", ()))) for operation in operations)


def _encode_member(name: str, entry: object) -> bytes:
    without_braces = dumps({name: entry})[1:-1]
    return without_braces + _SEPARATOR


def _json_object(members: list[bytes]) -> bytes:
    return b"{%b}" % b"".join(members).removesuffix(_SEPARATOR)
