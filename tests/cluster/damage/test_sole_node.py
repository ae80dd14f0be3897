"""A real single node: a stop during a repair, a read error that passes, and read-only sources."""

import errno
import os
import signal
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from raftnet.client import Client
from raftnet.config import Config
from raftnet.errors import DirectoryLockedError, StorageError
from raftnet.node.snapshots.capture import Capture
from raftnet.node.snapshots.restore import restore
from raftnet.storage.disk import Disk
from raftnet.storage.healing import open_store
from tests.storage.building import nothing
from tests.support import forks
from tools.processes import LocalCluster, wait_until

setUpModule = forks.instead_of_starts

LIMIT_S = 120.0


class SoleNodeTest(unittest.TestCase):
    def start(self):
        self.cluster = self.enterContext(LocalCluster(1)).start(LIMIT_S)
        (self.node,) = self.cluster.nodes
        self.data = Path(self.cluster.data_of(self.node.address))
        with Client(self.node.address, LIMIT_S) as client:
            client.kv["key"] = "the value"

    def assert_restarts(self):
        self.cluster.start(LIMIT_S)
        with Client(self.node.address, LIMIT_S) as client:
            self.assertEqual(client.kv_get("key").value, b"the value")

    def restore(self, source, target=None):
        target = target or self.enterContext(tempfile.TemporaryDirectory())
        restore(Disk(target), str(source), self.node.address, lambda: 7, Config(), nothing)
        self.assertIn(b"the value", Path(target, "snapshot").read_bytes())

    def wait_for_line(self, text):
        wait_until(lambda: text in self.node.log_text(), LIMIT_S, text)

    def test_a_stop_waits_for_the_repair(self):
        gate = Path(self.enterContext(tempfile.TemporaryDirectory()), "gate")
        real = Capture.write

        def write(capture, disk):  # the node is a fork, so it has this patch too
            wait_until(gate.exists, LIMIT_S, "the test lets the snapshot continue")
            real(capture, disk)

        with mock.patch.object(Capture, "write", write):
            self.start()
        os.truncate(self.data / "log", 50)
        self.wait_for_line("writing the file again")
        self.node.signal(signal.SIGTERM)
        self.wait_for_line("stopping")
        gate.touch()
        self.assertEqual(self.node.wait(LIMIT_S), 0)
        self.assert_restarts()

    def test_a_read_error_that_passes_costs_nothing(self):
        self.start()
        self.cluster.stop(LIMIT_S)
        with (
            mock.patch.object(os, "pread", side_effect=OSError(errno.EIO, "I/O error")),
            self.assertRaisesRegex(StorageError, "start the node again, because"),
        ):
            open_store(Disk(self.data), ["127.0.0.1:1"], self.node.address, lambda: 7, nothing, 0)
        self.assert_restarts()

    def test_the_advice_at_the_restart_of_a_restored_node_keeps_its_newer_writes(self):
        self.start()
        self.cluster.stop(LIMIT_S)
        old = self.data.rename(self.data.with_name("old"))
        usual = self.node.arguments
        self.node.arguments = [*usual, "--restore", str(old), "--accept-loss"]
        self.cluster.start(LIMIT_S)
        with Client(self.node.address, LIMIT_S) as client:
            client.kv["newer"] = "write"
        self.cluster.stop(LIMIT_S)
        self.assertEqual(self.node.start().wait(LIMIT_S), 1)
        self.assertIn(
            "to restart its node with all its data, start it without --restore and --accept-loss.",
            self.node.last_line(),
        )
        self.node.arguments = usual
        self.assert_restarts()
        with Client(self.node.address, LIMIT_S) as client:
            self.assertEqual(client.kv_get("newer").value, b"write")

    def test_a_restore_never_writes_to_its_source(self):
        self.start()
        with Client(self.node.address, LIMIT_S) as client:
            client.snapshot()
        with self.assertRaises(DirectoryLockedError):
            self.restore(self.data)
        self.cluster.stop(LIMIT_S)
        real = os.open

        def open_on_read_only_mount(path, flags, *rest, **options):
            if self.data in Path(path).parents and flags & (os.O_RDWR | os.O_WRONLY | os.O_CREAT):
                raise OSError(errno.EROFS, "Read-only file system")
            return real(path, flags, *rest, **options)

        with mock.patch.object(os, "open", open_on_read_only_mount):
            self.restore(self.data)
            self.restore(self.data / "snapshot")
            (self.data / "lock").unlink()
            self.restore(self.data)
            with self.assertRaisesRegex(StorageError, "restore into a new data directory"):
                self.restore(self.data, self.data)


if __name__ == "__main__":
    unittest.main()
