"""Every client command that `why` quotes is run on real nodes, and must be of use.

`python3 -m unittest tests.cli.long_quoted_commands`; .ci/run does that.

A function whose texts quote a command (quotedadvice.py) must be named by `@follows` on a test here
(test_advice.py checks that). The test fails unless it runs each of that function's commands.
"""

import contextlib
import functools
import io
import json
import shlex
import shutil
import subprocess
import sys
import unittest
from pathlib import Path
from unittest import mock

from raftnet import App
from raftnet.cli.commandline import main
from raftnet.client import Client
from raftnet.localcluster.processes import ROOT, LocalCluster, NodeProcess, free_ports, wait_until
from raftnet.report import backlogs, why
from raftnet.report.clusterview import ClusterView, Look
from raftnet.report.findings import shards
from raftnet.tasks.connection import Connection
from raftnet.tasks.delivery import oncommit
from raftnet.wire.memory import MemoryUse
from raftnet.wire.statistics import Limit
from raftnet.workers.activity.figures.poolfigures import Figures
from tests.cli.quotedadvice import commands_in, fits, templates
from tests.support import forks, launch
from tests.support.secretfiles import secret_file
from tests.support.stores import store_of
from tools.processes import own_environment

setUpModule = forks.instead_of_starts

WAIT_S = 120.0  # only a guard against hanging
COVERED: set[str] = set()
QUEUE = "Ada's shop"
# A node that reports a missing consumer and a long job at once.
IMPATIENT_NODE = """
import runpy
from raftnet.machine.contents import queuelosses
from raftnet.node.serving import queuenotes
queuenotes.NO_CONSUMER_MS = queuenotes.LONG_JOB_MS = -1
queuelosses.CONSUMER_SEEN_MS = -1
runpy.run_path(%r, run_name="__main__")
"""
APP = """
import time
from raftnet import App, Reject, Retry

app = App("works")

@app.task(queue="raises", backoff="5m")
def raises(number):
    raise KeyError(number)

@app.task(queue="dies", attempts=1, keep="1h")
def dies(number):
    raise KeyError(number)

@app.task(queue="retries")
def retries(number):
    raise Retry(300) from OSError(f"port {number} is closed")

@app.task(queue="rejects")
def rejects(number):
    raise Reject(f"the user {number} isn't known")

@app.task(queue="mismatch")
def mismatch(number, missing):
    pass

@app.task(queue="raises", backoff="5m")
def works():
    pass

@app.task(queue="slow")
def hangs():
    time.sleep(600)

app.configure("mismatch", backoff="5m")
app.configure("unknown", backoff="5m")
"""


def follows(*sites: str):
    """Declare that a test runs every command that these functions quote."""
    COVERED.update(sites)

    def decorate(test):
        @functools.wraps(test)
        def checked(self):
            test(self)
            for site in sites:
                for template in templates()[site]:
                    was_run = any(fits(command, template) for command in self.followed)
                    self.assertTrue(was_run, f"`{template}` of {site} was not run")

        return checked

    return decorate


class FollowingCase(unittest.TestCase):
    """An operator who does what `why` says. `options` select the cluster."""

    def setUp(self):
        self.quoted: list[str] = []  # the commands of the latest finding
        self.followed: set[str] = set()

    def start(self, count=1, **options):
        self.cluster = self.enterContext(LocalCluster(count, **options)).start(WAIT_S)
        self.options = ["-s", ",".join(self.cluster.addresses)]
        self.client = self.enterContext(Client(self.cluster.endpoint, WAIT_S))

    def say(self, *words: str) -> tuple[int, str]:
        """Return the exit status of a command, and its stdout."""
        out = io.TextIOWrapper(io.BytesIO(), "utf-8", write_through=True)
        errors = io.TextIOWrapper(io.BytesIO(), "utf-8", write_through=True)
        with contextlib.redirect_stdout(out), contextlib.redirect_stderr(errors):
            status = main([*self.options, *words])
        self.errors = errors.buffer.getvalue().decode()
        return status, out.buffer.getvalue().decode()

    def findings(self, kind: str, about: str = "") -> list[dict]:
        _, said = self.say("--json", "why")
        findings = json.loads(said)
        return [each for each in findings if each["kind"] == kind and about in each["text"]]

    def ask_why(self, kind: str, about: str = "") -> None:
        """Wait for a finding, and note its commands."""
        finding, *_ = wait_until(lambda: self.findings(kind, about), WAIT_S, f"{kind} {about}")
        self.quoted = commands_in(finding["advice"])

    def follow(self, start: str, *more: str, **filled: object) -> str:
        """Run the quoted command that starts so, and return its output. It must succeed. `filled`
        replaces placeholders, and `more` are the arguments that the advice leaves to the user."""
        command = next(each for each in self.quoted if each.startswith(start))
        words = [str(filled.get(word, word)) for word in shlex.split(command)]
        if words[0] == "raftnet":
            del words[0]
        status, said = self.say(*words, *more)
        self.assertEqual(status, 0, f"{command}: {said}{self.errors}")
        self.followed.add(command)
        return said

    def pretend(self, **by_field):
        """Let `why` see these values for the only node, in fields of its look."""
        look_around = why.look_around
        fields = {name: {self.cluster.addresses[0]: value} for name, value in by_field.items()}
        return mock.patch.object(
            why, "look_around", lambda *arguments: look_around(*arguments)._replace(**fields)
        )


