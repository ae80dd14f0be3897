"""The stored form of steps: its entries, its size, and its parts."""

import contextlib
import itertools
from unittest import mock

from raftnet.client import StateRefusedError
from raftnet.client.calls.workflows import remove_leftovers
from raftnet.tasks import Reject, TaskError, gather, receive, sleep, step
from raftnet.tasks.workflows import checkpoints, parts
from raftnet.wire.reservedkeys import OwnKey
from tests.tasks.test_checkpoints import FaultCase


class StoredFormTest(FaultCase):
    def pages(self, count, size):
        def page(number):
            self.seen.append(number)
            return "é\n" * (size // 4)

        return sum(len(step(f"page {number}", page, number)) for number in range(count))

    def stored(self, job):
        return self.client.kv_get(f"shop/steps/{job.id}").json()

    def test_it_has_the_times_and_the_waits(self):
        job = self.start(
            lambda: [
                step("slow", self.client.set_time, self.client.time_ms + 2000),
                sleep("nap", 5),
                receive("paid"),
            ]
        )
        self.cluster._began = 999.999
        self.cluster.run(10)
        self.assertEqual(
            self.stored(job),
            {
                "step slow": [None],
                "time step slow": [1000, 2],
                "sleep nap": 1007,
                "time sleep nap": [1002, 5],
                "receive paid": {"until": None},
                "time receive paid": [1007, None],
                "strict": True,
                "waits": ["receive paid"],
            },
        )

    def test_ten_times_the_steps_write_at_most_twelve_times_the_bytes(self):
        def written(count, size):
            job = self.start(lambda: self.pages(count, size))
            with mock.patch.object(self.client, "_send", wraps=self.client._send) as send:
                self.cluster.run()
            self.assertEqual((job.result(), self.leftovers()), (count * size // 2, []))
            return sum(len(call.args[0].command) for call in send.call_args_list)

        for count, size in ((100, 100), (30, 2000), (10, 10_000), (110, 5000)):
            self.assertLessEqual(written(10 * count, size), 12 * written(count, size))

    def test_parts_exist_only_above_16_kib(self):
        def reject():
            raise Reject

        for count, end in itertools.product((7, 30), (reject, lambda: sleep("nap", 5))):
            self.client.kv.clear()
            job = self.start(
                lambda count=count, end=end: [
                    self.pages(count, 2000),
                    self.seen.append(len(self.leftovers()) > 1),
                    end(),
                ]
            )
            self.cluster.run()
            self.assertEqual((self.seen[-1], len(self.leftovers()) > 1), (count == 30, count == 30))
            values = b"".join(value for _, _, value in self.client.kv_list(f"shop/steps/{job.id}"))
            self.assertIn(b'"step page %d"' % (count - 1), values)

    def test_the_first_write_of_a_run_moves_the_parts_into_one_key(self):
        job = self.start(lambda: [self.pages(30, 2000), sleep("nap", 5), sleep("night", 500)])
        self.cluster.run(10)
        self.assertEqual(len(self.leftovers()), 1)
        self.assertIn("step page 29", self.stored(job))

    def test_large_results_of_children_survive_a_crash_before_any_request(self):
        child = self.app.task(name="child")(lambda number: str(number) * 900_000)
        for at in itertools.count(10):
            job = self.start(
                lambda: [
                    [(each[-1], len(each)) for each in gather("all", map(child.bind, range(5)))],
                    sleep("nap", 1),
                ][0]
            )
            was_killed = self.run_until_killed(at)
            self.cluster.run("12m")
            self.assertEqual(job.result(), [[digit, 900_000] for digit in "01234"])
            self.client.kv_delete(f"shop/jobs/{job.id}")
            self.assertEqual(list(self.client.kv), [])
            if not was_killed:
                break

    def test_results_may_total_64_mib(self):
        job = self.start(
            lambda: [
                self.seen.append(len(step(str(number), str, "x" * 1_048_000)))
                for number in range(70)
            ]
        )
        with self.assertRaisesRegex(TaskError, r"too large.*maximum: 67108864"):
            self.cluster.run()
        self.assertEqual((job.state(), len(self.seen)), ("failed", 64))

    def test_children_beyond_the_limit_make_a_dead_letter(self):
        child = self.app.task(name="child")(lambda: "x" * 1000)
        self.start(lambda: gather("all", [child.bind()] * 9))
        with (
            mock.patch.object(parts, "TOTAL_BYTES_MAX", 8000),
            self.assertRaisesRegex(TaskError, "children are too large"),
        ):
            self.cluster.run()

    def test_parts_outlast_a_sleep_of_a_year(self):
        job = self.start(lambda: [self.pages(3, 400_000), sleep("year", "365d")])
        self.cluster.run("365d")
        self.assertEqual((job.result(), self.seen), ([600_000, None], [0, 1, 2]))

    def test_a_missing_part_makes_a_dead_letter_and_repeats_no_step(self):
        job = self.start(lambda: [self.pages(3, 400_000), sleep("nap", 5)])
        self.cluster.run()
        del self.client.kv[f"shop/steps/{job.id}/p0"]
        with self.assertRaisesRegex(TaskError, "a part has expired or was deleted"):
            self.cluster.run(5)
        self.assertEqual(self.seen, [0, 1, 2])

    def test_a_worker_that_stalls_before_the_parts_repeats_no_step(self):
        job = self.start(lambda: [self.pages(3, 400_000), sleep("nap", 5)])
        self.cluster.run()
        read_steps = checkpoints.read_steps

        def let_another_worker_finish(*arguments):
            with mock.patch.object(checkpoints, "read_steps", read_steps):
                self.expire_leases()
                (message,) = self.client.queue("shop").lease(60)
                self.app(message)
            return read_steps(*arguments)

        with (
            mock.patch.object(checkpoints, "read_steps", let_another_worker_finish),
            contextlib.suppress(StateRefusedError),
        ):
            self.cluster.run(5)
        self.assertEqual((job.result(), self.seen), ([600_000, None], [0, 1, 2]))

    def test_an_early_return_also_removes_the_results_of_children(self):
        job = self.start(lambda: self.seen or gather("all", [self.note.bind("done")]))
        self.cluster.run()
        self.assertEqual((job.result(), list(self.client.kv)), (["done"], [f"shop/jobs/{job.id}"]))

    def test_a_sweep_of_many_jobs_removes_only_their_keys(self):
        def keys(ids):
            return sorted(
                f"shop/{kind}/{id}{rest}"
                for id in ids
                for kind, rest in (
                    ("steps", ""),
                    ("steps", "/p0"),
                    ("events", ""),
                    ("events", "/paid"),
                )
            )

        for key in keys(range(1, 24)):
            self.client.kv[OwnKey(key)] = "x" * 500_000 if key.count("/") == 2 else ""
        self.client._perform(remove_leftovers(self.client._caller, "shop", range(2, 2500, 2)))
        self.assertEqual(self.leftovers(), keys(range(1, 24, 2)))
