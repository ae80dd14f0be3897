"""Real nodes with each kind of damage in each file. The test follows the advice that they print,
and expects what the table "Disk failures" in recovery.md says.

    python3 -m unittest tests.cluster.damage.long_table.Part        a ninth of the cases
    python3 -m unittest tests.cluster.damage.long_table             all 144
"""

import itertools
import os
import re
import shlex
import shutil
import tempfile
import unittest
from functools import partialmethod
from pathlib import Path
from typing import NamedTuple
from unittest import mock

from raftnet.client import Client
from raftnet.localcluster import processes
from raftnet.report.why import explain, look_around
from raftnet.storage.metafile import SLOT_BYTES, SLOT_OFFSETS, decode_slot
from raftnet.storage.records import PREFIX_BYTES, scan_records
from tests.cluster.damage import failing_node
from tests.cluster.damage.failing_node import SECTOR_BYTES
from tests.support import forks
from tests.support.secretfiles import secret_file
from tools.processes import HOST, LocalCluster, free_ports, wait_until

setUpModule = forks.instead_of_starts

LIMIT_S = 120.0
KEYS = [b"key%03d" % number for number in range(90)]
VALUE = b"v" * 700
IN_SNAPSHOT = 60  # so many keys; the log keeps about 35 of them

# The file, and the bytes in it that the damage hits.
PLACES = {
    "log_below_snapshot": ("log", KEYS[45]),
    "log_after_snapshot": ("log", KEYS[75]),
    "log_end": ("log", KEYS[-1]),
    "snapshot": ("snapshot", KEYS[30]),
    "meta": ("meta", b"META"),
    "identity": ("identity", b"IDEN"),
}
HOWS = ("zeroed", "shortened", "unreadable")
VICTIMS = {"one": 1, "two": 2, "three": 3, "sole": 1}


class Case(NamedTuple):
    place: str
    how: str
    victims: str
    when: str


CASES = [
    Case(*values) for values in itertools.product(PLACES, HOWS, VICTIMS, ("running", "stopped"))
]


def directory_of(node):
    return Path(node.arguments[node.arguments.index("--data") + 1])


def contents(directory):
    return {path.name: path.read_bytes() for path in Path(directory).iterdir()}


def keys_before(log, offset):
    """Return how many keys the snapshot and the whole records before this offset hold."""
    count = IN_SNAPSHOT
    for start, _, entry in scan_records(lambda at, size: log[at : at + size], len(log)):
        if start + PREFIX_BYTES + len(entry.data) > offset:
            break
        count += any(key in entry.data for key in KEYS[IN_SNAPSHOT:])
    return count


def entries_saved(advice):
    if match := re.search(r"writes from entry (\d+) on", advice):
        return int(match[1]) - 1
    if match := re.search(r"data \(up to entry (\d+)\)", advice):
        return int(match[1])
    return 0


