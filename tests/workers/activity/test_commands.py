"""Each incident has its answer in one command, on a secured shard and with a prefixed token."""

import json
import os
import subprocess

from raftnet import shards
from raftnet.client import Client
from tests.support import forks, launch
from tests.support.secretfiles import secret_file
from tests.support.stores import WAIT_S, store_of
from tests.workers.activity import shop
from tests.workers.activity.cases import ShopCase

setUpModule = forks.instead_of_starts


class CommandsTest(ShopCase):
    def test_the_incidents(self):
        clusters = self.enterContext(store_of(2, secret=secret_file()))
        with Client(clusters[0].addresses, secret=secret_file()) as root:
            shards.move(root, [b"shop"], 2)
            writer, reader = (root.create_token(role, role, "shop") for role in ("write", "read"))
            stranger = root.create_token("stranger", prefix="other")
        self.use([writer])
        self.stage()
        for url, checks in {
            reader: (self.failing, self.tasks, self.workflows, self.search, self.cannot_send),
            stranger: (self.nothing, self.cannot_send),
            writer: (self.groups, self.send, self.stop),
        }.items():
            self.servers = [url]
            for check in checks:
                with self.subTest(check.__name__):
                    check()

    def failing(self):
        first, *others = self.cli("why").stdout.splitlines()
        self.assertRegex(
            first,
            "task invoice in queue shop is failing: . of . attempts failed "
            ".*most often with \"KeyError: 'vat'",
        )
        self.assertNotRegex("\n".join(others), "failing|shard 2: all is well")

    def tasks(self):
        rows = self.json("tasks", "--sort", "failed")
        self.assertEqual(
            [(row["task"], row["failed"]) for row in rows[:2]], [("invoice", 8), ("(unknown)", 2)]
        )
        by_name = {row["task"]: row for row in rows}
        self.assertEqual([by_name["poll"][name] for name in ("retry", "failed")], [10, 0])
        self.assertGreater(by_name["resize"]["p95_s"], 0)
        self.assertEqual(
            [line.count("\t") for line in self.cli("tasks").stdout.splitlines()], [8] * len(rows)
        )
        self.assertRegex(
            self.cli("tasks", "--running", "-q", "shop/slow").stdout,
            rf"\Ashop/slow\t{self.export.id}\texport\t1\t.+:{self.process.pid}\t"
            r'[\d.]+\trunning\t"<img.*\n\Z',
        )
        (running,) = self.json("tasks", "--running", "-q", "shop/slow")
        self.assertEqual(json.loads(running["arguments"]), shop.HOSTILE)
        self.assertEqual(self.cli("tasks", "--running", "-q", "shop/slow").stdout.count("\t"), 7)
        shown = self.on_terminal("tasks", "--running", "-q", "shop/slow")
        self.assertIn("  ARGUMENTS\r\n", shown)
        self.assertEqual(shown.count(running["arguments"]), 2)  # its progress is the same
        self.assertIn("\tshop,shop/slow\n", self.cli("tasks", "--pools").stdout)

    def on_terminal(self, *words):
        """Return the short output of a command whose stdout is a terminal."""
        reading, writing = os.openpty()
        self.addCleanup(os.close, reading)
        self.addCleanup(os.close, writing)
        subprocess.run(launch.command(self.servers, *words), stdout=writing, check=True)
        os.write(writing, b"\0")
        shown = b""
        while not shown.endswith(b"\0"):
            shown += os.read(reading, 4096)
        return shown.decode()

    def workflows(self):
        (found,) = self.json("inspect", "-q", "shop", "--id", self.stuck.id)
        self.assertEqual(
            [(each["name"], each["state"]) for each in found["steps"]],
            [("charge", "done"), ("reserve-stock", "waiting")],
        )
        self.assertEqual(found["steps"][1]["counts"], {"done": 2, "retrying": 1})
        (child,) = found["steps"][1]["children"]
        for id, text in {
            child["id"]: f"parent: job {self.stuck.id} of shop",
            self.stuck.id: f"job {child['id']} of shop: retrying: TimeoutError",
            self.sleeping.id: 'waits for the sleep "grace period" (ends in ',
            self.receiving.id: 'the event "approval" (times out in ',
        }.items():
            done = self.cli("inspect", "-q", "shop", "--id", id)
            self.assertIn(text, done.stderr)
            self.assertRegex(done.stdout, rf"\A{id}\t.*\n(    nacked.*\n)?\Z")

    def search(self):
        done = self.cli("inspect", "-q", "shop", "--id", self.done.id, status=3)
        self.assertEqual(done.stdout, "")
        self.assertIn('is done: "resized"', done.stderr)
        done = self.cli("inspect", "-q", "shop", "--find", "ada")
        self.assertRegex(done.stdout, rf"\A{self.sleeping.id}\t.*\n\Z")
        self.assertRegex(done.stderr, rf"{self.dead.id}\s+dead")

    def nothing(self):
        done = self.cli("tasks", "--pools", status=3)
        self.assertEqual(done.stdout + done.stderr, "")
        self.assertNotIn("invoice", self.cli("why").stdout)
        self.cli("groups", "-q", "shop/mail", status=1)

    def groups(self):
        self.assertRegex(self.cli("groups", "-q", "shop/mail").stdout, r"\A<img.*\t60\nbob\t2\n\Z")
        self.assertEqual(len(self.json("inspect", "-q", "shop/mail", "--group", "bob")), 2)
        for words in [], ["--group", ""], ["1", "--group", "bob"]:
            self.cli("cancel", "-q", "shop/mail", *words, status=2)
        for status in 0, 3:
            self.cli("cancel", "-q", "shop/mail", "--group", shop.HOSTILE, status=status)
        self.assertEqual([each.text for each in self.flooded.dequeue_many(99)], ["letter"] * 2)

    def cannot_send(self):
        done = self.cli("send", "-q", "shop", self.receiving.id, "approval", status=1)
        self.assertIn("FORBIDDEN: cannot run `send`", done.stderr)

    def send(self):
        self.cli("send", "-q", "shop", self.receiving.id, "approval", "true")
        self.assertEqual(self.receiving.result(WAIT_S), True)

    def stop(self):
        self.assertIn(
            "still waits for the sleep", self.cli("promote", "-q", "shop", self.sleeping.id).stderr
        )
        self.export.cancel(running=True)
        self.wait_for(cancelled=1)
        self.process.terminate()
        self.until(lambda: not shop.app.workers())
