"""Real pools with `--prefetch auto`, on a secured shard with a prefixed token."""

import subprocess
from collections import Counter

from tests.support.timelimits import at_least, only_measured
from tests.tasks.realtasks import LIMIT_S, RealCase, app, fan_out, pool_id, start_time


class Pools(RealCase):
    def test_a_burst_finishes_a_fan_out_whose_children_share_log_entries(self):
        job = fan_out.enqueue(400)
        self.client.kv_get("shop/x")
        before = self.client.read_index
        self.assertEqual(self.pool("--burst", "--prefetch", "auto").wait(LIMIT_S), 0)
        self.assertEqual(job.result(0), 400)
        self.assertEqual(list(self.client.kv_list("shop/awaited/")), [])
        self.assertLess(self.client.read_index - before, 400)

    def test_finished_results_can_be_deleted_with_the_token(self):
        jobs = app.enqueue([start_time.using(queue="shop/old").bind()] * 1_200)
        self.client.execute([{"dequeue": "shop/old", "count": 1_199}])
        command = self.spawn(
            "mqclient.py",
            "kv",
            "delete",
            "--prefix",
            "shop/old/jobs/",
            "--yes",
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
        )
        self.assertEqual(command.communicate()[0], "1199\n")
        self.assertEqual([job.state() for job in jobs[-2:]], ["unknown", "pending"])

    @only_measured
    def test_two_pools_share_slow_jobs_evenly_beside_empty_tasks(self):
        pools = {
            self.pool("--prefetch", "auto", "--processes", "4", "-q", "shop", "-q", "shop/slow").pid
            for _ in range(2)
        }
        for _ in range(30):
            quick = app.enqueue([pool_id.bind(0)] * 1_000)
        self.assertEqual({job.result(LIMIT_S) for job in quick}, pools)
        for _ in range(15):
            quick = app.enqueue([pool_id.bind(0)] * 1_000)
        slow = app.enqueue([pool_id.using(queue="shop/slow").bind(1)] * 80)
        self.assertEqual(quick[-1].state(), "pending")
        shares = Counter(job.result(LIMIT_S) for job in slow)
        at_least("of 80 jobs of 1 s, each of two pools ran", min(shares[pid] for pid in pools), 36)
        self.notes()

    @only_measured
    def test_a_pool_with_a_backlog_of_waiting_jobs_suggests_threads_once(self):
        app.enqueue([pool_id.bind(1)] * 90)
        log = self.spawn(
            "mqclient.py",
            "work",
            "tests.tasks.realtasks:app",
            "--processes",
            "1",
            "--burst",
            "--quiet",
            stderr=subprocess.PIPE,
        ).communicate()[1]
        self.assertRegex(log, r"\A.*backlog for a minute.*--concurrency 20\n\Z")
