"""A restored cluster gives out no number that an earlier cluster gave out."""

import contextlib
import json
import os
import tempfile
import unittest
from datetime import UTC, datetime
from unittest import mock

from raftnet.client import Client, Outcome, StateRefusedError
from raftnet.client.watching import KEY
from raftnet.config import Config
from raftnet.errors import StorageError
from raftnet.machine.machine import Machine
from raftnet.machine.snapshot.state import encode_state
from raftnet.node.snapshots.rebuild import rebuild
from raftnet.node.snapshots.restore import restore
from raftnet.raft.membership import Member, Membership, QuorumRule
from raftnet.storage.disk import Disk
from raftnet.storage.snapshot import write_snapshot
from raftnet.web.streams.source import Topic
from raftnet.web.streams.streams import Streams, read_place
from raftnet.wire.auth import Role
from raftnet.wire.tokens import TokenRow
from tests.support import forks
from tests.web.nodes import NodesCase
from tools.processes import HOST, LocalCluster, free_ports

setUpModule = forks.instead_of_starts

ADDRESS = "127.0.0.1:5001"
LIMIT_S = 60.0
DAY_S = 86_400
YEAR_S = 365 * DAY_S
NOW_S = datetime(2027, 3, 1, tzinfo=UTC).timestamp()
RATES = (249_000, 249_000, 249_000, 31_000)  # per second, just below the documented ones
LIMITS = (2**48, 2**48, 2**48, 2**45)


def after_use(counters: tuple, seconds: int) -> tuple:
    """Return the counters of a cluster that ran at the highest supported rates."""
    return tuple(counter + rate * seconds for counter, rate in zip(counters, RATES, strict=True))


