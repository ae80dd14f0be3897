"""One node is silent and the others have a leader: each way in works, from old and new processes.

An old process has made a burst of calls before the silence, and so has idle connections. The test
judges results and counts. The gate runs some rows with some ways; `.ci/measure faults` runs all,
and judges and prints the pauses: how much longer the calls take than without the silence.
"""

import itertools
import os
import statistics
import time
import unittest
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from importlib.util import find_spec
from typing import NamedTuple

from tests.cluster.silent import ways
from tests.cluster.silent.connections import connections_to, with_stuck_requests
from tests.cluster.silent.scene import (
    DROPPED,
    FOLLOWER,
    FROZEN,
    LEADER,
    LIST,
    MAP,
    NAME,
    Row,
    Scene,
)
from tests.support import timelimits

BURST = 8
DIALS_MAX = 3  # of one client to the silent node; a busy machine may cause some retries
OLD, NEW = "old", "new"
IS_MEASURED = timelimits.VARIABLE in os.environ


class Entry(NamedTuple):
    """A way in, and the limits of its median pauses."""

    way: type[ways.Way]
    new_s: float = 0.1
    old_leader_s: float = 1.3
    old_follower_s: float = 0.2
    package: str = "raftnet"

    def limit_s(self, age, role):
        if age == NEW:
            return self.new_s
        return self.old_leader_s if role == LEADER else self.old_follower_s


WAYS = {
    "Client": Entry(ways.Blocking),
    "Client with gevent": Entry(ways.Gevent, package="gevent"),
    "AsyncClient": Entry(ways.Asyncio),
    "AsyncClient on uvloop": Entry(ways.Uvloop, package="uvloop"),
    "raftnet enqueue": Entry(ways.Enqueue),
    "raftnet enqueue -": Entry(ways.EnqueueLines),
    "HTTP": Entry(ways.Http),
    "SQS": Entry(ways.Sqs),
    # Each of their processes finds the silence itself, and an idle worker probes only every 3 s.
    "raftnet work": Entry(ways.Pool, new_s=0.3, old_leader_s=3.7),
    "Celery": Entry(ways.Celery, new_s=0.3, old_leader_s=4.7, package="celery"),
    # These ask every node, so they wait for a silent follower too.
    "raftnet status": Entry(ways.Status, new_s=0.3),
    "/metrics": Entry(ways.Metrics, new_s=0.3, old_follower_s=1.3),
    "the dashboard": Entry(ways.Dashboard, new_s=0.3, old_follower_s=1.3),
}
ROWS = [
    Row(silence, role, place, is_secured)
    for silence, role in itertools.product((FROZEN, DROPPED), (LEADER, FOLLOWER))
    for place, is_secured in ((LIST, False), (NAME, False), (NAME, True), (MAP, True))
]
GATE = {
    Row(FROZEN, LEADER, LIST): [
        "Client",
        "AsyncClient",
        "raftnet enqueue -",
        "Celery",
        "HTTP",
        "the dashboard",
    ],
    Row(DROPPED, LEADER, NAME, True): [
        "Client with gevent",
        "AsyncClient on uvloop",
        "raftnet work",
        "SQS",
        "/metrics",
    ],
    Row(FROZEN, FOLLOWER, NAME): ["Client", "AsyncClient", "raftnet enqueue", "raftnet status"],
    Row(DROPPED, FOLLOWER, MAP, True): ["Client", "AsyncClient"],
}

pauses = defaultdict(list)  # seconds, by way, age of the process and role of the silent node


def later_use_s(way):
    """Make one call and, unless the way is a monitor, then a burst. Returns the time."""
    began = time.monotonic()
    way.use(1)
    if not way.is_monitor:
        way.use(BURST)
    return time.monotonic() - began


class OldProcess:
    """The state of a way in before the silence. If it has no old process, only `first_s` is set."""

    def __init__(self, way):
        self.way = way
        self.first_s = way.first_use_s()
        if way.has_old_process:
            way.use(BURST)
            self.later_s = later_use_s(way)
            self.idle = connections_to(way.scene.cluster.nodes[0], way.program.pid)
            self.earlier_dials = len(way.dials())


