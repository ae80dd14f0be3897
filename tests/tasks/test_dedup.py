"""The option `dedup` of a call: each task has its own ids."""

import asyncio
import copy
import hashlib
import uuid

from raftnet.client import MalformedError
from raftnet.tasks import step, then
from tests.tasks.test_app import AppCase


class DedupTest(AppCase):
    def setUp(self):
        super().setUp()

        @self.app.task
        def confirm() -> str:
            return "confirmed"

        @self.app.task
        async def ship() -> str:
            return "shipped"

        self.confirm = confirm
        self.ship = ship

    def test_each_way_to_enqueue_keeps_tasks_apart_and_shares_a_tasks_ids(self):
        ways = {
            "enqueue": lambda task: task.enqueue(),
            "aenqueue": lambda task: asyncio.run(task.aenqueue()),
            "list": lambda task: self.app.enqueue([task.bind(), task.bind()]),
            "async list": lambda task: asyncio.run(self.app.aenqueue([task.bind()])),
            "step": lambda task: self.start(lambda: step("once", lambda: task.enqueue().id)),
            "then": lambda task: self.start(lambda: then(task.bind())),
        }
        for name, enqueue in ways.items():
            with self.subTest(name):
                before = len(self.cluster.done())
                tasks = [task.using(dedup=name) for task in (self.confirm, self.ship)]
                for task in tasks:
                    enqueue(task)
                self.cluster.run()
                self.assertEqual(
                    [task.enqueue().result(0) for task in tasks], ["confirmed", "shipped"]
                )
                ran = [call.task for call in self.cluster.done()[before:]]
                self.assertEqual((ran.count("confirm"), ran.count("ship")), (1, 1))

    def test_two_tasks_in_one_list(self):
        calls = [task.using(dedup=17).bind() for task in (self.confirm, self.ship, self.ship)]
        jobs = self.app.enqueue(calls)
        self.cluster.run()
        self.assertEqual([job.result() for job in jobs], ["confirmed", "shipped", "shipped"])
        self.assertEqual(len(self.cluster.done()), 2)

    def test_the_forms_of_an_id(self):
        id = uuid.UUID(int=17)
        for forms in ((17, "17", b"17"), (0, "0"), (id, str(id)), ("é" * 999, "é".encode() * 999)):
            jobs = {self.ship.using(dedup=form).enqueue() for form in forms}
            self.assertEqual(len(jobs), 1)
        self.assertEqual(len(self.messages()), 4)
        self.assertRaisesRegex(MalformedError, "dedup must be", self.ship.using, dedup=1.5)

    def test_other_options_keep_the_id_and_an_empty_id_removes_it(self):
        once = self.ship.using(dedup="a")
        self.assertEqual(copy.deepcopy(once).using(priority=1).enqueue(), once.enqueue())
        for nothing in (None, "", b""):
            task = once.using(dedup=nothing)
            self.assertNotEqual(task.enqueue(), task.enqueue())

    def test_another_producer_can_send_the_documented_id(self):
        dedup = hashlib.sha256(b"ship\0order-17").hexdigest()[:32]
        id = self.client.queue("shop").enqueue(json={"task": "ship"}, dedup=dedup)
        self.assertEqual(self.ship.using(dedup="order-17").enqueue().id, id)
