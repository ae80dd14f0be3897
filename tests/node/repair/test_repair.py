"""The repair of damaged pages from the other members."""

import unittest
from unittest import mock

from raftnet.errors import DamagedError, ErrorCode, StorageError
from raftnet.node.repair import fetcher
from raftnet.node.snapshots.rebuild import load_machine
from raftnet.storage.healing import open_store
from raftnet.storage.pagetable import SUSPECT_NAME
from raftnet.storage.snapshot import SnapshotFile
from raftnet.wire import commands, requests, snapshots
from raftnet.wire.bodies import (
    Bodies,
    Wanted,
    decode_bodies,
    decode_bodies_reply,
    encode_bodies,
    encode_bodies_reply,
)
from raftnet.wire.frames import Kind
from tests.node.repair.damagedpages import DamageCase
from tests.node.snapshots.test_backlog import BODIES, BODY_BYTES
from tests.storage.building import disk_with

FETCHED = "installed a member's snapshot"
PEEK = requests.encode_read(True, commands.encode_peek(b"q", BODIES))


class TestBodies(DamageCase):
    def test_one_two_and_three_nodes_need_no_snapshot_of_another(self):
        for count in (1, 2, 3):
            for number, node in enumerate(damaged := self.prepare()[:count]):
                self.spoil(node, 40 + 10 * number)
            self.restart(*damaged)
            self.assert_repaired()
            self.assertEqual(self.lines.count("repaired 1 damaged page"), count)
            self.assertNotIn(FETCHED, self.lines)

    def test_a_deleted_and_a_truncated_file(self):
        first, second, third = self.prepare()
        first.disk.lose("pages-1")
        second.disk.cut("pages-1", 30_000)
        self.spoil(third, 30)
        self.restart(*self.all)
        self.assert_repaired()

    def test_no_leader_and_no_newer_entry_is_needed(self):
        node, *_ = self.prepare()
        index = node.state.machine.applied_index
        self.spoil(node, 40)
        self.restart(*self.all)
        with mock.patch("raftnet.raft.election.may_campaign", return_value=False):
            self.nodes.run_until(lambda: not node.disk.exists(SUSPECT_NAME))
        self.assertEqual(node.state.store.snapshot.meta.index, index)
        self.assert_repaired()

    def test_only_the_log_of_a_stalled_node_has_the_body(self):
        ahead, *behind = self.prepare()
        self.execute(commands.encode_dequeue(b"q", BODIES))
        self.nodes.run_until(self.nodes.settled)
        for node in behind:
            self.spoil(node, 40)
        self.bodies = [body.upper() for body in self.bodies]
        self.fill()
        self.save(ahead)
        self.spoil(ahead, 60)
        self.restart(*self.all)
        self.assert_repaired()
        self.assertEqual(self.lines.count(FETCHED), 2)

    def test_a_body_is_supplied_only_if_it_matches_and_is_intact(self):
        node, *_ = self.prepare()
        queue = node.state.machine.executor.queues.by_name[b"q"]
        good, bad = (Wanted(b"q", n, queue.sent_ms(n, 0), BODY_BYTES) for n in (41, 61))
        self.spoil(node, 60)
        wanted = [
            good,
            bad,
            good._replace(sent_ms=1),
            good._replace(size=9),
            good._replace(queue=b"other"),
            good._replace(id=999),
        ]
        _, body = self.nodes.answer_to(
            node, Kind.BODIES, encode_bodies(1, node.state.cluster_id, wanted)
        )
        self.assertEqual(decode_bodies_reply(body).bodies, [self.bodies[40], *[b""] * 5])
        for cluster_id, wanted, code in (
            (bytes(16), [good], ErrorCode.NOT_READY),
            (node.state.cluster_id, [good] * 257, ErrorCode.BAD_REQUEST),
            (node.state.cluster_id, [good._replace(size=1 << 30)], ErrorCode.BAD_REQUEST),
        ):
            self.assert_error(
                self.nodes.answer_to(node, Kind.BODIES, encode_bodies(1, cluster_id, wanted)), code
            )
        self.assert_repaired()