class FailingTasksTest(FollowingCase):
    JOBS = 6

    def fail_jobs(self, *names):
        """Let the jobs of these tasks fail, each in its own queue, beside jobs that have not run.
        `why` reports five failures at most."""
        self.start()
        Path(self.cluster.directory, "shop.py").write_text(APP)
        self.ids = {}
        for name in names:
            queue = self.client.queue(name)
            queue.enqueue_batch(json=[{"task": "works"}] * 10, delay_s=3_600)
            calls = [{"task": name, "args": [7001 + job]} for job in range(self.JOBS)]
            self.ids[name] = [queue.enqueue(json=call, keep_s=600) for call in calls]
        self.client.queue("raises").enqueue(json={"task": "works"})
        launch.start(
            self,
            self.cluster.addresses,
            *("work", "shop:app", "--processes", "1", "--quiet"),
            cwd=self.cluster.directory,
            env=own_environment() | {"PYTHONPATH": ROOT},
            stderr=subprocess.DEVNULL,
        )
        for name in names:
            with self.subTest(name):
                self.ask_why("jobs_failing", f"queue {name} is failing: {self.JOBS} of")
                listed = self.follow("inspect")
                for job in range(self.JOBS):
                    self.assertIn(f"[{7001 + job}]", listed)
                self.assertNotIn("works", listed)
                self.assertRegex(self.follow("tasks"), rf"(?m)^{name}\b")

    def test_jobs_that_no_worker_can_start(self):
        self.fail_jobs("unknown", "mismatch")

    @follows(
        "report/failureadvice.py:failure_advice",
        "report/failureadvice.py:_celery_advice",
        "report/findings/backlogs.py:old_messages",
    )
    def test_jobs_that_raise_or_hang(self):
        self.fail_jobs("raises", "dies", "retries", "rejects")
        wait_until(lambda: "works" in self.say("tasks")[1], WAIT_S, "a task that works")
        self.ask_why("jobs_failing", "queue raises")
        self.assertIn("cancelled", self.follow("cancel", ID=self.ids["raises"][0]))
        self.ask_why("jobs_failing", "queue retries")
        self.follow("pause")
        self.assertTrue(self.findings("paused", "retries"))

        # tests/celery/long_figures.py has a real Celery worker.
        with mock.patch.object(Figures, "celery_queues", return_value={"dies"}):
            self.ask_why("jobs_failing", "queue dies")
        self.assertEqual(self.quoted, ["tasks", "pause -q dies"])
        self.assertIn("KeyError", self.follow("tasks", "--json"))
        self.follow("pause")
        self.assertTrue(self.findings("paused", "dies"))
        self.check_old_messages()

    def check_old_messages(self):
        self.enterContext(mock.patch.object(backlogs, "OLD_S", -1))
        queue = self.client.queue(QUEUE)
        queue.enqueue_many(["hangs", "waits"])
        self.ask_why("old_messages", QUEUE)
        self.assertRegex(self.follow("describe"), r"ready\s+2")
        (message,) = queue.lease(600)
        self.ask_why("old_messages", QUEUE)
        self.assertEqual(len(self.quoted), 1, "a plain consumer is not in `tasks --running`")
        self.assertRegex(self.follow("leases"), rf"(?m)^\s*{message.id}\b")

        self.client.queue("slow").enqueue_many(json=[{"task": "hangs"}] * 500)
        wait_until(lambda: "hangs" in self.say("tasks", "--running")[1], WAIT_S, "a job hangs")
        self.ask_why("old_messages", "queue slow")
        self.assertIn("hangs", self.follow("tasks --running"))


