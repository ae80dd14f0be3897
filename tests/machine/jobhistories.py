"""Random histories that also use groups, limits, results, topics and schedules."""

from raftnet.wire import (
    commands,
    jobs,
    kvcommands,
    queuecommands,
    requests,
    schedules,
    topics,
)
from raftnet.wire.queuecommands import Setting
from raftnet.wire.schedules import Schedule, Tick
from tests.machine.histories import LIMITS, QUEUES, HistoryCase, Work

TOPIC = b"t"
JOB_LIMITS = LIMITS | {
    "served_per_entry_max": 2,
    "subscribers_max": 3,
    "subscriptions_max": 5,
    "keys_max": 14,
    "copies_per_request_max": 9,
    "schedules_max": 3,
    "schedule_message_bytes_max": 25,
    "listings_per_request_max": 2,
}
_NAMES = (b"a", b"a", b"b", b"b", b"c", TOPIC, *QUEUES)
_GROUPS = (b"", b"g", b"g", b"g", b"h", b"hh")
_PER_MS = 86_400_000  # a rate of one delivery in each millisecond
_SETTINGS = {
    Setting.GROUP_LIMIT: (1, 1, 1, 2, 3, 0),
    Setting.LEASED_MAX: (0, 0, 1, 2),
    Setting.RATE_PER_DAY: (0, 0, 0, _PER_MS // 7, _PER_MS // 30, _PER_MS // 130),
}


class JobWork(Work):
    """Random commands, half of which are for the five features."""

    def command(self, listed: bool = False) -> bytes:
        choose = self.random.choice
        if self.random.random() < 0.5:
            return super().command(listed)
        kind = choose(
            ["send"] * 12
            + ["ack_with"] * 4
            + ["lease"] * 3
            + ["subscribe"] * 2
            + ["limit", "limit", "schedule", "job_key", "listing", "dequeue", "release"]
            + ["cancel", "cancel", "promote"] * self.single_messages
        )
        return getattr(self, f"_{kind}")(choose(_NAMES))

    def _send(self, queue):
        choose = self.random.choice
        bodies = [self.body() for _ in range(choose((1, 1, 2, 3, 4)))]
        ids = [choose((b"", b"", b"", b"", b"1", b"2")) for _ in bodies]
        return jobs.encode_send(
            jobs.Send(
                queue,
                bodies,
                choose((0, 0, 0, 1, 7)),
                choose((0, 0, 0, 0, 5, 40)),
                choose((0, 0, 0, 10, 60)),
                ids,
                choose(_GROUPS),
                choose((0, 0, 0, 15, 80)),
            )
        )

    def _ack_with(self, _):
        return jobs.encode_ack_with(
            self._receipts()[0],
            self.body()[: self.random.randint(22, 25)],
            self.random.random() < 0.3,
        )

    def _limit(self, queue):
        changed = self.random.sample(sorted(_SETTINGS), self.random.randint(1, 3))
        return queuecommands.encode_configure(
            queue, {setting: self.random.choice(_SETTINGS[setting]) for setting in changed}
        )

    def _subscribe(self, queue):
        choose = self.random.choice
        topic = choose((TOPIC, TOPIC, TOPIC, queue, b"c"))
        return topics.encode_subscribe(
            queue, topic, self.random.random() < (0.7 if topic == TOPIC else 0.2)
        )

    def _schedule(self, _):
        choose = self.random.choice
        queue, name = choose((b"a", TOPIC)), choose((b"n", b"o"))
        if self.random.random() < 0.5:
            return schedules.encode_schedule(Schedule(queue, name, choose((b"", b"every 1s"))))
        return schedules.encode_schedule(
            Schedule(
                queue,
                name,
                b"* * * * *",
                b"UTC",
                choose(_GROUPS),
                choose((0, 0, 0, 1, 8)),
                choose((0, 20)),
                choose((b"{tick}", b"{tick} {tick}", self.body())),
            )
        )

    def _job_key(self, queue):
        key = jobs.job_key(queue[:9], self._receipts()[0][0])
        return self.random.choice(
            (
                kvcommands.encode_kv_get(key),
                kvcommands.encode_kv_delete(key),
                kvcommands.encode_kv_put(key, b"v", 20),
            )
        )

    def _listing(self, _):
        choose = self.random.choice
        prefix, limit = choose((b"", b"", b"a", TOPIC)), choose((0, 1, 2, 9, 9))
        after = choose(((b"", b""), (b"", b""), (b"a", b"n"), (TOPIC, b"a")))
        return choose(
            (
                topics.encode_subscriptions(prefix, choose((False, True)), after, limit),
                schedules.encode_schedules(prefix, after, limit),
            )
        )


class JobHistoryCase(HistoryCase):
    """Random work with the five features, with crowds of waiters and the leader's ticks."""

    limits = JOB_LIMITS

    def begin(self, seed: int, result_bytes_max: int = 4_000) -> Work:
        return JobWork(seed, super().begin(seed, result_bytes_max).look, self.single_messages)

    def more_requests(self, work: Work) -> list[bytes]:
        chance, bodies = work.random, []
        if chance.random() < 0.2:
            queue = chance.choice(_NAMES)
            for _ in range(chance.choice((1, 2, 6))):
                self.sessions += 1
                bodies.append(
                    requests.encode_request(b"%016d" % self.sessions, 1, 0, [work.waiting(queue)])
                )
        internal = [
            self._tick(chance, schedule)
            for schedule in self.machine.executor.schedules.by_key.values()
            if chance.random() < 0.15
        ]
        internal += [
            commands.encode_cancel(session, first)
            for session, first, _ in self.machine.waits()
            if chance.random() < 0.02
        ]
        if internal:
            bodies.append(requests.encode_request(requests.INTERNAL_SESSION, 0, 0, internal))
        return bodies

    def _tick(self, chance, schedule: Schedule) -> bytes:
        """Return a TICK that is usually right, and sometimes stale or not rising."""
        return schedules.encode_tick(
            Tick(
                schedule.queue,
                schedule.name,
                schedule.version - (chance.random() < 0.1),
                schedule.last_s if chance.random() < 0.1 else schedule.next_s,
                max(schedule.next_s, schedule.last_s) + chance.choice((0, 1, 1, 5, 60)),
                chance.choice((0, -3600)),
            )
        )
