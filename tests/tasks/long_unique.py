"""Unique calls from several processes, which are killed while workers run the jobs."""

import random
import time
from subprocess import PIPE

from tests.tasks.realtasks import LIMIT_S, RealCase, start_time
from tests.thorough import runs

PRODUCER = """
import os, sys, time
from tests.tasks.realtasks import start_time
print(flush=True), input()
for _ in range(int(sys.argv[1])):
    os.write(1, b"%d %d\\n" % (time.monotonic_ns(), start_time.using(unique="a").enqueue().id))
"""
EDITOR = """
import os, random, sys
from tests.tasks.realtasks import save
print(flush=True), input()
for _ in range(int(sys.argv[1])):
    text = random.choice("AB")
    job = save.using(unique="a", delay=random.choice((0, 0.02))).enqueue(text, text == "A")
    os.write(1, f"{job.id} {text}\\n".encode())
"""


class UniqueTest(RealCase):
    def producers(self, calls, program=PRODUCER):
        found = [self.spawn("-c", program, str(calls), stdin=PIPE, stdout=PIPE) for _ in range(8)]
        for each in found:
            each.stdout.readline()
        for each in found:
            print(file=each.stdin, flush=True)
        return found

    def test_200_calls_make_one_job(self):
        ids = [int(line.split()[1]) for each in self.producers(25) for line in each.stdout]
        (message,) = self.queue.dequeue_many(200)
        self.assertEqual(ids, [message.id] * 200)

    def test_a_run_starts_after_each_acknowledged_call(self):
        self.pool(), self.pool("--concurrency", "4")
        chance, task = random.Random(1), start_time.using(unique="a")
        task.enqueue().result(LIMIT_S)
        for _ in range(runs(1, 20)):
            lines = []
            for each in self.producers(10**9):
                lines += [each.stdout.readline() for _ in range(chance.randrange(5, 30))]
                time.sleep(chance.random() / 20)  # chooses the moment of the kill
                each.kill()
                lines += each.stdout
            lines.append(f"{time.monotonic_ns()} {task.enqueue().id}")
            for began, id in map(str.split, lines):
                self.assertGreater(task.job(id).result(LIMIT_S), int(began))
            self.notes()
            self.assertEqual(list(self.client.kv_list("shop/unique/")), [])

    def test_different_calls_run_in_order(self):
        self.pool(), self.pool("--concurrency", "4")
        lines = []
        for number, each in enumerate(self.producers(10, EDITOR)):
            if number % 2:
                lines.append(each.stdout.readline())
                each.kill()
            lines += each.stdout
        saved = self.notes()
        self.assertEqual(saved, sorted(saved))
        for id, text in map(str.split, lines):
            self.assertIn([int(id), text], saved)
        self.assertEqual(list(self.client.kv_list("shop/unique/")), [])
