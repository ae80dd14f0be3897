"""Schedules: messages that are enqueued at given times (protocol.md, Schedules).

Replicated time is not calendar time, and time zone data differs between machines. So the leader
reads its clock and the schedule's rule, and proposes a TICK. The machine only compares and sets: a
TICK takes effect if it names the schedule's version and next time. Each tick therefore happens
once, whichever node is the leader.

A schedule's *key* is (queue, name), and its *rule* is an interval or a cron expression. Its
*version* is the index of the log entry that set the rule and the time zone. `last_s` and `next_s`
are the Unix times of its last and next tick, or 0 for none, and `offset_s` is the zone's UTC offset
at `next_s`.

A `_prepare` method checks a command. It returns (OK, (function, name, argument)), with which the
executor then calls `function(name, argument)`, or else (status, text) to refuse the command. During
a transaction, `executor.journal` collects the calls that undo each change; otherwise it is None.
"""

from typing import TYPE_CHECKING

from raftnet.machine.containers.deadlines import Deadlines
from raftnet.machine.containers.sortedset import SortedSet
from raftnet.machine.operations.handlers import (
    EMPTY,
    LIMIT,
    OK,
    Prepared,
    Result,
    handles,
)
from raftnet.machine.operations.pairlisting import prepare_page
from raftnet.wire import jobs, schedules
from raftnet.wire.operations import STEADY_SINCE, Operation
from raftnet.wire.pages import START, Cursor
from raftnet.wire.schedules import Schedule, Tick

if TYPE_CHECKING:
    from raftnet.machine.executor import Executor

_LENGTH_PREFIX_BYTES = 4  # before a command
_Key = Cursor  # (queue, name)


class Schedules:
    """The schedules of an executor, and the handlers of their commands."""

    __slots__ = ("_executor", "by_key", "by_next", "keys")

    def __init__(self, executor: Executor) -> None:
        self._executor = executor
        self.by_key: dict[_Key, Schedule] = {}
        self.keys = SortedSet()
        self.by_next = Deadlines()  # of (next_s, version, key); unplanned ones come first

    def set(self, key: _Key, schedule: Schedule | None) -> None:
        """Add, replace or, with None, remove a schedule."""
        before = self.by_key.get(key)
        if before is not None:
            self.by_next.discard((before.next_s, before.version, key))
        if schedule is None:
            del self.by_key[key]
            self.keys.discard(key)
        else:
            self.by_key[key] = schedule
            self.keys.add(key)
            self.by_next.add((schedule.next_s, schedule.version, key))

    def why_invalid(self, schedule: Schedule) -> bytes:
        """Return the limit that the schedule exceeds, or b""."""
        config = self._executor.config
        if len(schedule.message) > config.schedule_message_bytes_max:
            return b"schedule_message_bytes_max"
        if schedule.priority >= config.priorities:
            return b"priorities"
        if schedule.ttl_ms > config.ttl_ms_max:
            return b"ttl_ms_max"
        return b""

    @handles(Operation.SCHEDULE)
    def _prepare_schedule(self, command: bytes) -> Prepared:
        schedule = schedules.decode_schedule(command)
        exceeded_limit = self.why_invalid(schedule)
        if exceeded_limit:
            return LIMIT, exceeded_limit
        return OK, (self._schedule, (schedule.queue, schedule.name), schedule)

    def _schedule(self, key: _Key, wanted: Schedule) -> Result:
        """Perform a SCHEDULE: add or replace a schedule, or delete it if `wanted` has no rule.
        Returns EMPTY if nothing changes."""
        executor = self._executor
        before = self.by_key.get(key)
        if before is None:
            if not wanted.rule:
                return EMPTY, b""
            if len(self.by_key) >= executor.config.schedules_max:
                return executor.text(LIMIT, b"schedules_max")  # a refusal with this text
        elif before._replace(version=0, last_s=0, next_s=0, offset_s=0) == wanted:
            return EMPTY, b""  # only the fields that the machine maintains differ
        last_s = before.last_s if before else 0
        after = wanted._replace(version=executor.index, last_s=last_s)
        if (
            before is not None
            and (before.rule, before.zone) == (wanted.rule, wanted.zone)
            and executor.state_version >= STEADY_SINCE
        ):
            # The timing is unchanged, so keep the version and the next tick. A TICK that the leader
            # has already proposed then remains valid. Releases before the state version
            # STEADY_SINCE do not do this, and all nodes must apply the same rule.
            after = after._replace(
                version=before.version, next_s=before.next_s, offset_s=before.offset_s
            )
        if wanted.rule:
            self.set(key, after)
        else:
            self.set(key, None)
        if executor.journal is not None:
            executor.journal.append((self.set, key, before))
        return OK, b""

    @handles(Operation.SCHEDULES)
    def _prepare_list(self, command: bytes) -> Prepared:
        """Prepare a page of schedules, without their messages."""
        return prepare_page(
            self._executor,
            self.keys,
            *schedules.decode_schedules(command),
            lambda key: schedules.encode_row(self.by_key[key]._replace(message=b"")),
        )

    @handles(Operation.SCHEDULE_GET)
    def _prepare_get(self, command: bytes) -> Prepared:
        """Prepare a page that has only the requested schedule, or no row if it does not exist."""
        keys = SortedSet()
        keys.add(schedules.decode_schedule_get(command))

        def encode_row(key: _Key) -> bytes:
            if key not in self.by_key:
                return b""
            return schedules.encode_row(self.by_key[key])

        return prepare_page(
            self._executor, keys, prefix=b"", after=START, limit=1, encode_row=encode_row
        )

    def tick(self, tick: Tick) -> int:
        """Execute the leader's TICK: enqueue the schedule's message, and set its next time to
        `tick.following_s`.

        Returns OK, or EMPTY if the TICK is out of date or would not move the time forward. If the
        enqueue is refused, the tick stays due and the status is that of the enqueue.
        """
        key = tick.queue, tick.name
        schedule = self.by_key.get(key)
        if (
            schedule is None
            or (schedule.version, schedule.next_s) != (tick.version, tick.next_s)
            or tick.following_s <= max(schedule.next_s, schedule.last_s)
        ):
            return EMPTY
        if tick.next_s:  # 0 if no tick is planned yet; the TICK then only sets the next time
            command = jobs.encode_send(schedules.send_of(schedule, tick.next_s))
            self._executor.begin_request()
            status, _ = self._executor.perform(command[_LENGTH_PREFIX_BYTES:])
            if status != OK:
                return status
        self.set(
            key,
            schedule._replace(
                last_s=tick.next_s or schedule.last_s,
                next_s=tick.following_s,
                offset_s=tick.offset_s,
            ),
        )
        return OK
