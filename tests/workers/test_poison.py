"""A poison message, which kills whoever takes it, with real nodes and real consumers.

It must end in the dead letters, with what is known of each of its deliveries, and nobody else may
notice: no other message is delivered twice, and none waits for a poisoned lease to end.
"""

import os
import signal
import subprocess
import sys
import unittest

from raftnet.client import Client
from raftnet.wire.queueresults import Reason
from tests.support import forks, timelimits
from tests.thorough import only_thorough
from tests.workers.consumer import POISON
from tools.processes import ROOT, LocalCluster, die_with_parent, wait_until

setUpModule = forks.instead_of_starts

QUEUE = "jobs"
LIMIT = 3               # deliveries
PAUSE_S = 0.02          # that a consumer spends on a message
CONSUMERS = LIMIT + 1   # one is left
WAITING_MIN = 50        # messages: a consumer takes not even that many between two looks
WAIT_S = 30.0


class PoisonCase(unittest.TestCase):
    """A cluster, its consumers, and the checks of a run."""

    lease_s: float

    def setUp(self):
        self.cluster = LocalCluster(3)
        self.addCleanup(self.cluster.close)
        self.cluster.start()
        self.client = Client(self.cluster.addresses)
        self.addCleanup(self.client.close)
        self.processes: list[subprocess.Popen] = []
        self.addCleanup(self.stop)
        self.killed: list[int] = []         # process ids of those that the poison killed

    def start_consumer(self) -> subprocess.Popen:
        with open(os.path.join(self.cluster.directory, f"consumer-{len(self.processes)}.log"),
                  "wb") as log:
            process = subprocess.Popen(
                [sys.executable, "-m", "tests.workers.consumer", ",".join(self.cluster.addresses),
                 QUEUE, str(self.lease_s), str(PAUSE_S)],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=ROOT,
                preexec_fn=die_with_parent if sys.platform == "linux" else None)
        self.processes.append(process)
        return process

    def stop(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()

    def lines(self, number: int) -> list[list[str]]:
        """What the consumer with that number has said: [seconds, deliveries, message]."""
        with open(os.path.join(self.cluster.directory, f"consumer-{number}.log"),
                  encoding="utf-8") as log:
            return [line.split() for line in log.read().splitlines()]

    def begin(self) -> int:
        """Start the consumers and enqueue messages, the poison last; returns its id."""
        self.queue = self.client.queue(QUEUE)
        self.queue.configure(delivery_limit=LIMIT)
        self.sent = [f"before-{number}" for number in range(50)]
        for _ in range(CONSUMERS):
            self.start_consumer()
        wait_until(lambda: self.queue.describe().waiting == CONSUMERS, WAIT_S, "all have started")
        return self.queue.enqueue_batch([*self.sent, POISON])[-1]

    def note_deaths(self) -> int:
        """Returns how many consumers the poison has killed."""
        for place, process in enumerate(self.processes):
            if process.poll() is not None and process.pid not in self.killed:
                self.assertEqual(process.returncode, -signal.SIGKILL, self.lines(place))
                self.killed.append(process.pid)
        return len(self.killed)

    def enqueue(self, count: int) -> None:
        texts = [f"job-{len(self.sent) + number}" for number in range(count)]
        self.queue.enqueue_batch(texts)
        self.sent.extend(texts)

    def is_buried(self) -> bool:
        return self.client.queue(f"{QUEUE}.dead").size().messages > 0

    def check_letter(self) -> list[int]:
        """Where it came from, who took it when, and how each delivery ended. Returns how long each
        delivery lasted, in ms."""
        _, (letter,) = self.client.queue(f"{QUEUE}.dead").inspect()
        self.assertEqual((letter.message, letter.origin), (POISON.encode(), QUEUE.encode()))
        history = letter.history
        self.assertEqual([event.reason for event in history], [Reason.LEASE_EXPIRED] * LIMIT)
        self.assertEqual([event.deliveries for event in history], list(range(1, LIMIT + 1)))
        self.assertEqual([int(event.consumer.rpartition(b":")[2]) for event in history],
                         self.killed[:LIMIT])
        indexes = [event.index for event in history]
        self.assertEqual(indexes, sorted(set(indexes)))
        for earlier, later in zip(history, history[1:]):
            self.assertLessEqual(earlier.ended_ms, later.taken_ms)
        entries = {entry.index for entry in self.client.log()}
        self.assertLessEqual(set(indexes), entries)
        return [event.ended_ms - event.taken_ms for event in history]

    def check_others(self) -> tuple[list[float], list[float]]:
        """Each was delivered once. Returns the times of the poison's deliveries, and of theirs."""
        wait_until(lambda: not self.queue.describe().held_bytes, WAIT_S, "all else is done")
        lines = [line for number in range(len(self.processes)) for line in self.lines(number)]
        others = [line for line in lines if line[2] != POISON]
        self.assertEqual(sorted(line[2] for line in others), sorted(self.sent))
        self.assertEqual({line[1] for line in others}, {"1"})
        taken = sorted(float(line[0]) for line in lines if line[2] == POISON)
        self.assertEqual(len(taken), LIMIT)
        return taken, sorted(float(line[0]) for line in others)


@only_thorough
class PoisonTest(PoisonCase):
    """A lease expires only when the test shortens it."""

    lease_s = 600.0

    def test_it_is_buried_with_its_history_and_the_others_go_on(self):
        poison = self.begin()
        for delivery in range(1, LIMIT + 1):
            wait_until(lambda: self.note_deaths() == delivery, WAIT_S, "a consumer is killed")
            self.enqueue(3 * CONSUMERS)
            wait_until(lambda: (found := self.queue.describe()).ready + found.leased == 1,
                       WAIT_S, "all others are done while the poison is leased")
            (lease,) = self.queue.leases()[1]
            self.assertEqual((lease.id, lease.deliveries), (poison, delivery))
            self.client.extend([lease[:2]], 0.001)
        wait_until(self.is_buried, WAIT_S, "the poison is a dead letter")
        self.check_others()
        self.check_letter()


@timelimits.only_measured
class TimedPoisonTest(PoisonCase):
    """Leases of one second, which healthy consumers have to meet."""

    lease_s = 1.0

    def test_the_others_are_delivered_all_the_time(self):
        def buried() -> bool:
            """Looks after the consumers and keeps the queue filled, until the poison is buried."""
            self.note_deaths()
            if self.queue.size().messages < WAITING_MIN:
                self.enqueue(WAITING_MIN)
            return self.is_buried()

        self.begin()
        wait_until(buried, WAIT_S, "the poison is a dead letter")
        taken, times = self.check_others()
        self.assertEqual(self.check_letter(), [1000 * self.lease_s] * LIMIT)
        for begin in taken:
            end = begin + self.lease_s
            during = [at for at in times if begin <= at <= end]
            gaps = [later - earlier for earlier, later in zip([begin, *during], [*during, end])]
            timelimits.at_most("poison: longest gap between other deliveries", max(gaps),
                               0.8 * self.lease_s, "s")
            timelimits.at_least("poison: other deliveries during one of its leases", len(during),
                                2 * CONSUMERS + 1)


if __name__ == "__main__":
    unittest.main()
