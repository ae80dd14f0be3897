"""Files of 9d3394ca and 4d998c74 (storing_version6.py) open whole, and their history, jobs and
delays continue. long_stored_celery.py continues Celery's tasks."""

import unittest

from raftnet.config import Config
from raftnet.machine.snapshot.state import encode_state
from raftnet.node.snapshots.rebuild import rebuild
from raftnet.raft.entry import EntryKind, encode_entry
from raftnet.wire import commands
from tests.cluster.upgrade import storing_version4 as version4
from tests.cluster.upgrade.storing_version5 import work
from tests.cluster.upgrade.storing_version6 import (
    APP,
    NEW_DELAYS_S,
    THIS_MODULE,
    call,
    celery_figures,
    finished_jobs,
)
from tests.cluster.upgrade.test_stored_version4 import Version4Case
from tests.support import forks
from tests.support.releases import VERSION_0_3_0, VERSION_0_4_0, for_each

setUpModule = forks.instead_of_starts

SNAPSHOTS = ("snapshot/snapshot", "backup")
STORED = (
    VERSION_0_3_0._replace(archive="stored-9d3394ca-version6.zip"),
    VERSION_0_4_0._replace(archive="stored-4d998c74-version6.zip"),
)


def ready_at(machine, time_ms):
    """Advance the cluster time, and return the ready messages of the queue `promoted`."""
    machine.apply(
        encode_entry(
            machine.applied_index + 1, 1, EntryKind.BATCH, commands.encode_batch(time_ms, [])
        )
    )
    queue = machine.executor.queues.by_name[b"promoted"]
    return [queue.message_of(item).body for item in queue.items()]


@for_each(STORED)
class FilesTest(Version4Case):
    def replay(self):
        return rebuild(self.disk("log"), Config(), whole=True).machine

    def test_the_log_has_every_new_operation_that_writes(self):
        self.check_operations(["log"])

    def test_the_snapshot_and_the_backup_hold_the_state_of_the_log(self):
        replayed = self.replay()
        self.assertEqual(replayed.digest, self.said["log"]["digest"])
        for name in SNAPSHOTS:
            with self.subTest(name):
                machine, pieces = self.load(name)
                self.assertTrue(list(encode_state(machine)) == pieces)
                self.assertTrue(list(encode_state(replayed)) == pieces)

    def test_the_archive_has_each_new_kind_of_key(self):
        keys = "\n".join(self.said["log"]["listing"]["keys"])
        for kind in (
            "shipping/raftnet.history/",
            "celery/task-meta/",
            "celery/group-meta/",
            "celery/revoked-tasks/",
            "celery/exchange-bindings/",
            "celery/chord-state/.*/ended/",
            r"celery/chord-state/.*/state\.\d",
        ):
            self.assertRegex(keys, f"(?m)^{kind}")

    def test_promoted_messages_are_due_after_their_new_delays(self):
        due_ms = self.said["log"]["due_ms"]
        messages = self.said["log"]["listing"]["queues"]["promoted"]["messages"]
        self.assertCountEqual(
            [(each["due_ms"] - each["sent_ms"]) // 1000 for each in messages], NEW_DELAYS_S.values()
        )

        machines = {name: self.load(name)[0] for name in SNAPSHOTS}
        machines["log"] = self.replay()
        for name, machine in machines.items():
            with self.subTest(name):
                self.assertEqual(ready_at(machine, due_ms["sooner"] - 1), [])
                self.assertEqual(ready_at(machine, due_ms["sooner"]), [b"sooner"])
                self.assertEqual(ready_at(machine, due_ms["later"] - 1), [b"sooner"])
                self.assertEqual(ready_at(machine, due_ms["later"]), [b"sooner", b"later"])


@for_each(STORED)
class ContinuingTest(Version4Case):
    """A node and a pool of today continue with the files."""

    def check(self, client):
        said = self.said["log"]
        jobs = said["jobs"]
        folder = self.cluster.directory
        self.assertEqual(version4.listing(client), said["listing"])

        work(client, folder, APP, "--history", "1d")
        totals = call(client, folder, THIS_MODULE, "read_totals", [jobs["added up"], jobs["ready"]])
        self.assertEqual(totals, ["Decimal('1.10')", "Decimal('2.10')"])

        newest, *stored = finished_jobs(client, folder)
        self.assertEqual((newest["id"], newest["outcome"]), (jobs["ready"], "done"))
        for record, expected in zip(stored, said["finished"], strict=True):
            self.assertEqual({field: record[field] for field in expected}, expected)

        (found,) = finished_jobs(client, folder, "--find", "4711")
        self.assertEqual(found["id"], jobs["shipped"])
        self.assertEqual([step["name"] for step in found["steps"]], ["charge", "pack"])
        (found,) = finished_jobs(client, folder, "--id", str(jobs["refused"]))
        self.assertEqual((found["outcome"], found["reason"]), ("failed", "no such address"))

    def test_a_log_without_a_snapshot(self):
        self.check(self.open("log"))

    def test_a_snapshot(self):
        self.check(self.open("snapshot"))

    def test_a_backup(self):
        self.check(self.run_alone("--restore", self.path("backup")))


class CeleryFiguresTest(Version4Case):
    release = STORED[1]

    def test_the_figures_of_a_worker_that_has_ended(self):
        stored = self.said["log"]["celery_figures"]
        self.assertEqual([row["task"] for row in stored], ["fail", "mail", "square"])
        for name in ("log", "snapshot"):
            with self.subTest(name):
                rows = celery_figures(self.open(name), self.cluster.directory)
                for row, expected in zip(rows, stored, strict=True):
                    for field in expected.keys() - {"per_minute"}:  # the rate falls as time passes
                        self.assertEqual(row[field], expected[field], field)


if __name__ == "__main__":
    unittest.main()
