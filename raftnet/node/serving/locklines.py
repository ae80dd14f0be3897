"""LockLines: the clients that wait for locks, by arrival (protocol.md, Waiting for a lock).

A lock is a key, and only the key decides who owns it. A *line* merely decides who tries next. So it
is not replicated, and a wrong order can never produce two owners. A client that comes from another
leader says how long it has waited, and so keeps its place.

When the key is free, the leader *calls* the first waiter. The call ends when the key is set, when
that waiter leaves, or after `lock_turn_ms`. Nobody else is called meanwhile.

A *handover* saves one of a turn's two commits. The leader calls the next waiter as soon as it
receives the release, and holds the release back for a moment, so that both share a log entry.
"""

import bisect
import itertools
from collections import OrderedDict
from dataclasses import dataclass, field
from typing import NamedTuple

from raftnet.errors import ErrorCode, MalformedError
from raftnet.machine.contents.kv import PUT, Change
from raftnet.machine.contents.packedresults import Item
from raftnet.machine.operations.kvoperations import holds
from raftnet.node.serving.gateway import Gateway
from raftnet.node.serving.watches import Watches
from raftnet.node.state import NodeState
from raftnet.wire import kvcommands
from raftnet.wire.frames import Kind
from raftnet.wire.locklines import GO, WAIT
from raftnet.wire.operations import Operation
from raftnet.wire.requests import REQUEST_HEAD_BYTES, encode_error
from raftnet.wire.slots import slot_of

HANDOVER_MS = 5  # the longest that a release is held back
_COMMAND_AT = REQUEST_HEAD_BYTES + 4  # in a REQUEST, after the first command's length
_DELETE = bytes((Operation.KV_DELETE,))


class _Waiter(NamedTuple):
    """One LINE_UP. Waiters sort by their arrival."""

    arrived_ms: int
    number: int  # unique, so the later fields are never compared
    key: bytes
    client: object
    request_id: int


@dataclass(slots=True)
class _Line:
    """The waiters for one key."""

    waiting: list[_Waiter] = field(default_factory=list)  # sorted
    called: _Waiter | None = None


