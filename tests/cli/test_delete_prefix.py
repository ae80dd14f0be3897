"""`kv delete --prefix`: its confirmation and slices, and the keys that it must keep."""

import io
import sys
import unittest
from unittest import mock

from raftnet.cli.commands import keyprefix
from raftnet.cli.output import Output
from raftnet.client import Client, NoAnswerError
from raftnet.tasks import App, gather, receive, step
from tests.cli.commandlines import ROOT
from tests.cli.terminals import Typed
from tests.cli.test_jobs import JobsCase
from tests.project.architecture.test_reserved_keys import examples_of_manual


class Command(JobsCase):
    def setUp(self):
        super().setUp()
        self.client = self.enterContext(Client([self.leader.address]))
        self.enterContext(mock.patch.object(keyprefix, "SLICE", 4))
        self.put("a", "b", *(f"a/{n}" for n in range(10)))

    def put(self, *names, value=""):
        self.client.execute([{"put": name, "value": value} for name in names])

    def test_only_the_prefix_is_deleted(self):
        self.assertEqual(self.out("kv", "delete", "--prefix", "a/", "--yes"), "10\n")
        self.assertEqual(list(self.client.kv), ["a", "b"])
        self.assertEqual(self.run_words("kv", "delete", "--prefix", "a/", "--yes"), (3, "0\n", ""))

    def test_wrong_arguments_delete_nothing(self):
        for text, *words in (
            ("add --yes", "--prefix", "a"),
            ("only to --prefix", "a", "--yes"),
            ("combined", "--prefix", "a", "--yes", "--if-value", ""),
        ):
            self.assert_one_line(2, text, "kv", "delete", *words)
        self.assertIn("empty", self.run_words("kv", "delete", "--prefix", "", "--yes")[2])
        self.assertEqual(len(self.client.kv), 12)

    def test_a_terminal_is_asked(self):
        for answer, shown, left in ("\n", "nothing was deleted", 12), ("y\n", r"[\r\n]10\r?\n", 2):
            with Typed(
                [
                    sys.executable,
                    "mqclient.py",
                    "-s",
                    self.leader.address,
                    "kv",
                    "delete",
                    "--prefix",
                    "a/",
                ],
                cwd=ROOT,
            ) as typed:
                typed.wait_for(r"Delete 10 keys with the prefix a/, except .*\[y/N\] ")
                typed.type(answer)
                typed.wait_for(shown)
            self.assertEqual(len(self.client.kv), left)

    def test_only_force_deletes_the_keys_of_unfinished_jobs(self):
        kept = ["q/django/1", "q/events/1/paid", "q/held/" + "f" * 20, "q/jobs/1", "q/steps/1/p0"]
        self.put(*kept, value="pending")
        self.put("q/jobs/2", "q/django/2", "q/django/3", value="done")
        status, out, err = self.run_words("kv", "delete", "--prefix", "q", "--yes")
        self.assertEqual((status, out, list(self.client.kv)[12:]), (0, "3\n", kept))
        self.assertIn("kept 5 keys", err)
        self.assertEqual(
            self.document("kv", "delete", "--prefix", "q", "--yes", "--force"),
            {"deleted": 5, "kept": 0},
        )

    def test_each_reserved_key_of_a_pending_job_is_kept_as_the_manual_says(self):
        kept = {key: word != "no" for key, word in examples_of_manual().items()}
        self.put(*kept, value="pending")
        self.run_words("kv", "delete", "--prefix", "q/", "--yes")
        self.run_words("kv", "delete", "--prefix", "zatt/", "--yes")
        self.assertEqual({key: key in self.client.kv for key in kept}, kept)

    def test_results_that_change_meanwhile_stay(self):
        self.put(*(f"q/jobs/{n}" for n in range(1, 5)), value="failed")
        deletion, execute = keyprefix.Deletion(self.client, b"q", False), self.client.execute
        deletion.count()
        self.put("q/jobs/1", value="done")

        def redrive_first(*arguments):
            self.client.kv_put("q/jobs/3", "pending")
            return execute(*arguments)

        with mock.patch.object(self.client, "execute", redrive_first):
            deletion.run()
        self.assertEqual(
            (deletion.deleted, deletion.kept, list(self.client.kv)[12:]),
            (2, 2, ["q/jobs/1", "q/jobs/3"]),
        )

    def test_no_result_is_deleted_unless_all_workflows_can_be_read(self):
        self.put("q/jobs/1", value="done")
        with mock.patch.object(Client, "queues", side_effect=NoAnswerError("shard 2", True)):
            self.assertIn(
                "nothing was deleted",
                self.run_words("kv", "delete", "--prefix", "q/jobs/", "--yes")[2],
            )
        self.assertIn("q/jobs/1", self.client.kv)


class Workflows(unittest.TestCase):
    def test_a_parent_in_another_queue_gets_the_results_of_its_finished_children(self):
        app, calls = App("shop"), []

        @app.task(queue="shop/children")
        def child(number: int) -> int:
            return number or receive("go")

        @app.task
        def parent(size: int) -> list[int]:
            for name in "abc":
                step(name, lambda: calls.append(size) or "x" * size)
            return gather("all", [child.bind(1), child.bind(2), child.bind(0)])

        with app.testing() as cluster:
            other, parents = child.enqueue(5), [parent.enqueue(1), parent.enqueue(500_000)]
            cluster.run(1)
            output = Output(io.BytesIO(), io.StringIO())
            keyprefix.delete_prefix(app.client, b"shop", True, False, output)
            self.assertEqual((output.stdout.getvalue(), other.state()), (b"1\n", "unknown"))
            for waiting in app.client.queue(other.queue).inspect(9, state="delayed")[1]:
                child.job(waiting.id).send("go", 3)
            cluster.run(60)
            self.assertEqual(([job.result(0) for job in parents], len(calls)), ([[1, 2, 3]] * 2, 6))
