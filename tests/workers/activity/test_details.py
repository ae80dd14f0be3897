"""Timelines and listings of groups, on the state machine of `app.testing()`."""

import json
import random
import unittest

from raftnet.cli.display.joblines import job_fields, job_lines
from raftnet.client.internal.running import perform
from raftnet.wire.reservedkeys import JobKeys, OwnKey
from raftnet.workers.activity.jobdetails import STEPS_MAX, details, progress_of
from tests.workers.activity import shop
from tests.workers.activity.test_figures import damage


class DetailsTest(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(shop.app.testing())
        self.client = self.cluster.client

    def details(self, job, queue="shop"):
        now_ms, (message,) = self.client.queue(queue).inspect(1, id=job.id)
        found = perform(
            self.client, lambda _: details(JobKeys(queue, job.id), message, self.cluster.now())
        )
        self.text = "\n".join(job_lines(message, now_ms, found))
        json.dumps(job_fields(found), allow_nan=False, ensure_ascii=False).encode()
        return found

    def test_the_children_of_a_wide_gather_until_its_parent_is_dead(self):
        job = shop.fulfil.enqueue((["cat"] * 4 + ["owl"]) * 25)
        self.cluster.run(raises=False)
        _, gather = self.details(job).steps
        self.assertEqual(gather["counts"], {"done": 100, "retrying": 25})
        self.assertEqual([each["id"] for each in gather["children"]], list(range(6, 106, 5)))
        self.client.queue("shop").configure(delivery_limit=2)
        self.cluster.run("1h", raises=False)
        _, gather = self.details(job, "shop.dead").steps
        self.assertEqual((gather["state"], gather["counts"]["failed"]), ("failed", 25))
        self.assertIn("take, job 6 of shop: failed: TimeoutError", self.text)

    def test_many_steps_of_an_old_worker(self):
        job = shop.approve.enqueue()
        self.client.kv_put(
            OwnKey(f"shop/steps/{job.id}"),
            json={"sleep nap": 1e10}
            | {f"step {number}": [number] for number in range(STEPS_MAX + 7)},
        )
        found = self.details(job)
        self.assertEqual(
            (found.omitted, [each["name"] for each in found.steps[:2]]), (7, ["nap", "7"])
        )

    def test_damaged_steps_are_reported(self):
        job = shop.fulfil.enqueue(["cat", "owl"])
        self.cluster.run(raises=False)
        stored, chance, gaps = self.client.kv[key := f"shop/steps/{job.id}"], random.Random(1), 0
        for _ in range(600):
            damage(value := json.loads(stored), chance)
            self.client.kv[OwnKey(key)] = json.dumps(value)
            gaps += bool(self.details(job).gaps)
        self.assertGreater(gaps, 50)

    def test_a_held_call(self):
        self.client.kv[marker := "shop/held/" + 20 * "a"] = "[]"
        job = self.client.queue("shop").submit(json={"task": "approve", "parent": marker})
        self.assertTrue(self.details(job).is_held)
        del self.client.kv[marker]
        self.assertFalse(self.details(job).is_held)

    def test_scattered_keys_are_all_found(self):
        chance = random.Random(1)
        jobs = [JobKeys(queue, id) for queue in ("a", "a/b") for id in range(1, 1300)]
        stored = chance.sample(jobs, 900)
        self.client.execute([{"put": job.progress, "json": {"value": job.id}} for job in stored])
        for count in 5, 300, len(jobs):
            wanted = chance.sample(jobs, count)
            self.assertEqual(
                perform(self.client, lambda _, some=wanted: progress_of(some)),
                {job: str(job.id) for job in {*wanted} & {*stored}},
            )

    def test_a_group_is_listed_in_all_states_without_reading_the_others(self):
        queue = self.client.queue("mail")
        ids = {
            group: list(queue.enqueue_batch(["x"] * count, group=group))
            for group, count in (("b", 7), ("a", 3000), ("c", 3000))
        }
        queue.lease(60)
        ids["b"].insert(0, queue.enqueue("x", group="b", delay_s=60))
        _, page = queue.inspect(99, group="b", requests_max=2)
        self.assertEqual(([each.id for each in page], page.after), (ids["b"], None))
        for group, limit in ("b", 3), ("c", 1100):
            found, after = [], None
            while after or not found:
                _, page = queue.inspect(limit, group=group, after=after)
                found, after = found + [each.id for each in page], page.after
            self.assertEqual(found, ids[group])
