"""Counts the members of a chord that have ended, so that the last one can start the body.

A transaction stores a member's outcome in a key and counts it, only if that key does not exist. So
a member that is delivered twice counts once. Every method may be repeated after a timeout or crash.

A counter changes by compare-and-set. So that hundreds of workers do not compete for one key, most
members increment one of several *partial counts*. The final members, as many as there are partial
counts, increment the count in the chord's `_State` instead, on the condition that no partial count
has changed. So the last member knows that it is the last before it writes anything. No member that
increments a partial count can be the last: once only the final members are left, each partial count
can take one more increment, except the one that has just changed.
"""

import enum
import json
import math
import random
import time
from collections.abc import Iterator, Sequence
from itertools import batched
from typing import Any, NamedTuple

from raftnet.client import Client, StateRefusedError, Status
from raftnet.input.jsonbounds import parse_json

Operation = dict[str, Any]  # of a transaction

_PARTIAL_COUNTS = 16
_DONE_TTL_S = 3600  # how long a chord that is done ignores late duplicates of members
_DELETES_PER_REQUEST = 500
_BACKOFF_S_MIN = 0.004
_BACKOFF_S_MAX = 0.5


class Counted(enum.Enum):
    """The result of counting a member."""

    NEW = enum.auto()
    BEFORE = enum.auto()  # by an earlier delivery
    LAST = enum.auto()  # now or before; the caller must start the body and call `finish`


class _Write(enum.Enum):
    """The result of a transaction."""

    DONE = enum.auto()
    CONFLICT = enum.auto()  # another process has changed a count or the state since the read
    REPEATED = enum.auto()  # the key that was to be created exists


class _State(NamedTuple):
    """The value of a chord's main key."""

    size: int | None = None  # Celery sets this just before it publishes the last member
    added: int = 0  # by `Task.add_to_chord`
    ended: int = 0  # not including the partial counts
    last_member: str | None = None
    is_done: bool = False
    run: int = 0  # rises if a frozen chord, which keeps its ids, is applied again


