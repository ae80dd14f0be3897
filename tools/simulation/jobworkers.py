"""A simulated worker that also uses groups, limits, results, topics and schedules."""

from typing import Any

from raftnet.client.core.session import Refusal
from raftnet.wire import commands, jobs, kvcommands, queuecommands, restores, schedules, topics
from raftnet.wire.commands import Status
from raftnet.wire.operations import Operation
from raftnet.wire.pages import START, Cursor
from raftnet.wire.queuecommands import SETTING_SINCE, Setting
from raftnet.wire.schedules import Schedule
from tools.simulation.calendars import CRONS, INTERVALS, ZONE
from tools.simulation.workers import SimulatedWorker

TOPIC = b"news"
_SUBSCRIBERS = (b"jobs", b"mail")
# By seed, the start of situations that random commands seldom reach: a subscriber that is a topic
# itself and must not forward its copies, and a busy queue with few leases.
_OPENINGS: tuple[list[bytes], ...] = (
    [
        topics.encode_subscribe(b"graves", TOPIC),
        topics.encode_subscribe(b"graves", b"graves"),
        topics.encode_subscribe(b"mail", b"graves"),
    ],
    [],
    [queuecommands.encode_configure(b"jobs", {Setting.LEASED_MAX: 3})],
    [],
)
_GROUPS = (b"", b"g", b"g", b"g", b"h", b"h", b"i")
_PER_SECOND = 86_400
_LIMITS = {
    Setting.GROUP_LIMIT: (1, 1, 1, 1, 2, 3, 0),
    Setting.LEASED_MAX: (0, 0, 0, 2, 5, 9),
    Setting.RATE_PER_DAY: (0, 0, _PER_SECOND, 3 * _PER_SECOND, 20 * _PER_SECOND),
}
_WORK = (
    ("enqueue_tagged", 36),
    ("ack_with", 24),
    ("lease", 10),
    ("dequeue", 4),
    ("limit", 5),
    ("subscribe", 4),
    ("schedule", 4),
    ("job_key", 3),
    ("WAIT", 4),
)
# Only every seventh seed has this work, because a paused queue exercises little else.
_RARE_EVERY, _RARE_WORDS = 7, ("pause",) * 12 + ("get_schedule",) * 6
# Imports are rare too. They have the seeds 15, 34, 53 and so on.
_IMPORTS_EVERY, _IMPORTS_FIRST, _IMPORT_WORDS = 19, 15, ("restore",) * 15