class QueuesTest(FollowingCase):
    @follows("report/findings/queues.py:_advice")
    def test_notes(self):
        program = IMPATIENT_NODE % str(Path(ROOT, "node.py"))
        command = property(lambda node: [sys.executable, "-c", program, *node.arguments])
        with mock.patch.object(NodeProcess, "command", command):
            self.start()
        queue = self.client.queue(QUEUE)
        queue.enqueue("the job")
        self.ask_why("no_consumer")
        self.assertIn("the job", self.follow("inspect"))

        (message,) = queue.lease(600)
        self.ask_why("long_job")
        self.assertRegex(self.follow("inspect"), "leased.*the job")

        message.reject("no such user")
        self.ask_why("new_dead_letters")
        self.assertRegex(self.follow("inspect"), "(?s)the job.*no such user")
        self.follow("redrive")
        self.assertEqual([each.text for each in queue.peek(9)], ["the job"])

        queue.pause()
        self.ask_why("paused")
        self.follow("unpause")
        self.assertEqual(len(queue.lease(600)), 1)

    @follows("report/findings/backlogs.py:held_calls")
    def test_held_calls(self):
        self.start()
        queue = self.client.queue("shop")
        queue.configure(max_messages=10)
        mail = App("shop").task(name="mail")(lambda: None)
        held = oncommit.hold(Connection(lambda: self.client), [mail.bind() for _ in range(9)])
        queue.enqueue("a reminder", delay_s=60)
        self.ask_why("held_calls")
        listed = self.follow("inspect -q")
        self.assertEqual((listed.count('"mail"'), listed.count("a reminder")), (9, 0))
        self.follow("inspect --id", str(held.ids[0]), "-q", "shop")
        self.assertIn("commit", self.errors)
        self.follow("cancel", "-q", "shop", str(held.ids[0]))
        self.follow("configure", N=100)
        self.assertEqual(self.findings("held_calls"), [])


class LimitsTest(FollowingCase):
    def setUp(self):
        super().setUp()
        self.start()

    def near(self, limit: str, kind: str = "limit_near") -> None:
        with self.pretend(limits=[Limit(limit, 99, 100)]):
            self.ask_why(kind)

    def short_of_memory(self, kind: str) -> None:
        with self.pretend(memory=MemoryUse(990, 1_000, False)):
            self.ask_why(kind)

    @follows("report/findings/largest.py:_queues_finding")
    def test_largest_queues(self):
        self.client.queue(QUEUE).enqueue_many(["large" * 1_000] * 7)
        self.short_of_memory("largest_queues")
        self.assertRegex(self.follow("describe"), r"ready\s+7")

    @follows("report/findings/largest.py:<module>")
    def test_largest_keys(self):
        for key in ("old cache/a", "old cache/b"):
            self.client.kv_put(key, "large" * 1_000)
        self.client.kv_put("other/a", "kept")
        self.short_of_memory("largest_keys")
        self.assertIn("old cache/b", self.follow("kv list"))
        self.follow("kv delete", "--yes")
        queue = self.client.queue("shop")
        queue.enqueue("job", keep_s=600)
        queue.lease(600)[0].ack("large" * 1_000)
        self.short_of_memory("largest_results")
        self.follow("kv delete", "--yes")
        self.assertEqual([key for key, *_ in self.client.kv_list("")], [b"other/a"])

    @follows("report/findings/largest.py:_dedup_ids_finding")
    def test_deduplication_ids(self):
        self.client.queue(QUEUE).enqueue("job", dedup="once")
        self.near("dedup_ids_max", "most_dedup_ids")
        self.follow("configure", DURATION="1ms")
        with self.pretend(limits=[Limit("dedup_ids_max", 99, 100)]):
            wait_until(lambda: not self.findings("most_dedup_ids"), WAIT_S, "the ids are freed")