class TestSnapshots(DamageCase):
    def consume_and_spoil(self, node):
        self.execute(commands.encode_dequeue(b"q", 50))
        self.nodes.run_until(self.nodes.settled)
        self.spoil(node, 40)
        del self.bodies[:50]

    @mock.patch.object(fetcher, "PART_BYTES", 2_000)
    def test_a_stalled_node_counts_for_the_quorum_and_keeps_later_entries(self):
        _, node, other = self.prepare()
        self.consume_and_spoil(node)
        self.nodes.kill(other.begin.address)
        self.restart(node)
        self.nodes.run_until(lambda: node.state.raft.incoming is not None)
        self.write_log(3)
        self.assertTrue(node.state.is_stalled)
        self.nodes.run_until(lambda: not node.state.is_stalled)
        self.assertEqual(node.state.store.last_index, node.state.store.snapshot.meta.index + 3)
        self.nodes.revive(other.begin.address)
        self.assert_repaired()

    def test_the_only_node_that_can_lead_is_stalled(self):
        node, short, other = self.prepare()
        self.consume_and_spoil(node)
        self.read_snapshot(self.nodes, short)
        self.nodes.kill(short.begin.address)
        self.write_log(3)
        self.nodes.kill(other.begin.address)
        self.restart(node, short)
        with mock.patch.object(fetcher.Fetcher, "snapshot", lambda *_: ()):
            self.nodes.run_until(lambda: node.state.leads)
            self.assertIn("repairing", node.state.why_not_serving()[1])
            self.nodes.run_until(lambda: self.nodes.serving() is short)
        self.nodes.revive(other.begin.address)
        self.assert_repaired()

    @mock.patch("raftnet.node.repair.repair._MANY_PAGES", 10)
    def test_much_damage_is_repaired_by_a_snapshot(self):
        _, node, _ = self.prepare()
        node.disk.lose("pages-1")
        self.restart(node)
        self.assert_repaired()
        self.assertIn(FETCHED, self.lines)

    def test_a_consumed_page_needs_only_a_snapshot(self):
        (node,) = self.prepare(1, verify_pause_ms=1_000)
        self.consume_and_spoil(node)
        self.nodes.run_until(lambda: node.state.damage.found)
        self.assert_repaired()


class TestReaders(DamageCase):
    def test_a_read_is_refused_and_all_damage_is_found(self):
        node, *_ = self.prepare()
        self.spoil(node, 40)
        self.spoil(node, 80)
        self.assert_error(self.nodes.answer_to(node, Kind.READ, PEEK), ErrorCode.NOT_READY)
        self.assert_repaired()
        self.assertIn("repaired 2 damaged page", self.lines)

    def test_a_backup_gets_the_repaired_snapshot(self):
        node, *_ = self.prepare()
        self.spoil(node, 40)
        self.assert_error(
            self.nodes.answer_to(
                node,
                Kind.READ_SNAPSHOT,
                (snapshots.encode_read_snapshot(self.take().index, 0, 1 << 20)),
            ),
            ErrorCode.NO_SNAPSHOT,
        )
        _, data = self.read_snapshot(self.nodes, node)
        self.assert_holds_backlog(
            load_machine(SnapshotFile.open(disk_with("backup", data), "backup"), self.nodes.config)
        )

    def test_a_refill(self):
        leader, node, _ = self.prepare()
        self.spoil(leader, 40)
        self.nodes.kill(node.begin.address)
        node.wipe()
        self.nodes.revive(node.begin.address)
        self.nodes.run_until(lambda: leader.state.raft.membership.is_voter(node.state.node_id))
        self.ids[1] = node.state.node_id
        self.assert_repaired()

    def test_without_healing_the_node_stops_and_does_not_start(self):
        node, *_ = self.prepare()
        node.begin.heals = False
        self.spoil(node, 40)
        self.nodes.ask(node, Kind.READ, PEEK)
        self.assertRaisesRegex(DamagedError, "pages-1: damaged at byte", self.wait, 1_000)
        node.disk.kill()
        with self.assertRaisesRegex(StorageError, "pages-1: damaged .* without --no-healing"):
            open_store(node.disk, [], node.begin.address, int, len, 1 << 20, refuse=True)


class TestNoCopy(DamageCase):
    def test_it_saves_what_it_found_and_waits_for_the_last_copy(self):
        first, second, third = self.prepare()
        self.nodes.kill(third.begin.address)
        first.disk.lose("pages-1")
        self.spoil(second, 40)
        self.restart(first, second)
        self.nodes.run_until(lambda: first.state.damage.is_stuck)
        self.assertIsNone(self.nodes.serving())
        self.assertEqual(len(first.state.store.snapshot.damaged_pages()), 1)
        self.assertEqual(first.replica.figures.statistics([]).numbers["repair_stuck"], 1)
        self.nodes.revive(third.begin.address)
        self.assert_repaired()

    @mock.patch.object(fetcher.Fetcher, "answered", lambda *_: True)
    def test_a_stalled_node_does_not_keep_its_log_in_memory(self):
        _, node, _ = self.prepare()
        self.nodes.config.raft.log_memory_bytes_max = 4_000
        self.spoil(node, 40)
        self.restart(node)
        self.write_log(100)
        self.assertTrue(node.state.is_stalled)
        self.assertLess(node.state.raft.log.memory_bytes, 5_000)


class TestFetcher(DamageCase):
    def test_a_late_reply_to_an_earlier_request_is_ignored(self):
        node, other, _ = self.prepare()
        asking, address = node.replica.repair.fetcher, other.begin.address
        steps = asking.bodies([address], [Wanted(b"q", 1, 0, 4)])
        next(steps)
        _, _, request = node.ports.frames[-1]
        tag, _, _ = decode_bodies(request)
        for reply in (Bodies(tag - 1, 1, False, [b"late"]), Bodies(tag, 1, False, [b"good"])):
            asking.answered(address, Kind.BODIES_REPLY, encode_bodies_reply(reply))
        with self.assertRaises(StopIteration) as ended:
            next(steps)
        self.assertEqual(ended.exception.value[address].bodies, [b"good"])


if __name__ == "__main__":
    unittest.main()