class SilentNodeTest(unittest.TestCase):
    def check_row(self, row, names):
        scene = self.enterContext(Scene(row))
        before = {}
        for name in names:
            with self.subTest(name):
                if find_spec(WAYS[name].package) is None:
                    self.skipTest(f"{WAYS[name].package} is not installed")
                before[name] = OldProcess(scene.enter_context(WAYS[name].way(scene)))
        scene.silence()
        # All at once: a process that had to wait would find the silence in the background.
        with ThreadPoolExecutor(len(names)) as threads:
            uses = {
                name: threads.submit(later_use_s, old.way)
                for name, old in before.items()
                if old.way.has_old_process
            }
        for name, use in uses.items():
            with self.subTest(name, process=OLD), before[name].way:
                pauses[name, OLD, row.role].append(use.result() - before[name].later_s)
                self.check_old(before[name])
        for name, old in before.items():
            with self.subTest(name, process=NEW), WAYS[name].way(scene) as way:
                pauses[name, NEW, row.role].append(way.first_use_s() - old.first_s)
                self.check_new(way)
        scene.heal()  # a node that thaws reads the requests that it was sent
        self.assertCountEqual(scene.take_stored(), scene.marks)

    def check_old(self, old):
        """A client finds the silence once, not once for each connection."""
        way, node = old.way, old.way.scene.cluster.nodes[0]
        if way.is_one_client:
            if way.scene.row.role == LEADER:
                self.assertTrue(old.idle, "the row tests nothing")
            used = old.idle & with_stuck_requests(node)
            self.assertLessEqual(
                len(used),
                1,
                f"of {len(old.idle)} idle connections, too many "
                "have sent requests to the silent node",
            )
            self.check_few_dials(way, way.dials()[old.earlier_dials :])

    def check_new(self, way):
        """Each process dials another node while its first dial to the silent one is still open."""
        if way.is_monitor:
            return
        silent, *others = way.scene.cluster.addresses
        dials = way.dials()
        self.assertIn(silent, [dial.address for dial in dials], "the row tests nothing")
        for pid in {dial.pid for dial in dials if dial.address == silent}:
            own = [dial for dial in dials if dial.pid == pid]
            later = itertools.dropwhile(lambda dial: dial.address != silent, own)
            second = next((dial for dial in later if dial.address in others), None)
            if second is not None:
                self.assertIn(
                    silent,
                    second.still_open,
                    "it dialled another node only after giving up on the silent one",
                )
        if way.is_one_client:
            self.check_few_dials(way, dials)

    def check_few_dials(self, way, dials):
        count = sum(dial.address in way.scene.silent for dial in dials)
        self.assertLessEqual(count, DIALS_MAX, "too many dials to the silent node")


def add_test(row, names):
    setattr(SilentNodeTest, f"test_{row.name}", lambda self: self.check_row(row, names))


for each_row, its_ways in (dict.fromkeys(ROWS, WAYS) if IS_MEASURED else GATE).items():
    add_test(each_row, its_ways)


def tearDownModule():
    if not IS_MEASURED:
        return
    columns = list(itertools.product((NEW, OLD), (LEADER, FOLLOWER)))
    print("\nPauses in ms: the median of the rows, and the longest\n")
    print("| way in |", *(f"{age} process, silent {role} |" for age, role in columns))
    print("|---" * (len(columns) + 1) + "|")
    for name in WAYS:
        print(f"| {name} |", *(f"{judged(name, age, role)} |" for age, role in columns))


def judged(name, age, role):
    """Report a median pause with its limit, and return the text of its cell."""
    seconds = pauses[name, age, role]
    if not seconds:
        return "-"
    median_s = max(0, statistics.median(seconds))
    timelimits.at_most(
        f"pause of {name}, {age} process, silent {role}",
        median_s,
        WAYS[name].limit_s(age, role),
        "s",
    )
    return f"{median_s * 1000:,.0f} ({max(0, *seconds) * 1000:,.0f})"
