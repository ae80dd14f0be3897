"""Which attempts make a task count as failing, and the advice about it."""

import unittest

from raftnet.report import taskviews, why
from tests.report.test_why import Play
from tests.workers.activity.test_figures import FiguresCase

PAUSE = "`pause -q shop`"


class RetryFromAnErrorTest(FiguresCase):
    async def retry(self, count):
        self.end(count, "OSError: down", chose_ending=True, trace="Traceback")
        await self.run_for(2)

    async def test_it_is_a_finding_but_its_outcome_is_retry(self):
        await self.retry(30)
        self.assertRegex(self.findings(), "task mail in queue shop: 30 of 30 .*OSError: down")
        (row,) = taskviews.task_rows(self.figures())
        self.assertEqual(
            (row["retry"], row["failed"], row["failing"], row["reason"]),
            (30, 0, True, "OSError: down"),
        )

    async def test_an_update_of_large_figures_has_it_too(self):
        for number in range(20):
            self.end(task=f"task{number}")
        self.end(1, "KeyError", id=9)
        await self.run_for(2)
        await self.retry(30)
        self.assertEqual(len(self.stored()), 2)
        self.assertIn("31 of 31", self.findings())
        figures = self.figures().tasks()["shop", "mail"]
        self.assertEqual((figures.outcomes["retry"], figures.failed_ids), (30, [1]))

    async def test_a_pool_without_an_app_starts_to_publish(self):
        self.start(has_app=False)
        self.end(30, "OSError", task="", chose_ending=True, trace="Traceback")
        await self.run_for(2)
        self.assertIn("queue shop: 30 of 30", self.findings())


class AdviceTest(FiguresCase):
    async def fail_jobs(self, ids, task="mail"):
        for id in ids:
            self.end(1, "ValueError", task, id=id)
        await self.run_for(2)

    def advice(self, figures=None):
        look = Play().look()._replace(figures=figures or self.figures())
        finding = why.explain(look)[0]
        self.assertEqual(finding.kind, "jobs_failing")
        return finding.advice

    async def test_a_bad_deploy_calls_for_a_pause(self):
        await self.run_for(2, done=100)
        await self.run_for(60)
        await self.fail_jobs(range(10))
        self.assertIn(PAUSE, self.advice())

    async def test_so_do_many_rare_tasks(self):
        for id, task in enumerate("abcde"):
            await self.fail_jobs([id], task)
        self.assertIn(PAUSE, self.advice())

    async def test_one_bad_job_in_a_quiet_queue_does_not(self):
        await self.fail_jobs([7] * 10)
        self.assertNotIn(PAUSE, self.advice())

    async def test_nor_does_a_failing_task_beside_one_that_works(self):
        self.end(1, task="charge")
        await self.run_for(120)
        await self.fail_jobs(range(50))
        self.assertNotIn(PAUSE, self.advice())


if __name__ == "__main__":
    unittest.main()
