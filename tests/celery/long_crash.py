"""Celery's chords with acks_late, while leaders and workers are killed and the quorum is lost.

    python -m tests.celery.long_crash [--seed N] [--tasks N] [--outage SECONDS] [--lease SECONDS]

Every chord's body must get the right values. A task may run twice only if it was delivered again,
or if the task that published it was. A message may be delivered again only if a worker was killed
while it held the message, or if the lease ended in the outage. The workers that live through the
outage must continue by themselves, and a task that runs for ten leases must run once.
"""

import argparse
import collections
import json
import random
import time

from celery import chord

from raftnet.client import Client
from tests.celery import shop
from tests.celery.project import LIMIT_S, Project, kill, url_of, wait_until_empty
from tools.processes import LocalCluster, wait_until

CHORD_SIZE = 9
WORKERS = 2
CONCURRENCY = 2
PREFETCH_MULTIPLIER = 4
LONG_TASK_LEASES = 10
FAULTS_END_AT = 0.7  # of the tasks
GATED_FROM = 0.9  # of the chords; these cannot end before the outage has begun


class CrashTest:
    def __init__(self, arguments, cluster, project):
        self.arguments = arguments
        self.cluster = cluster
        self.project = project
        self.chance = random.Random(arguments.seed)
        self.workers = []
        self.killed_workers = 0

    def run(self):
        chords = self.arguments.tasks // (CHORD_SIZE + 1)
        results = [self.publish_chord(number, chords) for number in range(chords)]
        self.workers = [self.start_worker() for _ in range(WORKERS)]
        faults = [self.kill_leader, self.kill_worker] * self.arguments.kills
        self.chance.shuffle(faults)
        faults.append(self.lose_quorum)
        for place, fault in enumerate(faults, 1):
            share = FAULTS_END_AT * place / len(faults)
            self.project.wait_for_notes(int(share * self.arguments.tasks))
            fault()

        runs_before = len(self.project.notes())
        for number, result in enumerate(results):
            values = result.get(LIMIT_S)
            assert values == [f"{number}.{place}" for place in range(CHORD_SIZE)], values
        with Client(self.cluster.endpoint) as client:
            wait_until_empty(client.queue("celery"))
            assert not client.queue("celery.dead").size().messages
        runs = [shop.Run(**json.loads(line)) for line in self.project.notes()]
        assert runs_before < len(runs), "all tasks had run before the outage ended"
        self.check_repeats(runs, chords)
        self.check_long_task()

    def publish_chord(self, number, chords):
        gate = None
        if number >= GATED_FROM * chords:
            gate = "outage"
        members = [shop.record.si(f"{number}.{place}", gate) for place in range(CHORD_SIZE)]
        return chord(members, shop.record_body.s(f"{number}.body")).delay()

    def start_worker(self):
        return self.project.start_worker(concurrency=CONCURRENCY)

    def kill_leader(self):
        leader = self.cluster.leader()
        leader.kill()
        self.cluster.leader()
        leader.start()

    def kill_worker(self):
        kill(self.workers.pop(self.chance.randrange(WORKERS)))
        self.killed_workers += 1
        self.workers.append(self.start_worker())

    def lose_quorum(self):
        self.cluster.start()
        replies = self.project.app.control.ping
        wait_until(lambda: len(replies(limit=WORKERS)) == WORKERS, LIMIT_S, "all workers are up")
        for node in self.chance.sample(self.cluster.nodes, 2):
            node.kill()
        self.project.open_gate("outage")
        time.sleep(self.arguments.outage)
        self.cluster.start()

    def check_repeats(self, runs, chords):
        by_name = collections.defaultdict(list)
        for run in runs:
            by_name[run.name].append(run)
        assert len(by_name) == chords * (CHORD_SIZE + 1)

        redelivered_chords = {run.name.partition(".")[0] for run in runs if run.is_redelivered}
        for name, its_runs in by_name.items():
            first_deliveries = sum(not run.is_redelivered for run in its_runs)
            may_be_republished = (
                name.endswith(".body") and name.partition(".")[0] in redelivered_chords
            )
            assert first_deliveries <= 1 or may_be_republished, its_runs

        # A worker holds its prefetch, and as many acknowledgements may be on their way.
        held_max = 2 * CONCURRENCY * PREFETCH_MULTIPLIER
        redeliveries = sum(run.is_redelivered for run in runs)
        assert redeliveries <= (self.killed_workers + WORKERS) * held_max, redeliveries
        print(
            f"{len(by_name)} tasks, {self.killed_workers} killed workers: none lost, "
            f"{redeliveries} redelivered, {len(runs) - len(by_name)} repeated"
        )

    def check_long_task(self):
        """Also show that each worker has recovered."""
        assert all(worker.poll() is None for worker in self.workers), self.project.log()
        self.project.forget_notes()
        tasks = WORKERS * CONCURRENCY * PREFETCH_MULTIPLIER  # so that every process gets one
        results = [shop.note.delay(str(number), "gate") for number in range(tasks)]
        self.project.wait_for_notes(WORKERS * CONCURRENCY)
        time.sleep(LONG_TASK_LEASES * self.arguments.lease)
        self.project.open_gate("gate")
        for result in results:
            result.get(LIMIT_S)
        with Client(self.cluster.endpoint) as client:
            wait_until_empty(client.queue("celery"))
        assert len(self.project.notes()) == tasks, self.project.notes()
        print(f"{tasks} tasks were held for {LONG_TASK_LEASES} leases, and each ran once")


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 31))
    parser.add_argument("--tasks", type=int, default=5000)
    parser.add_argument("--kills", type=int, default=4, help="of leaders, and of workers")
    parser.add_argument("--outage", type=float, default=60, help="seconds without a quorum")
    parser.add_argument("--lease", type=float, default=10)
    parser.add_argument("--timeout", type=float, default=5, help="the option timeout_s")
    arguments = parser.parse_args()
    print(f"seed {arguments.seed}")

    options = {"lease_s": arguments.lease, "timeout_s": arguments.timeout}
    with (
        LocalCluster(3) as cluster,
        Project(
            url_of(cluster.start()),
            broker_transport_options=options,
            task_acks_late=True,
            worker_prefetch_multiplier=PREFETCH_MULTIPLIER,
        ) as project,
    ):
        try:
            CrashTest(arguments, cluster, project).run()
        except BaseException:
            print(project.log())
            raise


if __name__ == "__main__":
    main()