class Chord:
    """The stored state of one chord. Its keys begin with `prefix`, and expire after `ttl_s`."""

    def __init__(self, client: Client, prefix: str, ttl_s: float) -> None:
        self._client = client
        self._prefix = prefix
        self._ttl_s = ttl_s
        self._state_key = f"{prefix}state"
        self._count_keys = [f"{prefix}state.{number}" for number in range(_PARTIAL_COUNTS)]
        # As they were last read or written.
        self._state = _State()
        self._partial_counts: dict[str, int] = {}
        self._versions: dict[str, int] = {}

    @property
    def completion_id(self) -> str:
        """After Counted.LAST: a name for this completion, which is the same in every delivery."""
        return f"chord.{self._versions[self._state_key]}.{self._state.last_member}"

    def restart_if_done(self) -> None:
        """Prepare for members that are about to be published."""
        for state in self._attempts():
            if not state.is_done:
                return
            if self._write_state(_State(run=state.run + 1)) is _Write.DONE:
                return

    def set_size(self, size: int) -> None:
        self.restart_if_done()
        for state in self._attempts():
            if self._write_state(state._replace(size=size)) is _Write.DONE:
                return

    def add_member(self, task_id: str) -> None:
        """Expect one more member than the size says."""
        for state in self._attempts():
            marker = self._put(self._run_prefix() + f"added/{task_id}", "")
            larger = state._replace(added=state.added + 1)
            if self._write_state(larger, [marker], marker["put"]) is not _Write.CONFLICT:
                return

    def count(self, member: str, outcome: str | bytes, result_write: Operation | None) -> Counted:
        """Store and count a member's outcome. With Counted.NEW, `result_write` was done as well."""
        for state in self._attempts():
            if state.last_member == member:
                return Counted.LAST
            if state.is_done or state.last_member is not None:
                return Counted.BEFORE

            write = self._try_to_count(member, outcome, result_write)
            if write is _Write.REPEATED:
                return Counted.BEFORE
            if write is _Write.DONE:
                break
        if self._state.last_member == member:
            return Counted.LAST
        return Counted.NEW

    def outcomes(self) -> list[bytes] | None:
        """Return the outcomes in the order in which the members ended, or None if some are gone."""
        items = list(self._client.kv_list(self._run_prefix() + "ended/"))
        if len(items) < self._ended():
            return None
        items.sort(key=lambda item: item[1])  # by version
        return [value for _key, _version, value in items]

    def finish(self) -> None:
        """Mark the chord as done, and delete its other keys."""
        deletes = [{"delete": key} for key in self._partial_counts]
        self._write_state(_State(is_done=True, run=self._state.run), deletes)
        keys = [key for key, _version, _value in self._client.kv_list(self._run_prefix())]
        for batch in batched(keys, _DELETES_PER_REQUEST):
            self._client.execute([{"delete": key} for key in batch])

    def _try_to_count(
        self, member: str, outcome: str | bytes, result_write: Operation | None
    ) -> _Write:
        state = self._state
        members_left = math.inf
        if state.size is not None:
            members_left = state.size + state.added - self._ended()

        member_key = self._run_prefix() + f"ended/{member}"
        writes = [self._put(member_key, outcome)]
        if members_left <= 1:
            state = state._replace(last_member=member)
        elif result_write is not None:
            writes.append(result_write)

        if members_left <= _PARTIAL_COUNTS:
            return self._write_state(
                state._replace(ended=state.ended + 1),
                writes,
                member_key,
                unchanged=self._count_keys,
            )
        count_key = random.choice(self._count_keys)
        writes.append(self._put(count_key, str(self._partial_counts.get(count_key, 0) + 1)))
        return self._execute(writes, [self._state_key, count_key], member_key)

    def _ended(self) -> int:
        return self._state.ended + sum(self._partial_counts.values())

    def _run_prefix(self) -> str:
        return f"{self._prefix}{self._state.run}/"

    def _put(self, key: str, value: str | bytes) -> Operation:
        return {"put": key, "value": value, "ttl": self._ttl_s}

    def _attempts(self) -> Iterator[_State]:
        """Read and yield the state without end. The pauses let competing members take turns."""
        backoff_s = _BACKOFF_S_MIN
        while True:
            self._read()
            yield self._state
            time.sleep(random.uniform(0, backoff_s))
            backoff_s = min(2 * backoff_s, _BACKOFF_S_MAX)

    def _read(self) -> None:
        """Read the state and the partial counts, with one request."""
        self._state = _State()
        self._partial_counts = {}
        self._versions = {}
        for key_bytes, version, value in self._client.kv_list(self._state_key):
            key = key_bytes.decode()
            self._versions[key] = version
            if key == self._state_key:
                self._state = _State(**parse_json(value))
            else:
                self._partial_counts[key] = int(value)

    def _write_state(
        self,
        state: _State,
        others: Sequence[Operation] = (),
        new_key: str | None = None,
        unchanged: Sequence[str] = (),
    ) -> _Write:
        """Replace the state that was last read, in one transaction with other operations."""
        put = self._put(self._state_key, json.dumps(state._asdict()))
        if state.is_done:
            put["ttl"] = _DONE_TTL_S
        write = self._execute([put, *others], [self._state_key, *unchanged], new_key)
        if write is _Write.DONE:
            self._state = state
        return write

    def _execute(
        self, operations: list[Operation], unchanged: list[str], new_key: str | None
    ) -> _Write:
        """Run a transaction if these keys are as they were last read, and `new_key` is absent."""
        conditions = [{"kv": key, "version": self._versions.get(key, 0)} for key in unchanged]
        if new_key is not None:
            conditions.append({"kv": new_key, "absent": True})
        try:
            versions = self._client.execute(operations, when=conditions)
        except StateRefusedError as error:
            if error.status != Status.CONFLICT:
                raise
            if error.position == len(unchanged):
                return _Write.REPEATED
            return _Write.CONFLICT
        self._versions[operations[0]["put"]] = versions[0]
        return _Write.DONE
