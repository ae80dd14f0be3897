"""Workflows with the workers of the release with state version 5, alone and beside today's.

    python3 -m unittest tests.upgrade.long_workflows

The simulated tests load that release's raftnet.tasks under another name, on today's client.
"""

import json
import os
import subprocess
import sys
import unittest
from pathlib import Path

import raftnet.tasks
from raftnet.client import Client
from raftnet.tasks.delivery.oncommit import hold
from tests.tasks.generated import simulation
from tests.tasks.generated.programs import FEATURES
from tests.thorough import runs
from tests.upgrade import releasedtasks
from tools.processes import ROOT, LocalCluster, own_environment

LIMIT_S = 120.0
SHOP = """
import os
from raftnet.tasks import App, Reject, gather, step

app = App("shop")
app.configure(delivery_limit=1)

def page(name: str) -> str:
    app.client.queue("notes").enqueue(name)
    return name * 3000

@app.task(queue="shop/parts")
def double(number: int) -> int:
    return 2 * number

@app.task
def book(tag: str) -> list[int]:
    found = []
    for turn in range(3):
        found += [len(step(name, page, name)) for name in (f"{tag}{turn}{n}" for n in range(4))]
        if turn == int(os.environ["TURN"]) < 2:
            if tag == "f":
                raise Reject("not yet")
            if tag == "c" and "CRASH" in os.environ:
                os._exit(1)
        if turn < 2:
            found += gather(f"doubles {turn}", [double.bind(turn), double.bind(7)])
    return found
"""
RESULT = [*[9000] * 4, 0, 14, *[9000] * 4, 2, 14, *[9000] * 4]
release = old = None  # its folder, and its raftnet.tasks


def setUpModule():
    global release, old
    release, old = releasedtasks.load()


class GeneratedTest(unittest.TestCase):
    def test_the_generator_finds_the_faults_of_the_release(self):
        branches = {"branches", "waiting branches"}
        for features, text in (
            ({"reordering"}, "wrong result"),
            ({"branches", "flaky"}, "healthy step repeated"),
            (branches, "wrong time"),
            (branches | {"failing"}, "internal exception returned"),
            ({"shortcuts"}, "key left: shop/steps/"),
        ):
            with self.subTest(text):
                seed = next(
                    seed
                    for seed in range(300)
                    if text in str(simulation.problems(seed, features, [old]))
                )
                self.assertEqual(simulation.problems(seed, features), [])

    def test_old_and_new_workers_share_the_workflows_that_the_release_runs_correctly(self):
        for seed in range(runs(150, 3000)):
            self.assertEqual(simulation.problems(seed, {"flaky"}, [old, raftnet.tasks]), [], seed)

    def test_no_stored_step_runs_again_in_the_other_workflows(self):
        for seed in range(runs(50, 1000)):
            found = simulation.problems(seed, FEATURES - {"events"}, [old, raftnet.tasks])
            self.assertNotIn("stored step repeated", str(found), seed)


class HeldTest(unittest.TestCase):
    def test_an_old_worker_runs_no_held_call_too_early_or_after_a_rollback(self):
        seen, apps = [], [old.App("shop"), raftnet.tasks.App("shop")]
        _, note = (app.task(name="note")(lambda value: seen.append(value)) for app in apps)
        with apps[0].testing() as cluster:
            cluster.enqueued = lambda: None
            hold(cluster, [note.bind("rolled back")])
            hold(cluster, [note.bind("now"), note.using(delay="1h").bind("later")]).commit()
            cluster.run("59m")
            self.assertEqual(seen, ["now"])
            cluster.run("31d", raises=False)
            self.assertEqual((seen, cluster.queued()), (["now", "later"], []))


class PoolsTest(unittest.TestCase):
    """Each pool runs one turn of each job. The tags say how: f fails, w waits, and c may crash."""

    def setUp(self):
        self.cluster = self.enterContext(LocalCluster(1)).start()
        self.client = self.enterContext(Client(self.cluster.addresses, LIMIT_S))
        Path(self.cluster.directory, "shop.py").write_text(SHOP, "utf-8")

    def start(self, tags):
        return [
            self.client.queue("shop").submit(json={"task": "book", "args": [tag]}) for tag in tags
        ]

    def work(self, root, turn, *options, **variables):
        self.client.queue("shop.dead").redrive()
        subprocess.run(
            [
                sys.executable,
                Path(root, "mqclient.py"),
                "-s",
                self.cluster.addresses[0],
                "work",
                "shop:app",
                "--burst",
                "--processes=1",
                *options,
            ],
            cwd=self.cluster.directory,
            env=own_environment() | {"TURN": str(turn), "PYTHONPATH": os.fspath(root), **variables},
            timeout=LIMIT_S,
            check=True,
            capture_output=True,
        )

    def assert_finished(self, jobs):
        self.assertEqual([job.result(0) for job in jobs], [RESULT] * len(jobs))
        notes = [each.text for each in self.client.queue("notes").dequeue_many(1000)]
        self.assertEqual((len(notes), len(set(notes))), (12 * len(jobs),) * 2)
        self.assertEqual(list(self.client.kv_list("shop/steps/")), [])

    def test_each_continues_after_the_others_waits_and_failures(self):
        for first, second in ((ROOT, release), (release, ROOT)):
            jobs = self.start("fw")
            self.work(first, 0, "-q", "shop")
            for job in jobs:
                self.assertGreater(len(json.loads(self.client.kv[f"shop/steps/{job.id}"])), 3)
            self.work(second, 1)
            self.work(first, 2)
            self.assert_finished(jobs)

    def test_an_old_worker_that_meets_parts_fails_and_repeats_no_step(self):
        jobs = self.start("c")
        self.work(ROOT, 0, CRASH="1")
        self.work(release, 2)
        self.assertIn(b"JSONDecodeError", jobs[0].outcome(0).data)
        self.work(ROOT, 2)
        self.assert_finished(jobs)
