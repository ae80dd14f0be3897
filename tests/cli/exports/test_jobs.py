"""Tasks after an export and an import, and the jobs that an export must leave out."""

import io
import json
import unittest
from datetime import date
from functools import partial
from unittest import mock

from raftnet.cli.exports.exporting import Export
from raftnet.cli.exports.importing import Import
from raftnet.cli.exports.parsing import read_records
from raftnet.cli.output import Output
from raftnet.tasks import App, gather, receive, sleep, step
from raftnet.wire.reservedkeys import HELD, JobKeys


def export(client):
    """Return the export, and the lines on stderr."""
    output = Output(io.BytesIO(), io.StringIO())
    with mock.patch.object(Export, "_source", lambda _: "memory"):
        Export(client, partial(map, client.kv_get), output, None, None).run()
    return output.stdout.getvalue(), output.stderr.getvalue().splitlines()


def load(client, data):
    output = Output(io.BytesIO(), io.StringIO())
    run = Import(client, partial(map, client.kv_get), output, overwrite=False, again="")
    run.run(read_records([data], "utf-8"))


class JobsTest(unittest.TestCase):
    def setUp(self):
        self.app = App("shop")

    def test_tasks_run_and_store_their_results(self):
        is_broken = True

        @self.app.task(retries=0)
        def weekday(day: date) -> int:
            assert not is_broken
            return day.weekday()

        with self.app.testing() as cluster:
            weekday.enqueue(date(2030, 1, 1))
            cluster.run(1, raises=False)
            weekday.using(unique="u").enqueue(date(2030, 1, 2))
            weekday.using(delay=600).enqueue(date(2030, 1, 3))
            data, notes = export(self.app.client)
        self.assertEqual(notes, [])
        self.assertNotIn(b'"type":"key"', data)

        is_broken = False
        with self.app.testing() as cluster:
            load(self.app.client, data)
            self.assertEqual(self.app.client.queue("shop.dead").redrive(), 1)
            ids = [each.id for each in self.app.client.queue("shop").inspect(state="all")[1]]
            cluster.run(601)
            self.assertEqual([weekday.job(id).result(0) for id in ids], [2, 1, 3])

    def test_jobs_that_depend_on_their_ids_are_named_and_left_out(self):
        @self.app.task(queue="shop/children")
        def child() -> None: ...

        @self.app.task(retries=0)
        def workflow(kind: str) -> None:
            step("first", lambda: 1)
            if kind == "parent":
                gather("all", [child.bind()])
            assert kind != "dead"
            sleep("long", 3600)
            receive("go")

        def call(**fields):
            return queue.enqueue(json={"task": "workflow", "args": ["new"], **fields})

        with self.app.testing() as cluster:
            client = self.app.client
            queue = client.queue("shop")
            client.queue("shop/children").pause()
            waiting, parent, dead = [workflow.enqueue(kind) for kind in ("", "parent", "dead")]
            cluster.run(1, raises=False)
            with_event = workflow.enqueue("")
            with_event.send("go")
            marker = HELD.key("shop", "a" * 20)
            client.kv_put(marker, "open", ttl_s=60)
            held = call(parent=marker)
            committed = call(parent=HELD.key("shop", "b" * 20))
            unstarted = call()
            client.kv_put(JobKeys("shop", unstarted).inbox, "{}", ttl_s=60)
            foreign = call(parent="a field of the user")
            (started_child,) = client.queue("shop/children").peek()
            data, notes = export(client)

        self.assertCountEqual(
            [note.partition("left out: message ")[2] for note in notes],
            [
                f"{waiting.id} of shop has stored steps",
                f"{parent.id} of shop has stored steps",
                f"{dead.id} of shop.dead has stored steps",
                f"{with_event.id} of shop has events",
                f"{held} of shop is held for a database commit",
                f"{started_child.id} of shop/children is the child of a workflow",
            ],
        )
        records = [json.loads(line) for line in data.splitlines()[1:-1]]
        self.assertEqual(
            [record.get("id") for record in records if record["type"] != "queue"],
            [committed, unstarted, foreign],
        )
