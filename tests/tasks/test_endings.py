"""Each cause of an attempt's end with each policy, in real pools. long_django_endings.py runs the
same table for Django."""

import os
import signal
import unittest

from tests.tasks import endingtasks
from tests.thorough import only_thorough
from tests.workers.pools import LIMIT_S, PoolCase

QUEUE, OWN, DEAD = "the queue's backoff", "the task's backoff", "dead"
AGAIN, FREE = "attempt 2", "attempt 1"  # it runs again at once
FAILURE = [QUEUE, DEAD, DEAD, OWN, DEAD]
# The columns: no option; retries=0; attempts=1; attempts=2 with a backoff; retry_on=OSError.
TABLE = {
    "return": ["done"] * 5,
    "exit 0": ["done"] * 5,
    "bad result": [DEAD] * 5,
    "Reject": [DEAD] * 5,
    "OSError": [QUEUE, DEAD, DEAD, OWN, QUEUE],
    "KeyError": FAILURE,
    "exit 3": FAILURE,
    "StopIteration": FAILURE,
    "own Cancelled": FAILURE,
    "own CancelledError": FAILURE,
    "soft limit": FAILURE,
    "Retry": ["5 s", "5 s", DEAD, "5 s", "5 s"],
    "full": ["2 s, free", "2 s, free", DEAD, "2 s", "2 s, free"],
    "cancel": ["cancelled"] * 5,
    "lost lease": [AGAIN, AGAIN, DEAD, AGAIN, AGAIN],
    "time limit": [QUEUE, QUEUE, DEAD, OWN, QUEUE],
    "crash": [QUEUE, QUEUE, DEAD, OWN, QUEUE],
    "bystander": [FREE, FREE, DEAD, AGAIN, FREE],
    "shutdown": [AGAIN, AGAIN, DEAD, AGAIN, AGAIN],
}


class EndingsCase(PoolCase):
    target, setup = "tests.tasks.endingtasks:app", None

    def body(self, function, name, arguments):
        return endingtasks.TASKS[function, name].bind(*arguments).body()

    def check(self, function, **sizes):
        self.queue.configure(delivery_limit=5, backoff="1h", backoff_max="1h")
        self.pool = self.start_pool(self.target, setup=self.setup, lease_s=0.6, grace_s=1, **sizes)
        shares = "concurrency" in sizes
        for cause, expected in TABLE.items():
            if cause == "bystander" and not shares:
                continue
            with self.subTest(cause):
                limit = cause if cause in endingtasks.LIMITS else ""
                (ids,) = self.client.execute(
                    [
                        {
                            "enqueue": "jobs",
                            "keep": "1d",
                            "messages": [
                                self.body(function, f"{number}{limit}", [cause, shares])
                                for number in range(len(expected))
                            ],
                        }
                    ]
                )
                self.bring_about(cause, ids)
                self.until(
                    lambda: not ((found := self.queue.describe()).ready or found.leased),
                    "the attempts end",
                )
                self.assertEqual([self.outcome(id) for id in ids], expected)

    def pid_of(self, id):
        return int(self.until(lambda: self.client.kv_get(f"pid/{id}"), "the job starts").value)

    def bring_about(self, cause, ids):
        if cause not in ("cancel", "lost lease", "crash", "bystander", "shutdown"):
            return
        pids = set(map(self.pid_of, ids))
        if cause == "cancel":
            self.queue.cancel(ids, running=True)
        elif cause == "lost lease":
            self.client.nack([(each.id, each.delivery) for each in self.queue.leases()[1]], 0)
            self.until(
                lambda: (
                    sum(each["outcome"] == "lease expired" for each in self.logged()) == len(ids)
                ),
                "the first runs notice it",
            )
        elif cause == "crash":
            for pid in pids:
                os.kill(pid, getattr(signal, "SIGKILL", signal.SIGTERM))
        elif cause == "bystander":
            stubborn = self.queue.submit(self.body(endingtasks.plain, "0", [cause, False]))
            self.pid_of(stubborn.id)
            stubborn.cancel(running=True)
        else:
            self.pool.stop()
            self.pool.ended.result(LIMIT_S)
            self.start_pool(self.target, setup=self.setup)

    def outcome(self, id):
        state, data = self.queue.job(id).outcome(0)
        if state == "done":
            return self.queue.job(id).result() or "done"
        if state == "failed":
            return DEAD if self.client.queue("jobs.dead").inspect(id=id)[1] else data.decode()
        now_ms, (message,) = self.queue.inspect(id=id)
        seconds = (message.due_ms - now_ms) / 1000
        return (QUEUE if seconds == 3600 else OWN if 60 <= seconds <= 75 else f"{seconds:g} s") + (
            "" if message.deliveries else ", free"
        )


class Endings(EndingsCase):
    @only_thorough
    def test_plain_tasks(self):
        self.check(endingtasks.plain, processes=5)

    def test_threaded_tasks(self):
        self.check(endingtasks.plain, concurrency=6)

    @only_thorough
    def test_async_tasks(self):
        self.check(endingtasks.awaiting, concurrency=6)


if __name__ == "__main__":
    unittest.main()