class JobWorker(SimulatedWorker):
    """A worker whose first request uses all five features, so that even short runs do."""

    WORDS = (*SimulatedWorker.WORDS, *(word for word, share in _WORK for _ in range(share)))
    SINGLE_WORDS = tuple(word for word in WORDS if word.islower())

    def __init__(self, cluster: Any, number: int) -> None:
        self._has_begun = False
        # Only another rule gives a schedule a new version, which a TICK in flight must notice.
        self._first_rule = b"every 3s" if number % 2 else b"every 2s"
        if cluster.seed % _RARE_EVERY == 0:
            self.WORDS += _RARE_WORDS
            self.SINGLE_WORDS += _RARE_WORDS
        if cluster.seed % _IMPORTS_EVERY == _IMPORTS_FIRST:
            self.WORDS += _IMPORT_WORDS
            self.SINGLE_WORDS += _IMPORT_WORDS
        super().__init__(cluster, number)

    def _next(self) -> None:
        if self._has_begun or self.stopping:
            super()._next()
            return
        self._request(
            [
                *(topics.encode_subscribe(queue, TOPIC) for queue in _SUBSCRIBERS),
                *_OPENINGS[self.cluster.seed % len(_OPENINGS)],
                queuecommands.encode_configure(b"mail", {Setting.RATE_PER_DAY: 3 * _PER_SECOND}),
                schedules.encode_schedule(self._definition(TOPIC, b"first", self._first_rule)),
                jobs.encode_send(jobs.Send(b"mail", self._messages(), group=b"g", keep_ms=5_000)),
                jobs.encode_send(jobs.Send(TOPIC, self._messages(), group=b"g")),
                commands.encode_dequeue(b"mail", 1),
            ]
        )

    def unschedule(self, keys: list[Cursor]) -> None:
        """Remove these schedules, so that the cluster can come to rest."""
        self._request([schedules.encode_schedule(Schedule(*key)) for key in keys])

    def _request(self, pieces: list[bytes]) -> None:
        self.idle = False
        for piece in pieces:
            self._submit(piece)
        self._send()

    def _session_ended(self, refusal: Refusal) -> None:
        self._expect(ZONE in refusal.text, refusal)  # this leader lacks the zone
        self._unanswered.clear()

    def _learn_from(self, command: bytes, status: int, payload: bytes) -> None:
        if command[0] == Operation.SCHEDULE and status != Status.UNKNOWN:
            self._has_begun = True  # the cluster has reached the state version for it
        super()._learn_from(command, status, payload)

    # --- commands

    def _target(self) -> bytes:
        return TOPIC if self.scheduler.chance(30) else self._queue()

    def _enqueue(self) -> bytes:
        return commands.encode_enqueue(self._target(), self._messages())

    def _enqueue_tagged(self) -> bytes:
        chance, randint = self.scheduler.chance, self.scheduler.randint
        queue, messages = self._target(), self._messages()
        is_job = chance(3 if queue == TOPIC else 50)
        return jobs.encode_send(
            jobs.Send(
                queue,
                messages,
                self._pick((0, 0, 0, 1, 7)),
                randint(1, 1_500) if chance(15) else 0,
                randint(50, 3_000) if chance(25) else 0,
                [b"j%d" % randint(0, 30) for _ in messages] if chance(30) else None,
                self._pick(_GROUPS),
                randint(50, 5_000) if is_job else 0,
            )
        )

    def _restore(self) -> bytes:
        chance, randint = self.scheduler.chance, self.scheduler.randint
        options = restores.RestoreOptions(
            self._queue(),
            group=self._pick(_GROUPS),
            priority=self._pick((0, 0, 0, 7)),
            ttl_ms=randint(50, 3_000) if chance(25) else 0,
            keep_ms=randint(50, 5_000) if chance(30) else 0,
        )
        if chance(30):
            options = options._replace(queue=b"graves", origin=options.queue, reason=b"why")
        elif chance(20):
            options = options._replace(delay_ms=randint(1, 1_500))
        else:
            options = options._replace(delivered=chance(50))
        return restores.encode_restore(options, self._messages())

    def _ack_with(self) -> bytes:
        return jobs.encode_ack_with(
            self._held()[0], self._pick((b"", self.name.encode())), self.scheduler.chance(20)
        )

    def _limit(self) -> bytes:
        setting = self._pick(list(_LIMITS))
        return queuecommands.encode_configure(
            self._queue(), {setting: self._pick(_LIMITS[setting])}
        )

    def _pause(self) -> bytes:
        if self.cluster.job_invariants.machine.state_version < SETTING_SINCE[Setting.PAUSED]:
            return self._limit()
        return queuecommands.encode_configure(
            self._queue(), {Setting.PAUSED: int(self.scheduler.chance(45))}
        )

    def _subscribe(self) -> bytes:
        chance = self.scheduler.chance
        if chance(75):
            queue = self._pick((*_SUBSCRIBERS, b"graves"))
            return topics.encode_subscribe(queue, TOPIC, chance(75))
        return topics.encode_subscribe(
            self._pick((b"mail", b"mail", b"graves")), b"mail", chance(60)
        )

    def _schedule(self) -> bytes:
        queue, name = self._pick((TOPIC, b"jobs")), self._pick((b"first", b"second"))
        if self.scheduler.chance(30):
            return schedules.encode_schedule(Schedule(queue, name))
        rule = self._pick(list(self._pick((INTERVALS, CRONS))))
        return schedules.encode_schedule(self._definition(queue, name, rule))

    def _get_schedule(self) -> bytes:
        return schedules.encode_schedule_get(
            self._pick((TOPIC, b"jobs")), self._pick((b"first", b"second"))
        )

    def _definition(self, queue: bytes, name: bytes, rule: bytes) -> Schedule:
        zone = ZONE if rule in CRONS and self.scheduler.chance(70) else "UTC"
        return Schedule(
            queue,
            name,
            rule,
            zone.encode(),
            self._pick((b"", b"g")),
            ttl_ms=self._pick((0, 1_000, 1_000)),
            message=name + b" {tick}",
        )

    def _job_key(self) -> bytes:
        """Return a command that reads or changes the key of a job that it may hold."""
        key = jobs.job_key(self._queue(), self.receipts[-1][0] if self.receipts else 1)
        return self._pick(
            (
                kvcommands.encode_kv_get(key),
                kvcommands.encode_kv_delete(key),
                kvcommands.encode_kv_put(key, b"mine", self._ttl_ms()),
            )
        )

    def _look_command(self) -> bytes:
        if self.scheduler.chance(75):
            return super()._look_command()
        prefix, limit = self._pick((b"", b"", b"mail")), self.scheduler.randint(1, 4)
        after = self._pick((START, START, (b"jobs", b"first")))
        return self._pick(
            (
                topics.encode_subscriptions(prefix, self.scheduler.chance(50), after, limit),
                schedules.encode_schedules(prefix, after, limit),
                kvcommands.encode_kv_list(self._queue() + b"/jobs/", b"", limit),
            )
        )