class LockLines:
    """The lines at one node. Only a leader has any."""

    def __init__(self, state: NodeState, gateway: Gateway, watches: Watches) -> None:
        self._state = state
        self._gateway = gateway
        self._watches = watches
        self.by_key: dict[bytes, _Line] = {}
        self.count = 0  # of the waiters, including the called ones
        self._by_client: dict[object, dict[int, _Waiter]] = {}  # then by request id
        self._call_ends_ms: OrderedDict[_Waiter, int] = OrderedDict()  # the earliest is first
        self._to_serve: dict[bytes, None] = {}  # the keys whose line may be able to advance
        self._numbers = itertools.count()
        self.held_release = b""  # the request that a handover holds back
        self._handover_end_ms = 0

    def line_up(self, client: object, request_id: int, key: bytes, waited_ms: int) -> None:
        """Add a waiter, and reply whether it may take the lock at once."""
        state = self._state
        refusal = state.why_not_serving() or self._why_no_place(client, request_id)
        if refusal is not None:
            state.refuse(client, request_id, *refusal)
            return
        waiter = _Waiter(state.now_ms - waited_ms, next(self._numbers), key, client, request_id)
        self._by_client.setdefault(client, {})[request_id] = waiter
        self.count += 1
        line = self.by_key.get(key)
        if line is None:
            line = self.by_key[key] = _Line()
            if not state.machine.is_lent and not self._why_moved(key) and not self._find(key):
                self._call(line, waiter)
                state.answers.append((client, request_id, Kind.TURN, GO))
                return
        bisect.insort(line.waiting, waiter)
        self._to_serve[key] = None
        state.answers.append((client, request_id, Kind.TURN, WAIT))

    def _why_no_place(self, client: object, request_id: int) -> tuple[ErrorCode, str] | None:
        if request_id in self._by_client.get(client, ()):
            return ErrorCode.BAD_REQUEST, "a LINE_UP with this request id is already waiting"
        if self.count >= self._state.config.gateway.lock_waiters_max:
            text = f"{self.count} clients are already waiting for locks (lock_waiters_max)"
            return ErrorCode.BUSY, f"{text}: retry later"
        return None

    def leave(self, client: object, request_id: int) -> None:
        """Remove a waiter that has given up, if it is still known."""
        waiter = self._by_client.get(client, {}).get(request_id)
        if waiter is not None:
            self._remove(waiter)

    def client_gone(self, client: object) -> None:
        """Remove the waiters of a connection that has ended."""
        for waiter in list(self._by_client.get(client, {}).values()):
            self._remove(waiter)

    def note_request(self, body: bytes) -> None:
        """Begin a handover if the gateway has just accepted the release of a wanted lock."""
        if not body.startswith(_DELETE, _COMMAND_AT) or not self._gateway.is_newest(body):
            return
        try:
            key, condition = kvcommands.decode_kv_delete(body[_COMMAND_AT:])
        except MalformedError:  # or further commands follow
            return
        line = self.by_key.get(key)
        if line is None or line.called or key in self._to_serve:
            return
        # A client of 0.4.0 waits with a watch. A handover would never let it find the key free.
        if holds(condition, self._find(key)) and not self._watches.has_watch(key):
            self._call_first(line)
            self.held_release = body
            self._handover_end_ms = self._state.now_ms + HANDOVER_MS

    def holds_back(self) -> bool:
        """Return whether `held_release` should still wait. Any other request ends the wait, so a
        handover delays nobody else."""
        state = self._state
        is_alone = self._gateway.waiting_bytes == len(self.held_release)
        if is_alone and state.now_ms < self._handover_end_ms:
            state.due_ms = min(state.due_ms, self._handover_end_ms)
            return True
        self.held_release = b""
        return False

    def changed(self, changes: list[Change]) -> None:
        """Note the changes of keys that an entry has made."""
        for kind, key, _, _ in changes:
            line = self.by_key.get(key)
            if line is None:
                continue
            self._to_serve[key] = None
            if kind == PUT and line.called is not None:
                self._remove(line.called)

    def check_all(self) -> None:
        """Look at every line again, because the state was replaced or slots have moved."""
        self._to_serve.update(dict.fromkeys(self.by_key))

    def leadership_lost(self) -> None:
        """Send all waiters to the next leader."""
        error = encode_error(
            ErrorCode.NOT_LEADER, "this node is no longer the leader", self._state.leader_address
        )
        for line in list(self.by_key.values()):
            self._dismiss(line, Kind.ERROR, error)

    def next_deadline_ms(self) -> int | None:
        """Return when the oldest call ends."""
        return next(iter(self._call_ends_ms.values()), None)

    def serve(self) -> None:
        """Pass over the called waiters that are late, and call the next ones. The machine must not
        be lent."""
        while self._call_ends_ms:
            waiter, end_ms = next(iter(self._call_ends_ms.items()))
            if end_ms > self._state.now_ms:
                break
            self._remove(waiter)
        if self._to_serve:
            for key in list(self._to_serve):
                self._advance(key, self.by_key[key])
            self._to_serve.clear()

    def _advance(self, key: bytes, line: _Line) -> None:
        if moved := self._why_moved(key):
            self._dismiss(line, Kind.ERROR, encode_error(ErrorCode.MOVED, moved, ""))
            return
        item = self._find(key)
        if item is not None and not item.expires_ms:  # not a lock, which the clients will find out
            self._dismiss(line, Kind.TURN, GO)
        elif item is None and line.called is None:
            self._call_first(line)

    def _why_moved(self, key: bytes) -> str:
        """Return the text of MOVED, or "" if this cluster owns the key."""
        shards = self._state.machine.shards
        if not shards.number or shards.is_here[slot_of(key)]:
            return ""
        return shards.why_moved(slot_of(key))

    def _find(self, key: bytes) -> Item | None:
        """Return the key's item, unless it is absent or a put would find it expired."""
        state = self._state
        assert state.time is not None  # this node leads
        return state.machine.executor.kv.find(key, state.time.at(state.now_ms))

    def _call_first(self, line: _Line) -> None:
        waiter = line.waiting.pop(0)
        self._call(line, waiter)
        self._state.links.tell(waiter.client, waiter.request_id, Kind.TURN, GO)

    def _call(self, line: _Line, waiter: _Waiter) -> None:
        state = self._state
        line.called = waiter
        end_ms = self._call_ends_ms[waiter] = state.now_ms + state.config.gateway.lock_turn_ms
        state.due_ms = min(state.due_ms, end_ms)

    def _dismiss(self, line: _Line, kind: int, body: bytes) -> None:
        """Send all waiters of a line this last frame, and remove the line."""
        if line.called is not None:
            self._remove(line.called)
        for waiter in line.waiting[::-1]:  # removing from the end is cheapest
            self._state.links.tell(waiter.client, waiter.request_id, kind, body)
            self._remove(waiter)

    def _remove(self, waiter: _Waiter) -> None:
        key = waiter.key
        line = self.by_key[key]
        if line.called is waiter:
            line.called = None
            del self._call_ends_ms[waiter]
        else:
            del line.waiting[bisect.bisect_left(line.waiting, waiter)]
        if line.waiting or line.called:
            self._to_serve[key] = None
        else:
            del self.by_key[key]
            self._to_serve.pop(key, None)
        of_client = self._by_client[waiter.client]
        del of_client[waiter.request_id]
        if not of_client:
            del self._by_client[waiter.client]
        self.count -= 1