class SecuredTest(FollowingCase):
    def start_secured(self, *arguments: str) -> None:
        self.start(secret=secret_file(), arguments=arguments)
        self.options += ["--secret", secret_file()]

    def connect(self, said: str) -> Client:
        """Return a client that has written with the URL in a command's output."""
        url = next(word for word in said.split() if word.startswith("raftnet://"))
        client = self.enterContext(Client(url, WAIT_S))
        client.queue(QUEUE).enqueue("job")
        return client

    def near(self, limit: str) -> None:
        with self.pretend(limits=[Limit(limit, 99, 100)]):
            self.ask_why("limit_near")

    @follows("wire/text/limits.py:<module>")
    def test_limits(self):
        self.start_secured()
        queue = self.client.queue("shop")
        queue.enqueue("job")
        queue.lease(600)
        for limit in ("waiters_max", "leases_max"):
            self.near(limit)
            self.assertIn("shop", self.follow("stats"))

        self.say("subscribe", "-q", "shop", "news")
        self.near("subscriptions_max")
        self.assertEqual(self.follow("subscriptions").split(), ["news", "shop"])
        self.follow("unsubscribe", "-q", "shop", "news")

        queue.schedule("leap", "job", cron="0 0 29 2 *")
        self.near("schedules_max")
        self.assertIn("leap", self.follow("schedules"))
        self.follow("unschedule", "-q", "shop", "leap")
        self.follow("enqueue", "1h", "job")

        self.say("token", "create", "unused")
        self.near("tokens_max")
        self.assertIn("unused", self.follow("token list"))
        self.follow("token revoke", "unused")

    @follows("report/findings/clocks.py:expiring_tokens")
    def test_a_token_that_expires(self):
        self.start_secured()
        self.connect(self.say("token", "create", "old", "--expires", "1h")[1])
        self.ask_why("token_expires")
        self.connect(self.follow("token create", "new"))

    @follows("report/findings/secrets.py:_next_step")
    def test_clients_that_need_a_new_url(self):
        self.start_secured("--insecure")
        self.enterContext(Client(self.cluster.addresses, WAIT_S)).queue(QUEUE).enqueue("plain")
        self.ask_why("accepts_plain")
        self.options = self.options[:2]
        client = self.connect(self.follow("token create", NAME="shop", FILE=secret_file()))

        (node,) = self.cluster.nodes
        node.kill()
        node.set_secret([secret_file("new"), secret_file()])
        node.start().wait_ready(WAIT_S)
        client.queue(QUEUE).enqueue("with the old secret")
        self.options += ["--secret", secret_file("new")]
        self.ask_why("accepts_old_secret")
        self.options = self.options[:2]
        self.connect(self.follow("token url", NAME="shop", NEW=secret_file("new")))


class NodesTest(FollowingCase):
    @follows("report/findings/findings.py:target_not_reached")
    def test_a_wanted_node_that_does_not_run(self):
        self.start()
        (address,) = self.cluster.addresses
        self.say("members", "--no-wait", "--set", f"{address},127.0.0.1:{free_ports(1)[0]}")
        self.ask_why("target_not_reached")
        self.follow("members", address)
        self.assertTrue(self.findings("all_well"))

    @follows("report/rollcall.py:_substitute_answer")
    def test_a_node_that_is_hardly_waited_for(self):
        self.start(3)
        leader = self.cluster.leader(WAIT_S)
        slow = next(node for node in self.cluster.nodes if node is not leader)
        slow.suspend()

        def quoted():
            return commands_in(why.look_around(self.cluster.endpoint, 2.0).found[slow.address])

        self.quoted = wait_until(quoted, WAIT_S, "the leader gives the node up")
        slow.resume()
        self.assertRegex(self.follow("status"), rf"{slow.address} .* yes")


class ShardsTest(FollowingCase):
    def setUp(self):
        super().setUp()
        self.first, self.second = self.enterContext(store_of(2))
        self.options = ["-s", ",".join([*self.first.addresses, *self.second.addresses])]

    def wait_until_well(self) -> None:
        wait_until(lambda: self.say("why")[0] == 0, WAIT_S, "all is well")

    @follows("report/findings/shards.py:own_state", "report/findings/shards.py:<module>")
    def test_a_restored_shard_that_grows(self):
        (address,), path = self.second.addresses, str(Path(self.first.directory, "backup"))
        self.say("backup", path, "--shard", "2")
        self.second.kill()
        shutil.rmtree(self.second.data_of(address))
        self.second.nodes[0].arguments += ["--restore", path]
        self.second.start(WAIT_S)
        self.ask_why("shard_restored")
        self.follow("raftnet shards sync")
        self.wait_until_well()

        new = f"127.0.0.1:{free_ports(1)[0]}"
        self.second.add(new, [new, "--join", address]).start()
        self.ask_why("shard_needs_sync")
        self.follow("raftnet shards sync")
        self.assertEqual(self.findings("shard_needs_sync"), [])

    @follows("report/findings/shards.py:of_shard", "report/findings/shards.py:retired")
    def test_a_lost_shard(self):
        with Client(self.first.endpoint, WAIT_S) as client:
            client.queue(QUEUE).enqueue("job")
            store = client.shard_map
        self.second.kill()
        self.ask_why("nobody_answers")
        # An interrupted removal has marked the shard as lost, and not yet handed its slots over.
        with mock.patch.object(type(store), "lost", {2}):
            advice = shards.retired(ClusterView(Look([], {}, shard=2, store=store))).advice
        self.assertEqual(commands_in(advice), self.quoted)
        self.follow("raftnet shards remove")
        self.options[1] = self.first.addresses[0]
        self.wait_until_well()


if __name__ == "__main__":
    unittest.main()
