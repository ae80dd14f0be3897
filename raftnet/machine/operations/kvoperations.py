"""The commands of the key-value store: what each does to the keys.

Rules: as in executor.py: a command is decoded and checked first, then performed. Only decoding
raises, and only MalformedError. The bytes of a result count against the request's room, except the
eight of a version: its command has as many, and so no change of a key fails for lack of room. The
keys that a LIST passes over count against what the request may move.
"""

from raftnet.machine.contents.kv import Item
from raftnet.machine.contents.message import U64_MAX, later
from raftnet.machine.operations.handlers import (CONFLICT, EMPTY, LIMIT, OK, REPLY_FULL, Prepared,
                                                 Result, handles)
from raftnet.wire import kvcommands
from raftnet.wire.kvcommands import Condition, ConditionKind
from raftnet.wire.operations import Operation

_NONE, _ABSENT, _PRESENT, _EQUALS, _VERSION = map(int, ConditionKind)
_LIST_TEXT = b"limit: 1 to list_count_max"
_GET_BYTES = 16             # of its result beside the value: version, expiry
_LIST_BYTES = 5             # of its result: more, count
_LISTED_BYTES = 13          # of each key beside its name and value: two lengths, version


def holds(condition: Condition, item: Item | None) -> bool:
    """Whether the key that has this item (None: it is absent) is as the condition says."""
    kind, value = condition
    if kind == _NONE:
        return True
    if item is None:
        return kind == _ABSENT
    if kind == _EQUALS:
        return item.value == value
    if kind == _VERSION:
        return item.version == value
    return kind == _PRESENT


def put_all(executor, body: bytes, offset: int, count: int) -> range | None:
    """Execute the `count` commands from `offset` at once, if all are puts without a condition that
    are certain to succeed. Returns their versions, or None if nothing was done."""
    kv, config, now_ms = executor.kv, executor.config, executor.now_ms
    # A put over an expired key removes it first, which takes a version.
    if min(kv.due_ms(), U64_MAX) <= now_ms or len(kv.by_key) + count > config.keys_max:
        return None
    puts = kvcommands.decode_plain_puts(body, offset, executor.message_bytes_max, config.ttl_ms_max)
    if puts is None or len(puts) != count:
        return None
    keys, values, ttls_ms = zip(*puts)
    return kv.put_all(keys, values, [ttl_ms and later(now_ms, ttl_ms) for ttl_ms in ttls_ms])


class KvOperations:
    """The handlers of an executor's KV commands."""

    __slots__ = ("_executor", "_kv", "_config", "_value_bytes_max")

    def __init__(self, executor):
        self._executor = executor
        self._kv = executor.kv
        self._config = executor.config
        self._value_bytes_max = executor.message_bytes_max

    # --- decode and check

    @handles(Operation.KV_GET)
    def _prepare_get(self, command: bytes) -> Prepared:
        return OK, (self._get, kvcommands.decode_kv_get(command), None)

    @handles(Operation.KV_PUT)
    def _prepare_put(self, command: bytes) -> Prepared:
        key, ttl_ms, condition, value = kvcommands.decode_kv_put(command)
        if len(value) > self._value_bytes_max:
            return LIMIT, b"message_bytes_max"
        if ttl_ms > self._config.ttl_ms_max:
            return LIMIT, b"ttl_ms_max"
        return OK, (self._put, key, (ttl_ms, condition, value))

    @handles(Operation.KV_DELETE)
    def _prepare_delete(self, command: bytes) -> Prepared:
        return OK, (self._delete, *kvcommands.decode_kv_delete(command))

    @handles(Operation.KV_LIST)
    def _prepare_list(self, command: bytes) -> Prepared:
        prefix, after, limit = kvcommands.decode_kv_list(command)
        if not 1 <= limit <= self._config.list_count_max:
            return LIMIT, _LIST_TEXT
        return OK, (self._list, prefix, (after, limit))

    # --- perform

    def _get(self, key: bytes, _: None) -> Result:
        executor = self._executor
        item = self._kv.find(key, executor.now_ms)
        if item is None:
            return EMPTY, b""
        size = _GET_BYTES + len(item.value)
        if size > executor.room:
            return REPLY_FULL, b""
        executor.room -= size
        return OK, kvcommands.encode_kv_get_result(item.version, item.expires_ms, item.value)

    def _put(self, key: bytes, what: tuple[int, Condition, bytes]) -> Result:
        executor, kv = self._executor, self._kv
        ttl_ms, condition, value = what
        now_ms = executor.now_ms
        if condition[0] != _NONE:
            item = kv.find(key, now_ms)
            if not holds(condition, item):
                return self._conflict(item)
        if len(kv.by_key) >= self._config.keys_max and key not in kv.by_key:
            return executor.text(LIMIT, b"keys_max")
        expires_ms = later(now_ms, ttl_ms) if ttl_ms else 0
        version = kv.put(key, value, expires_ms, now_ms, executor.journal)
        return OK, kvcommands.encode_version_result(version)

    def _delete(self, key: bytes, condition: Condition) -> Result:
        executor, kv = self._executor, self._kv
        item = kv.find(key, executor.now_ms)
        if not holds(condition, item):
            return self._conflict(item)
        if item is None:
            return EMPTY, b""
        return OK, kvcommands.encode_version_result(kv.delete(key, executor.journal))

    def _list(self, prefix: bytes, what: tuple[bytes, int]) -> Result:
        executor, kv = self._executor, self._kv
        after, limit = what
        room = executor.room - _LIST_BYTES
        if room < 0:
            return REPLY_FULL, b""
        now_ms = executor.now_ms
        found = []
        more = False
        for key, item in kv.ordered(prefix, after):
            if item.expires_ms and item.expires_ms <= now_ms:
                if not executor.moves:
                    more = True
                    break
                executor.moves -= 1
                continue
            size = _LISTED_BYTES + len(key) + len(item.value)
            if size > room or len(found) == limit:
                more = True
                break
            room -= size
            found.append((key, item.version, item.value))
        executor.room = room
        if more and not found:
            return executor.no_room()
        return OK, kvcommands.encode_kv_list_result(more, found)

    def _conflict(self, item: Item | None) -> Result:
        """The state that is there instead; the value only while there is room for it."""
        if item is None:
            return CONFLICT, kvcommands.encode_kv_conflict(0, b"")
        value = item.value if len(item.value) <= self._executor.room else b""
        self._executor.room -= len(value)
        return CONFLICT, kvcommands.encode_kv_conflict(item.version, value)
