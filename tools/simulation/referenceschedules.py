"""The reference model of schedules. It shares no code with raftnet/machine."""

from raftnet.config import MachineConfig, WireConfig
from raftnet.wire import schedules
from raftnet.wire.jobs import Send
from raftnet.wire.pages import START, Cursor
from raftnet.wire.schedules import Schedule, Tick
from tools.simulation.referenceenqueues import ReferenceEnqueues
from tools.simulation.referencerequest import EMPTY, OK, Prepared, Result, over_limit

_DEFINITION = slice(Schedule._fields.index("version"))  # the fields that a client sets


class ReferenceSchedules(ReferenceEnqueues):
    """All schedules. The model reads neither a rule nor a clock: the leader does."""

    def __init__(self, config: MachineConfig, wire: WireConfig) -> None:
        super().__init__(config, wire)
        self.schedules: dict[Cursor, Schedule] = {}  # by queue and name

    def prepare_schedule(self, command: bytes) -> Prepared:
        """Prepare a SCHEDULE."""
        wanted = schedules.decode_schedule(command)
        if len(wanted.message) > self.config.schedule_message_bytes_max:
            return over_limit(b"schedule_message_bytes_max")
        if wanted.priority >= self.config.priorities:
            return over_limit(b"priorities")
        if wanted.ttl_ms > self.config.ttl_ms_max:
            return over_limit(b"ttl_ms_max")

        def perform() -> Result:
            key = wanted.queue, wanted.name
            if not wanted.rule:
                return (OK, b"") if self.schedules.pop(key, None) else EMPTY
            before = self.schedules.get(key)
            if before is None and len(self.schedules) >= self.config.schedules_max:
                return self.text(*over_limit(b"schedules_max"))
            if before is not None and before[_DEFINITION] == wanted[_DEFINITION]:
                return EMPTY
            if (
                before is not None
                and before.rule == wanted.rule
                and before.zone == wanted.zone
                and self.state_version >= 5
            ):
                self.schedules[key] = before._replace(
                    group=wanted.group,
                    priority=wanted.priority,
                    ttl_ms=wanted.ttl_ms,
                    message=wanted.message,
                )
            else:
                self.schedules[key] = wanted._replace(
                    version=self.index, last_s=before.last_s if before else 0
                )
            return OK, b""

        return OK, perform

    def prepare_schedules(self, command: bytes) -> Prepared:
        """Prepare a SCHEDULES."""
        prefix, after, limit = schedules.decode_schedules(command)
        return self.page(
            lambda: {
                key: schedules.encode_row(schedule._replace(message=b""))
                for key, schedule in self.schedules.items()
                if schedule.queue.startswith(prefix)
            },
            after,
            limit,
        )

    def prepare_schedule_get(self, command: bytes) -> Prepared:
        """Prepare a SCHEDULE_GET."""
        wanted = schedules.decode_schedule_get(command)
        return self.page(
            lambda: {
                key: schedules.encode_row(schedule)
                for key, schedule in self.schedules.items()
                if key == wanted
            },
            START,
            1,
        )

    def tick(self, tick: Tick) -> int:
        """Execute the leader's TICK, and return its status."""
        schedule = self.schedules.get((tick.queue, tick.name))
        if (
            schedule is None
            or schedule.version != tick.version
            or schedule.next_s != tick.next_s
            or tick.following_s <= schedule.next_s
            or tick.following_s <= schedule.last_s
        ):
            return EMPTY[0]
        if schedule.next_s:
            self.begin_request()
            body = schedule.message.replace(b"{tick}", str(schedule.next_s).encode())
            status, action = self.checked_send(
                Send(
                    schedule.queue,
                    [body],
                    schedule.priority,
                    ttl_ms=schedule.ttl_ms,
                    group=schedule.group,
                )
            )
            if not isinstance(action, bytes):
                status, _ = action()
            if status != OK:
                return status
            schedule = schedule._replace(last_s=schedule.next_s)
        self.schedules[tick.queue, tick.name] = schedule._replace(
            next_s=tick.following_s, offset_s=tick.offset_s
        )
        return OK