class ClockTest(unittest.TestCase):
    """Restores at chosen times. Counters are (next id, next delivery, key version, log index)."""

    def setUp(self):
        self.folder = self.enterContext(tempfile.TemporaryDirectory())
        self.lines = []

    def backup(self, counters=(5, 3, 7, 20), written_s=NOW_S, state_version=3, token=None) -> str:
        """Write a backup with these counters and return its path."""
        config = Config()
        machine = Machine(config.machine, config.wire)
        executor = machine.executor
        (
            executor.next_message_id,
            executor.leases.next_delivery,
            executor.kv.version,
            machine.applied_index,
        ) = counters
        machine.state_version = state_version
        if token:
            executor.tokens.add(token)
            executor.tokens.serial = token.id >> 32
        members = Membership(
            bytes(16),
            (Member(1, ADDRESS, True),),
            QuorumRule.MAJORITY,
            True,
            state_version=state_version,
        )
        disk = Disk(tempfile.mkdtemp(dir=self.folder))
        write_snapshot(
            disk,
            "backup",
            machine.applied_index,
            2,
            1,
            members,
            0,
            bytes(16),
            encode_state(machine),
        )
        disk.close_all()
        os.utime(disk.path("backup"), (written_s, written_s))
        return disk.path("backup")

    def restore(self, path: str, now_s: float) -> tuple:
        """Restore with the clock at `now_s` and return the counters of the new directory."""
        disk = Disk(os.path.join(tempfile.mkdtemp(dir=self.folder), "data"))
        self.addCleanup(disk.close_all)
        self.data, self.lines = disk.directory, []
        with mock.patch("time.time", return_value=now_s):
            restore(disk, path, ADDRESS, lambda: 9, Config(), self.lines.append)
        rebuilt = rebuild(disk, Config())
        machine, executor = rebuilt.machine, rebuilt.machine.executor
        self.assertEqual(rebuilt.membership.state_version, machine.state_version)
        self.tokens = executor.tokens
        return (
            executor.next_message_id,
            executor.leases.next_delivery,
            executor.kv.version,
            machine.applied_index,
        )

    def test_tokens_come_back(self):
        token = TokenRow("shop", 0x3_0000_0007, Role.WRITE, b"shop.", 9)
        self.restore(self.backup(state_version=4, token=token), NOW_S)
        self.assertEqual((self.tokens.by_name, self.tokens.serial), ({"shop": token}, 3))

    def assert_above(self, higher: tuple, lower: tuple) -> None:
        self.assertTrue(all(a > b for a, b in zip(higher, lower, strict=True)), (higher, lower))

    def warnings(self) -> list[str]:
        return [line for line in self.lines if "clock" in line]

    def test_counters_pass_those_of_a_cluster_that_continued_after_the_backup(self):
        counters = self.restore(self.backup(), NOW_S + 300 * DAY_S)
        self.assert_above(counters, after_use((5, 3, 7, 20), 300 * DAY_S))
        self.assertEqual(self.warnings(), [])
        self.assertIn("restored up to entry 20,", self.lines[-1])

    def test_one_backup_restored_twice(self):
        path = self.backup()
        first = self.restore(path, NOW_S)
        for seconds in (1, DAY_S):
            self.assert_above(self.restore(path, NOW_S + seconds), after_use(first, seconds))

    def test_an_older_backup_after_a_newer_one(self):
        older = self.backup(written_s=NOW_S - DAY_S)
        first = self.restore(self.backup((10**12, 10**12, 10**11, 10**10)), NOW_S)
        self.assert_above(self.restore(older, NOW_S + 60), after_use(first, 60))

    def test_a_chain_of_restores_over_decades_stays_within_the_limits(self):
        counters, now_s = (5, 3, 7, 20), NOW_S
        for seconds in (1, 1, 1, DAY_S, YEAR_S, 10 * YEAR_S, 20 * YEAR_S):
            now_s += seconds
            path = self.backup(after_use(counters, seconds // 2), now_s)
            before, counters = counters, self.restore(path, now_s)
            self.assert_above(counters, after_use(before, seconds))
            self.assert_above(LIMITS, after_use(counters, YEAR_S))
            self.assertEqual(self.warnings(), [])

    def test_the_number_of_restores_uses_up_nothing(self):
        counters = self.restore(self.backup(), NOW_S)
        for seconds in range(1, 6):
            counters = self.restore(self.backup(counters), NOW_S + seconds)
        self.assertEqual(counters, self.restore(self.backup(), NOW_S + 5))

    def test_the_numbers_of_a_date_never_change(self):
        """A release with lower numbers would repeat those of earlier restores."""
        first = 789 * DAY_S * 250_000
        self.assertEqual(self.restore(self.backup(), NOW_S), (first, first, first - 1, first // 8))

    def test_a_backup_from_before_keys_and_leases(self):
        counters = self.restore(self.backup((5, 1, 0, 20), state_version=1), NOW_S)
        self.assert_above(counters, after_use((5, 1, 0, 20), YEAR_S))

    def test_an_impossible_clock_is_refused(self):
        for year in (1970, 2024, 2059, 2106):
            with self.subTest(year):
                with self.assertRaisesRegex(StorageError, f"shows {year}-01-01 .*: set the clock"):
                    self.restore(self.backup(), datetime(year, 1, 1, tzinfo=UTC).timestamp())
                self.assertFalse(os.path.exists(self.data))

    def test_a_clock_far_from_the_date_of_the_backup_is_reported(self):
        for now_s, date in ((NOW_S - 2 * DAY_S, "2027-02-27"), (NOW_S + 20 * YEAR_S, "2047-02-24")):
            with self.subTest(date):
                self.restore(self.backup(), now_s)
                self.assertRegex(
                    "\n".join(self.warnings()),
                    rf"\A.*shows {date} .* written 2027-03-01 .*set the clock.*\Z",
                )

    def test_a_backup_ahead_of_the_clock_is_restored_with_a_warning(self):
        for place, ahead in enumerate((2**47, 2**47, 2**47, 2**44)):
            with self.subTest(place):
                saved = tuple(ahead if at == place else 9 for at in range(4))
                counters = self.restore(self.backup(saved), NOW_S)
                self.assert_above(counters, after_use(saved, DAY_S))
                self.assertLess(counters[place], after_use(saved, 2 * DAY_S)[place])
                self.assertRegex("\n".join(self.warnings()), r"\A.*may repeat.*\Z")

    def test_counters_never_jump_past_the_limit(self):
        with self.assertRaisesRegex(StorageError, "too close to the limit"):
            self.restore(self.backup((2**48 - 1_000, 3, 7, 20)), NOW_S)


def use(client: Client) -> dict:
    """Make the cluster give out a number of each kind, and return them."""
    version = client.kv_put("limit", "20")
    queue = client.queue("jobs")
    message_id = queue.enqueue("pay")
    (message,) = queue.lease(3_600)
    with client.lock("report") as lock:
        fencing = lock.number
    return {
        "version": version,
        "id": message_id,
        "delivery": message.delivery,
        "fencing": fencing,
        "index": client.leader_status().commit_index,
        "receipt": message.receipt,
    }


def start_restored(cluster: LocalCluster, source: str) -> str:
    """Replace the cluster's nodes by one that is restored from `source`; return its address."""
    cluster.kill()
    address = f"{HOST}:{free_ports(1)[0]}"
    cluster.add(address, [address, "--restore", source]).start().wait_ready(LIMIT_S)
    return address


class RisingTest(unittest.TestCase):
    """Real nodes and the real clock."""

    def test_every_number_rises_from_restore_to_restore(self):
        cluster = self.enterContext(LocalCluster(1)).start(LIMIT_S)
        backup = os.path.join(cluster.directory, "backup")
        with Client(cluster.addresses, LIMIT_S) as client:
            client.backup(backup)
            before = use(client)
        for source in (backup, backup, cluster.data_of(cluster.nodes[0].address)):
            with Client(start_restored(cluster, source), LIMIT_S) as client:
                after = use(client)
            for name in ("version", "id", "delivery", "fencing", "index"):
                with self.subTest(name, source=os.path.basename(source)):
                    self.assertGreater(after[name], before[name])
            before = after

    def test_a_doubtful_clock_is_logged_as_a_warning(self):
        cluster = self.enterContext(LocalCluster(1)).start(LIMIT_S)
        backup = os.path.join(cluster.directory, "backup")
        with Client(cluster.addresses, LIMIT_S) as client:
            client.backup(backup)
        os.utime(backup, (0, 0))
        node = cluster.node(start_restored(cluster, backup))
        node.interrupt(LIMIT_S)
        self.assertRegex(node.log_text(), "WARNING: this machine's clock .* written 1970-01-01")


class StaleNumbersTest(NodesCase):
    """The old cluster and the restored one did the same work after the backup."""

    @classmethod
    def setUpClass(cls):
        cluster = cls.enterClassContext(LocalCluster(1)).start(LIMIT_S)
        backup = os.path.join(cluster.directory, "backup")
        with Client(cluster.addresses, LIMIT_S) as client:
            cls.kept_version = client.kv_put("kept", "1")
            client.queue("kept").enqueue("pay")
            cls.kept_receipt = client.queue("kept").lease(3_600)[0].receipt
            client.backup(backup)
            cls.old = use(client)
        cls.cluster = mock.Mock(addresses=[start_restored(cluster, backup)])
        with Client(cls.cluster.addresses, LIMIT_S) as client:
            cls.new = use(client)
            for _ in range(5):  # without a jump, the log would pass the old index
                client.kv_put("other", "1")

    async def test_a_stale_version_is_refused(self):
        with self.assertRaises(StateRefusedError):
            await self.client.kv_put("limit", "21", condition={"version": self.old["version"]})

    async def test_a_stale_receipt_is_refused(self):
        self.assertEqual(await self.client.extend(self.old["receipt"], 3_600), [Outcome.STALE])
        self.assertEqual(await self.client.extend(self.new["receipt"], 3_600), [Outcome.DONE])

    async def test_a_stale_etag_does_not_match(self):
        old, new = (f'"{numbers["version"]}"' for numbers in (self.old, self.new))
        self.assertEqual((await self.get("/kv/limit", if_none_match=old)).status, 200)
        self.assertEqual((await self.get("/kv/limit", if_none_match=new)).status, 304)
        self.assertEqual((await self.put("/kv/limit", "21", if_match=old)).status, 412)

    async def test_versions_and_receipts_in_the_backup_stay_valid(self):
        await self.client.kv_put("kept", "2", condition={"version": self.kept_version})
        self.assertEqual(await self.client.ack(self.kept_receipt), [Outcome.DONE])

    async def test_a_watch_from_an_old_index_reports_missed_changes(self):
        async with self.client.watch(prefix="", from_index=self.old["index"]) as events:
            self.assertEqual((await anext(aiter(events))).type, "gone")

    async def test_an_http_stream_from_an_old_id_reports_missed_changes(self):
        pieces = await Streams(self.client).begin(
            Topic(KEY, b"other"), read_place(f"{self.old['index']}.1")
        )
        await self.enterAsyncContext(contextlib.aclosing(pieces))
        async for piece in pieces:
            if b"data: " in piece:
                break
        self.assertEqual(json.loads(piece.split(b"data: ")[1].splitlines()[0])["type"], "gone")


if __name__ == "__main__":
    unittest.main()
