"""ShopCase: real pools of shop.py, and the commands that show them."""

import json
import os
import subprocess
import unittest

from raftnet.client import Client
from raftnet.client.internal.running import perform
from raftnet.workers.activity.figures.surveys import figures
from tests.support import launch
from tests.support.stores import WAIT_S
from tests.workers.activity import shop
from tools.processes import ROOT, wait_until


class ShopCase(unittest.TestCase):
    def use(self, servers):
        self.servers = servers
        self.client = self.enterContext(Client(",".join(servers), WAIT_S))
        self.queue = self.client.queue("shop")
        shop.app._task_set.attach(self.client)

    def pool(self, *options, target="tests.workers.activity.shop:app", root=ROOT):
        process = self.enterContext(
            subprocess.Popen(
                launch.command(self.servers, "work", target, "--processes", 1, *options, root=root),
                cwd=root,
                stdin=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
            )
        )
        self.addCleanup(process.kill)
        return process

    def cli(self, *words, status=0):
        done = launch.mqclient(self.servers, *words)
        self.assertEqual(done.returncode, status, done.stderr)
        self.assertNotIn("\x1b", done.stdout + done.stderr)
        return done

    def json(self, *words):
        return json.loads(self.cli(*words, "--json").stdout)

    def until(self, condition):
        return wait_until(condition, WAIT_S, "the views show it")

    def figures(self):
        return perform(self.client, lambda caller: figures(caller, [b"shop", b"shop/slow"], WAIT_S))

    def wait_for(self, **outcomes):
        """Wait until the pools have published at least these totals."""

        def has_all():
            tasks = self.figures().tasks().values()
            return all(
                sum(each.outcomes[name] for each in tasks) >= count
                for name, count in outcomes.items()
            )

        self.until(has_all)

    def stage(self):
        """Cause all incidents."""
        self.done = shop.resize.enqueue(0.3)
        self.dead = shop.hostile.enqueue(f"ada {shop.HOSTILE}")
        self.sleeping, self.receiving = shop.remind.enqueue("ada"), shop.approve.enqueue()
        self.stuck = shop.fulfil.enqueue(["cat", "owl", "dog"])
        shop.app.enqueue(
            [shop.invoice.bind(order) for order in range(8)]
            + [shop.poll.bind(count > 5) for count in range(10)]
        )
        self.queue.enqueue_many(json=[{"task": "gone"}, {"task": "renamed"}])
        self.export = shop.export.enqueue(shop.HOSTILE)
        self.flooded = self.client.queue("shop/mail")
        self.flooded.enqueue_many(["spam"] * 60, group=shop.HOSTILE)
        self.flooded.enqueue_many(["letter"] * 2, group="bob")
        self.process = self.pool("--processes", 2)
        self.wait_for(done=3, failed=12, retry=10, waiting=3)
        self.until(
            lambda: (
                self.export.progress().value
                and [job.task for pool in shop.app.workers() for job in pool.running] == ["export"]
            )
        )


class BrowserShopCase(ShopCase):
    """A ShopCase whose test sets `page` to a tab of a real browser."""

    def shows(self, selector, pattern):
        self.page.wait(f"/{pattern}/.test(document.querySelector({selector!r})?.innerText)", 120)

    def check_layout(self, name):
        page = self.page
        self.assertEqual(page.run("document.querySelectorAll('main img').length"), 0)
        for width in 390, 1440:
            page.resize(width, 900)
            if folder := os.environ.get("RAFTNET_PICTURES"):
                page.picture(f"{folder}/{name}-{width}.png", whole=True)
            self.assertLessEqual(page.run("document.documentElement.scrollWidth"), width, name)
