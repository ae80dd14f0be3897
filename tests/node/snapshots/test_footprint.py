"""Snapshots that shrink the files, and FULL for a nearly full disk, on nodes without sockets."""

from unittest import mock

from raftnet.config import KIB, Config, MemoryConfig, SnapshotConfig
from raftnet.errors import ErrorCode
from raftnet.node.snapshots import statesize
from raftnet.report.why import Look, explain
from raftnet.wire import commands, kvcommands, queuecommands, requests, snapshots
from raftnet.wire.frames import Kind
from raftnet.wire.memory import encode_memory_reply
from tests.support.replicas import Node, Nodes, ReplicaCase

A, B, C = "a:1", "b:1", "c:1"
WAIT_MS = 1_500
LARGE = commands.encode_enqueue(b"other", [bytes(2 * KIB)])  # too large for the reserve


def bodies(count: int, first: int = 0) -> list[bytes]:
    return [b"%1000d" % number for number in range(first, first + count)]


class FootprintCase(ReplicaCase):
    """A cluster for which a few hundred messages are a large backlog."""

    def begin(self, *addresses: str, **limits: int) -> None:
        limits = {
            "log_bytes_min": 200 * KIB,
            "tail_bytes": 2 * KIB,
            "shrink_wait_ms": WAIT_MS,
            "small_state_bytes": 8 * KIB,
            "obsolete_bytes_min": 4 * KIB,
        } | limits
        self.nodes = Nodes(
            config=Config(
                snapshot=SnapshotConfig(**limits),
                memory=MemoryConfig(limit_bytes=10**9, return_bytes=50 * KIB, look_ms_min=500),
            )
        )
        self.all = self.nodes.founders(*addresses)
        self.nodes.run_until(self.nodes.settled)
        self.leader = self.nodes.serving()
        self.others = [node for node in self.all if node is not self.leader]

    def wait(self, span_ms: int = 1_200) -> None:
        for _ in range(span_ms // 100):
            self.nodes.step(100)

    def request(self, *pieces: bytes) -> tuple[int, bytes]:
        return self.nodes.answer_to(
            self.leader,
            Kind.REQUEST,
            requests.encode_request(requests.NO_SESSION, 1, 0, list(pieces)),
        )

    def execute(self, *pieces: bytes) -> None:
        kind, body = self.request(*pieces)
        self.assertEqual(kind, Kind.REPLY, body)

    def fill(self, count: int = 300) -> None:
        self.store(commands.encode_enqueue(b"q", bodies(count)))

    def store(self, *pieces: bytes) -> None:
        """Execute these, wait for the regular snapshot, and count snapshots from then on."""
        self.execute(*pieces)
        self.wait()
        for node in self.all:
            node.lines.lines.clear()

    def drain(self, count: int = 300) -> None:
        self.execute(commands.encode_dequeue(b"q", count))

    def taken(self, node: Node) -> int:
        return sum(line.startswith("taking a snapshot") for line in node.lines.lines)

    def files(self, node: Node) -> int:
        """Return the bytes of the log and of all snapshots that the node holds open."""
        return node.state.store.log_bytes + sum(
            file.meta.size for file in node.replica.snapshots._files()
        )

    def assert_shrinks(self) -> None:
        self.assertGreater(min(map(self.files, self.all)), 200 * KIB)
        self.wait(WAIT_MS + 2_500)
        self.assertLess(max(map(self.files, self.all)), 8 * KIB)


class ShrinkTest(FootprintCase):
    """The files and the memory follow the state down."""

    def test_idle_leader_and_followers_shrink_once_after_a_drain(self):
        self.begin(A, B, C)
        self.fill()
        self.drain()
        self.assert_shrinks()
        self.wait(2 * WAIT_MS)
        self.assertEqual([self.taken(node) for node in self.all], [1, 1, 1])

    def test_the_tail_of_the_log_shrinks_too(self):
        self.begin(A, tail_bytes=10**9)
        self.fill()
        self.drain()
        self.assert_shrinks()

    def test_after_expiry(self):
        self.begin(A)
        self.execute(queuecommands.encode_enqueue_with(b"q", bodies(300), ttl_ms=2_000))
        self.wait(2_000)
        self.assert_shrinks()

    def test_after_deleting_keys(self):
        self.begin(A)
        self.store(*[kvcommands.encode_kv_put(body[-9:], body) for body in bodies(300)])
        self.wait(2 * WAIT_MS)
        self.assertEqual(self.taken(self.leader), 0)
        self.execute(*[kvcommands.encode_kv_delete(body[-9:]) for body in bodies(300)])
        self.assert_shrinks()

    def test_after_a_restart(self):
        self.begin(A)
        self.fill()
        self.drain()
        self.nodes.kill(A)
        self.nodes.revive(A)
        self.nodes.run_until(self.nodes.settled)
        self.assert_shrinks()

    def test_equal_bodies_make_a_small_snapshot_of_a_large_state(self):
        self.begin(A)
        self.execute(commands.encode_enqueue(b"q", [bytes(1_000)] * 150))
        self.wait()
        self.nodes.answer_to(self.leader, Kind.TAKE_SNAPSHOT, snapshots.encode_take_snapshot(True))
        self.assertLess(self.leader.state.store.snapshot.meta.size, 8 * KIB)
        self.drain()
        self.wait(WAIT_MS + 1_500)
        self.assertEqual(self.taken(self.leader), 2)

    def test_a_running_drain_is_left_alone_and_returns_memory_in_steps(self):
        self.begin(A)
        self.fill()
        asked = []
        self.leader.replica.memory._measure = lambda near: asked.append(near) or 1
        for _ in range(15):
            self.drain(20)
            self.wait(600)
        self.assertEqual((self.taken(self.leader), asked.count(0)), (0, 5))
        self.assert_shrinks()
        self.assertEqual(asked.count(0), 6)

    def test_an_estimate_that_is_far_too_low_causes_no_storm(self):
        self.enterContext(mock.patch.object(statesize, "_sum_queues", lambda *_: (0, b"")))
        self.begin(A)
        self.fill()
        for _ in range(4):
            self.execute(commands.encode_enqueue(b"q", [b"x"]))
            self.wait(WAIT_MS + 1_000)
        self.assertEqual(self.taken(self.leader), 1)  # which corrects the estimate

    def test_a_backup_can_finish_reading_the_replaced_snapshot(self):
        self.begin(A)
        self.fill()
        _, body = self.nodes.answer_to(
            self.leader, Kind.TAKE_SNAPSHOT, snapshots.encode_take_snapshot(True)
        )
        index = snapshots.decode_snapshot_taken(body).index
        self.drain()
        self.wait(WAIT_MS + 2_500)
        self.assertGreater(self.leader.replica.snapshots.index, index)
        kind, _ = self.nodes.answer_to(
            self.leader, Kind.READ_SNAPSHOT, snapshots.encode_read_snapshot(index, 0, 700)
        )
        self.assertEqual(kind, Kind.SNAPSHOT_PART)

    def test_the_estimate_is_summed_in_slices(self):
        self.begin(A)
        for number, body in enumerate(bodies(25)):
            self.execute(
                commands.encode_enqueue(b"q%d" % number, [body]),
                kvcommands.encode_kv_put(b"k%d" % number, body),
            )
        size, found = statesize.StateSize(), []
        with mock.patch.object(statesize, "SLICE_ITEMS", 10):
            for _ in range(4):
                size.update(self.leader.state.machine)
                found.append((size.bytes // 10_000, size.is_known))
        self.assertEqual(found, [(2, False), (4, False), (5, True), (5, True)])


class DiskTest(FootprintCase):
    """Three voters with a backlog; a test sets the free space."""

    def setUp(self):
        self.begin(A, B, C)
        self.fill()
        self.needed = self.leader.replica.memory.disk_needed_bytes
        self.assertAlmostEqual(self.needed, 3 * (305_000 - 8 * KIB), delta=10_000)
        self.free(10, *self.all)

    def free(self, times: float, *nodes: Node) -> None:
        """Give these nodes so many times the space that one snapshot needs."""
        for node in nodes:
            node.state.disk_free_bytes = int(times * self.needed)
        self.wait(2_000)

    def assert_full(self) -> str:
        answer = self.request(LARGE)
        self.assert_error(answer, ErrorCode.FULL)
        return requests.decode_error(answer[1])[2]

    def finding(self, has_prefix: bool = False) -> tuple[str, str]:
        """Return the kind and the address of the finding of `why` about disk space."""
        told = {node.state.address: node.replica for node in self.all}
        look = Look(
            list(told),
            {address: each.reads.status() for address, each in told.items()},
            statistics={
                address: each.figures.statistics([])
                for address, each in told.items()
                if not has_prefix
            },
        )
        return next(
            ((each.kind, each.address) for each in explain(look) if "disk" in each.kind), ("", "")
        )

    def test_a_follower_warns_then_refuses_and_a_drain_ends_that(self):
        small = self.others[0]
        address = small.state.address
        self.free(1.5, small)
        self.assertEqual(self.leader.state.disk_note, "")
        self.free(1.3, small)
        self.assertIn("will soon be refused", self.leader.replica.reads.status().note)
        self.assertEqual(self.finding(), ("disk_short", address))
        self.execute(LARGE)
        self.free(0.99, small)
        self.assertEqual(self.finding(), ("disk_nearly_full", address))
        self.assertEqual(self.finding(has_prefix=True), ("disk_nearly_full", None))
        self.assertRegex(
            self.assert_full(),
            f"^the disk of {address} is nearly full "
            r"\(0 MB free, a snapshot needs 0 MB\): consume",
        )
        for node in (self.leader, small):
            self.assertTrue(any("are refused" in line for line in node.lines.lines))
        self.assert_error(self.request(commands.encode_enqueue(b"q", [b"x"])), ErrorCode.FULL)
        self.execute(kvcommands.encode_kv_put(b"lock", b"mine"))
        self.free(1.2, small)
        self.assert_full()
        self.drain(150)
        self.wait(2_000)
        self.execute(LARGE)
        self.assertEqual(self.finding(), ("", ""))
        self.assertIn("there is enough disk space again", self.leader.lines.lines)

    def test_the_needs_of_nodes_on_one_disk_add_up(self):
        self.free(2.9, *self.all)
        self.execute(LARGE)
        for node in self.all:
            node.state.disk_id = 7
        self.wait()
        self.assertIn("the snapshots of its 3 nodes need 2 MB", self.assert_full())

    def test_a_voter_that_is_down_full_or_older_does_not_count(self):
        small = self.others[0]
        self.free(0.5, small)
        self.assert_full()
        with mock.patch(
            "raftnet.node.capacity.memory.encode_memory_reply",
            lambda use, disk: encode_memory_reply(use),
        ):
            self.wait()
            self.execute(LARGE)
        self.wait()
        self.assert_full()
        small.replica.set_disk_full(True)
        self.wait()
        self.execute(commands.encode_dequeue(b"other"))  # the test's disk finds room again
        self.assertFalse(self.leader.replica.memory.refuses_for_disk)
        self.wait()
        self.assert_full()
        self.nodes.kill(small.state.address)
        self.wait(2_000)
        self.execute(LARGE)

    def test_a_small_state_may_use_the_disk_to_the_end(self):
        self.drain(297)
        self.free(0, *self.all)
        self.execute(LARGE)
        self.assertEqual(self.leader.state.disk_note, "")

    def test_the_space_that_a_running_snapshot_takes_is_no_shortage(self):
        self.free(1.6, *self.all)
        self.execute(LARGE)
        with mock.patch.object(self.leader.ports, "make_snapshot"):
            self.nodes.ask(
                self.leader, Kind.TAKE_SNAPSHOT, snapshots.encode_take_snapshot(True), "backup"
            )
            self.wait()
            self.free(0.8, self.leader)
            self.execute(LARGE)
            self.fill(150)  # but growth counts
            self.assert_full()


class EarlySnapshotTest(FootprintCase):
    """A long log on a disk with little room."""

    def test_the_log_stays_small_and_the_bytes_written_are_proportional(self):
        self.begin(A, log_bytes_min=10**9, tail_bytes=10**9)
        node, largest = self.leader, 0
        self.fill(20)
        for number in range(40):
            node.state.disk_free_bytes = 200_000 - self.files(node)
            self.execute(commands.encode_enqueue(b"q", bodies(10, 20 + 10 * number)))
            self.drain(10)
            self.wait(600)
            largest = max(largest, self.files(node))
        self.assertLess(largest, 90_000)
        self.assertIn(self.taken(node), range(5, 21))