class TableCase(unittest.TestCase):
    def check(self, case):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.enterContext(mock.patch.dict(os.environ, {failing_node.VARIABLE: str(self.folder)}))
        self.enterContext(mock.patch.object(processes, "NODE_PROGRAM", failing_node.__file__))
        self.fill(1 if case.victims == "sole" else 3)
        leader = self.cluster.leader(LIMIT_S)
        nodes = sorted(self.cluster.nodes, key=lambda node: node is not leader)
        victims = nodes[: VICTIMS[case.victims]]
        if case.when == "running":
            self.check_running(case, victims)
        else:
            self.check_stopped(case, victims, nodes[len(victims) :])

    def check_running(self, case, victims):
        """Nothing is lost, not even an identity, and the new files survive a crash."""
        for node in victims:
            self.damage(node, case)
        self.wait_for_findings("rewritten", len(victims))
        self.assert_keys(self.cluster.endpoint, len(KEYS))
        self.cluster.kill()
        self.assert_starts_as_before()

    def check_stopped(self, case, victims, intact):
        self.cluster.kill()
        saved_keys = max(self.damage(node, case) for node in victims)
        if (case.place, case.how) == ("meta", "zeroed"):  # the other slot is enough
            self.assert_starts_as_before()
            return
        for node in intact:
            node.start().wait_ready(LIMIT_S)
        sets_aside = case.how != "unreadable" and case.victims != "sole"
        advice = {node: self.start_damaged(node, sets_aside) for node in victims}
        if len(intact) == 2:
            self.rejoin(victims[0], advice[victims[0]])
            return
        if sets_aside:
            (finding,) = self.wait_for_findings("quorum_lost", 1)
            self.assertIn(
                f"stop {intact[0].address} and restore" if intact else "saves the most",
                finding.advice,
            )
        else:
            (finding,) = self.wait_for_findings("no_quorum" if intact else "nobody_answers", 1)
            self.assertIn("its last line says what to do", finding.advice)
        self.cluster.kill()
        if intact:
            self.restore(["--restore", str(directory_of(intact[0]))], len(KEYS))
        else:
            best = max(victims, key=lambda node: entries_saved(advice[node]))
            self.restore(self.advised_options(best, advice[best]), saved_keys)

    def fill(self, count):
        self.cluster = self.enterContext(
            LocalCluster(count, arguments=["--keep-log", "28K"], secret=secret_file())
        )
        self.cluster.start(LIMIT_S)
        with Client(self.cluster.endpoint, LIMIT_S) as client:
            for key in KEYS[:IN_SNAPSHOT]:
                client.kv[key] = VALUE
            self.cluster.wait_settled(LIMIT_S)
            for address in self.cluster.addresses:
                client.snapshot(address)
            client.backup(str(self.folder / "backup"))
            for key in KEYS[IN_SNAPSHOT:]:
                client.kv[key] = VALUE
        self.node_ids = self.settled_ids()
        wait_until(
            lambda: all(map(self.is_at_rest, self.cluster.nodes)),
            LIMIT_S,
            "the logs are compacted, and the floors have followed them",
        )

    def settled_ids(self):
        return [status.node_id for status in self.cluster.wait_settled(LIMIT_S).values()]

    def is_at_rest(self, node):
        meta = (directory_of(node) / "meta").read_bytes()
        slot = decode_slot(meta[SLOT_OFFSETS[1] :][:SLOT_BYTES], "meta")
        return (
            slot is not None
            and slot.floor_index == node.wait_ready(LIMIT_S).last_index
            and KEYS[0] not in (directory_of(node) / "log").read_bytes()
        )

    def damage(self, node, case):
        """Return how many keys this node's files and the backup still hold."""
        name, text = PLACES[case.place]
        path = directory_of(node) / name
        # While the file is open, no other file gets its inode.
        file = self.enterContext(path.open("r+b", buffering=0))
        data = file.read()
        offset = data.index(text)
        if case.how == "shortened":
            file.truncate(offset)
        else:
            offset -= offset % SECTOR_BYTES
        if case.how == "zeroed":
            file.seek(offset)
            file.write(bytes(min(SECTOR_BYTES, len(data) - offset)))
        if case.how == "unreadable":
            marker = self.folder / "marker"
            marker.write_text(str(offset))
            marker.rename(self.folder / str(path.stat().st_ino))
        if name != "log" or (case.place == "log_below_snapshot" and case.how != "shortened"):
            return len(KEYS)
        return keys_before(data, offset)

    def start_damaged(self, node, sets_aside):
        """Return the line with the node's advice."""
        before = contents(directory_of(node))
        node.arguments = [*node.arguments, "--log-level", "warning"]
        node.start()
        if sets_aside:
            self.assertNotIn(node.wait_ready(LIMIT_S).node_id, self.node_ids)
            return wait_until(
                lambda: re.search(r"renamed the damaged files.*\n", node.log_text()),
                LIMIT_S,
                "the advice",
            )[0]
        self.assertEqual(node.wait(LIMIT_S), 1)
        self.assertEqual(contents(directory_of(node)), before)
        return node.last_line()

    def rejoin(self, node, advice):
        if not node.running:
            contact = re.search(r"a new data directory and --join (\S+)\. ", advice)[1]
            node.arguments = [
                node.address,
                "--data",
                str(self.folder / "new"),
                "--join",
                contact,
                *self.cluster.arguments,
            ]
            node.start()
        wait_until(
            lambda: node.wait_ready(LIMIT_S).role in ("follower", "leader"),
            LIMIT_S,
            "the node is a voter again",
        )
        self.cluster.wait_settled(LIMIT_S)
        self.assert_keys(self.cluster.endpoint, len(KEYS))

    def advised_options(self, node, advice):
        if "put the backup in place of the copy's snapshot file" not in advice:
            return shlex.split(advice[advice.rindex("--restore") :])
        copy = shutil.copytree(directory_of(node), self.folder / "copy")
        (snapshot,) = copy.glob("*snapshot")
        shutil.copyfile(self.folder / "backup", snapshot)
        return ["--restore", str(copy)]

    def restore(self, options, count):
        """Restore so many keys. A loss needs consent, and is reported."""
        is_loss = count < len(KEYS)
        self.assertEqual("--accept-loss" in options, is_loss)
        source = contents(options[1])
        address = f"{HOST}:{free_ports(1)[0]}"
        if is_loss:
            refused = self.cluster.add(address, [address, *options[:2]]).start()
            self.assertEqual(refused.wait(LIMIT_S), 1)
            self.assertIn("add --accept-loss to give up all writes from", refused.last_line())
        node = self.cluster.add(address, [address, *options]).start()
        node.wait_ready(LIMIT_S)
        self.assert_keys(node.endpoint, count)
        self.assertEqual(node.interrupt(LIMIT_S), 0)
        self.assertEqual("gave up all writes from entry" in node.log_text(), is_loss)
        self.assertEqual(contents(options[1]), source)

    def wait_for_findings(self, kind, count):
        def findings():
            found = [
                finding
                for finding in explain(look_around(self.cluster.endpoint, LIMIT_S))
                if finding.kind == kind
            ]
            return found if len(found) == count else None

        return wait_until(findings, LIMIT_S, f"`why` reports {kind}")

    def assert_starts_as_before(self):
        self.cluster.start(LIMIT_S)
        self.assertEqual(self.settled_ids(), self.node_ids)
        self.assert_keys(self.cluster.endpoint, len(KEYS))

    def assert_keys(self, endpoint, count):
        with Client(endpoint, LIMIT_S) as client:
            self.assertEqual(
                [(key, value) for key, _, value in client.kv_list("key")],
                [(key, VALUE) for key in KEYS[:count]],
            )


class Part(TableCase):
    """Every ninth case, which covers each place, kind of damage and number of nodes."""


class Rest(TableCase):
    """The other cases."""


for number, each in enumerate(CASES):
    setattr(
        Rest if number % 9 else Part, "test_" + "_".join(each), partialmethod(TableCase.check, each)
    )

if __name__ == "__main__":
    unittest.main()
