"""Random histories in which RECEIVE and SETTLE meet all other commands."""

from collections import deque

from raftnet.wire import commands, jobs, queuecommands, receives
from raftnet.wire.queuecommands import Setting
from raftnet.wire.receives import BATCH, LATE, Settle
from tests.machine.histories import Work
from tests.machine.jobhistories import JOB_LIMITS, JobHistoryCase, JobWork

_NAMES = (b"a", b"a", b"a", b"b", b"b", b"c", b"a.dead", b"a.dead", b"b.dead")
_SETTINGS = {
    Setting.GROUP_LIMIT: (1, 1, 1, 2, 0),
    Setting.DELIVERY_LIMIT: (1, 1, 2, 3, 0),
    Setting.MESSAGES_MAX: (0, 0, 3, 9),
    Setting.OVERFLOW: (0, 1),
    Setting.BYTES_MAX: (0,),
    Setting.TTL_MS: (0, 0, 200),
    Setting.LEASED_MAX: (0, 0, 3),
    Setting.RATE_PER_DAY: (0,),
    Setting.PAUSED: (0, 0, 0, 1),
}


class ReceiveWork(JobWork):
    """Random commands, half of which make or use batches and late receipts."""

    def __init__(self, seed: int, look, single_messages: bool = False):
        super().__init__(seed, look, single_messages)
        self._earlier = deque([(b"a", 1, 1)], maxlen=30)  # many were delivered again since

    def command(self, listed: bool = False) -> bytes:
        choose = self.random.choice
        if self.random.random() < 0.5:
            return super().command(listed)
        kind = choose(
            ["receive"] * 9
            + ["settle"] * 7
            + ["send_group"] * 5
            + ["nack", "release", "rules", "rules", "limit"]
            + ([] if listed else ["undone"] * 2)
        )
        return getattr(self, f"_{kind}")(choose(_NAMES))

    def waiting(self, queue: bytes) -> bytes:
        return self._receive(queue, 90) if self.random.random() < 0.6 else super().waiting(queue)

    def _receive(self, queue, wait_ms=0):
        choose = self.random.choice
        return receives.encode_receive(
            queue,
            choose((1, 2, 2, 3, 5)),
            wait_ms,
            choose((1, 1, 10, 10, 30, 30, 90, 90, 0)),
            choose((b"", b"me")),
            choose((LATE, LATE, BATCH, LATE | BATCH, LATE | BATCH)),
        )

    def _settle(self, other):
        choose, chance = self.random.choice, self.random.random
        leased, late = self.look().settled()
        self._earlier += [one for one in leased + late if one not in self._earlier]
        queue, *first = choose(choose((leased, leased, late, late, late, ())) or self._earlier)
        others = [one[1:] for one in (*leased, *late, *self._earlier) if one[0] == queue]
        receipts = [tuple(first), *(choose(others) for _ in range(choose((0, 0, 0, 1, 3))))]
        if chance() < 0.05:
            receipts.append((choose(receipts)[0], 0))
        return receives.encode_settle(
            Settle(
                other if chance() < 0.05 else queue,
                receipts,
                10**9 if chance() < 0.02 else choose((None, None, 0, 0, 1, 40)),
                choose((b"", b"no")),
            )
        )

    def _send_group(self, queue):
        choose = self.random.choice
        return jobs.encode_send(
            jobs.Send(
                queue,
                [self.body() for _ in range(choose((1, 2, 4)))],
                choose((0, 0, 0, 7)),
                ttl_ms=choose((0, 0, 0, 60)),
                group=choose((b"g", b"g", b"h", b"")),
            )
        )

    def _rules(self, queue):
        changed = self.random.sample(sorted(_SETTINGS), self.random.randint(1, 4))
        return queuecommands.encode_configure(
            queue, {setting: self.random.choice(_SETTINGS[setting]) for setting in changed}
        )

    def _undone(self, queue):
        """Return a transaction that is rolled back at its last command."""
        makers = self.random.choices((self._receive, self._settle, self._nack), (3, 2, 1), k=2)
        return commands.encode_execute(
            [*(make(queue) for make in makers), queuecommands.encode_ack([(0, 0)])]
        )


class ReceiveHistoryCase(JobHistoryCase):
    """Random work with both commands. One RECEIVE may make two dead letters."""

    limits = JOB_LIMITS | {"page_work_max": 27, "purge_count_max": 5, "settings_max": 6}

    def begin(self, seed: int, result_bytes_max: int = 4_000) -> Work:
        return ReceiveWork(seed, super().begin(seed, result_bytes_max).look, self.single_messages)
