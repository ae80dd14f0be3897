"""What staggered dials cost new clients, in time and in connections; for `.ci/measure faults`."""

import statistics
import tempfile
import unittest
from collections import defaultdict

from tests.cluster.silent import ways
from tests.cluster.silent.scene import DROPPED, FOLLOWER, FROZEN, LEADER, LIST, NAME, Row, Scene
from tests.support import releases
from tests.support.timelimits import at_most, only_measured
from tools.processes import ROOT

RUNS = 7
NEW_CLIENTS = 200
CROWD = 100
CROWD_S = 20
FIRST_ENQUEUES = {
    "Client": ways.Blocking,
    "AsyncClient": ways.Asyncio,
    "raftnet enqueue": ways.Enqueue,
}
NEW_EACH_CALL = {"Client": "new-blocking", "AsyncClient": "new-asyncio"}  # kinds of producer.py


class NewClients(ways.Blocking):
    """A process that makes a new client for each call."""

    def __init__(self, scene, kind, timeout_s, root=ROOT):
        super().__init__(scene, root)
        self.words = (ways.PRODUCER, kind, str(timeout_s))
        self.start()


def first_enqueue_s(way_type, scene):
    with way_type(scene) as way:
        return way.first_use_s()


def count_dials(way_type, scene, root):
    with way_type(scene, root) as way:
        way.first_use_s()
        return len(way.dials())


@only_measured
class SilentNodesTest(unittest.TestCase):
    def check_first_enqueue(self, silence, silent, nodes, limit_ms):
        scene = self.enterContext(Scene(Row(silence, FOLLOWER, LIST), nodes))
        healthy, impaired = defaultdict(list), defaultdict(list)
        for _ in range(RUNS):
            for name, way_type in FIRST_ENQUEUES.items():
                healthy[name].append(first_enqueue_s(way_type, scene))
            scene.silence(silent)
            for name, way_type in FIRST_ENQUEUES.items():
                impaired[name].append(first_enqueue_s(way_type, scene))
            scene.heal()
        self.assertCountEqual(scene.take_stored(), scene.marks)
        for name in FIRST_ENQUEUES:
            extra_s = statistics.median(impaired[name]) - statistics.median(healthy[name])
            at_most(
                f"{name}: delay of the first enqueue, {silent} of {nodes} nodes {silence}",
                extra_s * 1000,
                limit_ms,
                "ms",
            )

    def test_one_of_three_is_frozen(self):
        self.check_first_enqueue(FROZEN, 1, 3, 100)

    def test_one_of_three_is_dropped(self):
        self.check_first_enqueue(DROPPED, 1, 3, 100)

    def test_two_of_five_are_frozen(self):
        self.check_first_enqueue(FROZEN, 2, 5, 200)

    def test_two_of_five_are_dropped(self):
        self.check_first_enqueue(DROPPED, 2, 5, 200)

    def test_clients_with_a_short_timeout_succeed(self):
        for row in Row(FROZEN, LEADER, LIST), Row(DROPPED, LEADER, NAME, True):
            with self.subTest(row.name), Scene(row) as scene:
                scene.silence()
                for name, kind in NEW_EACH_CALL.items():
                    with NewClients(scene, kind, 0.5) as clients:
                        failed = sum(len(clients.errors(1)) for _ in range(NEW_CLIENTS))
                    at_most(
                        f"{name}: failures of {NEW_CLIENTS} new clients with timeout_s=0.5, "
                        f"{row.name}",
                        failed,
                        0,
                    )


@only_measured
class BesideAReleaseTest(unittest.TestCase):
    """Release 0.3.0 dials one address at a time."""

    def setUp(self):
        self.release = self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-"))
        releases.unpack(releases.VERSION_0_3_0, self.release)

    def test_a_healthy_cluster_gets_no_more_connections(self):
        for row in (
            Row(FROZEN, LEADER, LIST),
            Row(FROZEN, FOLLOWER, LIST, True),
            Row(FROZEN, FOLLOWER, NAME),
            Row(FROZEN, LEADER, NAME, True),
        ):
            with self.subTest(row.name), Scene(row) as scene:
                for name, way_type in FIRST_ENQUEUES.items():
                    runs = [
                        [count_dials(way_type, scene, root) for root in (ROOT, self.release)]
                        for _ in range(RUNS)
                    ]
                    today, released = map(statistics.median, zip(*runs, strict=True))
                    at_most(
                        f"{name}: connections to a healthy cluster beside 0.3.0, "
                        f"{row.name.removeprefix(FROZEN + '_')}",
                        today,
                        released,
                    )

    def test_a_frozen_cluster_gets_no_storm_of_connections(self):
        scene = self.enterContext(Scene(Row(FROZEN, LEADER, LIST)))
        for name, kind in NEW_EACH_CALL.items():
            rate, most_open = self.face_frozen_cluster(scene, kind, ROOT)
            old_rate, old_most_open = self.face_frozen_cluster(scene, kind, self.release)
            label = f"{name}: {CROWD} clients of a frozen cluster"
            at_most(f"{label}, dials per client and second (0.3.0: {old_rate:.2f})", rate, 1)
            at_most(
                f"{label}, connections open at once (0.3.0: {old_most_open})",
                most_open,
                CROWD * len(scene.servers),
            )

    def face_frozen_cluster(self, scene, kind, root):
        """Return the dials per client and second, and the most connections that were open."""
        for node in scene.cluster.nodes:
            node.suspend()
        with NewClients(scene, kind, CROWD_S, root) as clients:
            self.assertEqual(len(clients.errors(CROWD)), CROWD)
            dials = clients.dials()
        scene.heal()
        return len(dials) / CROWD / CROWD_S, max(len(dial.still_open) + 1 for dial in dials)
