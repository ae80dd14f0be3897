"""decode.py and --restore on the files of a real node whose snapshot refers to page files."""

import contextlib
import io
import os
import shutil
import tempfile
import unittest
from pathlib import Path

from raftnet.client import Client
from raftnet.config import Config
from raftnet.errors import StorageError
from raftnet.node.snapshots.restore import restore
from raftnet.storage.damage import set_aside
from raftnet.storage.disk import Disk
from tests.cluster.endurance.measures import files_of
from tests.cluster.endurance.pagednodes import BATCH, LIMIT_S, bodies, flip, wait_saved
from tools import decode
from tools.decoding.statetext import snapshot_lines
from tools.processes import LocalCluster

COUNT = 3 * BATCH
PAGED = 2 * BATCH  # the number of a body that is in a page; its id is one more
PAGED_TEXT = f"<jobs {PAGED}>"
WITHOUT_PAGES = (
    "pages-1: the file is missing, but the snapshot needs it: use a copy of the whole "
    "data directory, or a file made by the backup command"
)
ALONE = "a page file holds only message bodies, and cannot be read alone: use the whole data"


def run_decode(*words):
    """Return the exit status, stdout and stderr."""
    stdout, stderr = io.TextIOWrapper(io.BytesIO()), io.StringIO()
    with contextlib.redirect_stderr(stderr), contextlib.redirect_stdout(stdout):
        status = decode.main(list(map(str, words)))
    errors = [line for line in stderr.getvalue().splitlines() if not line.endswith(" MiB")]
    return status, stdout.buffer.getvalue().decode(), errors


class PagedDirectory(unittest.TestCase):
    """Each test has its own copy of the directory, `data`."""

    @classmethod
    def setUpClass(cls):
        cluster = cls.enterClassContext(
            LocalCluster(1, arguments=["--memory", "80M", "--keep-log", "4K"])
        ).start(LIMIT_S)
        node, cls.backup = cluster.nodes[0], Path(cluster.directory, "backup")
        with Client(cluster.addresses, LIMIT_S) as client:
            for first in range(0, COUNT, BATCH):
                client.queue("jobs").enqueue_batch(
                    bodies("jobs", first, first + BATCH), ttl_s=86_400 if first == PAGED else 0
                )
            wait_saved(client, node, "jobs", COUNT - 1_000)
            cls.held = client.backup(str(cls.backup))
            client.queue("jobs").dequeue_many(PAGED + 1)
            cls.status = node.wait_ready(LIMIT_S)
        cluster.stop(LIMIT_S)
        cls.original = cluster.data_of(node.address)

    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.data = shutil.copytree(self.original, self.folder / "data")

    def decoded(self, *words):
        before = files_of(self.data)
        status, text, errors = run_decode(*words)
        self.assertEqual((status, errors), (0, []))
        self.assertEqual(files_of(self.data), before)
        return text

    def assert_fails(self, expected, *words):
        status, text, errors = run_decode(*words)
        self.assertEqual((status, len(errors)), (1, 1), errors)
        self.assertIn(expected, errors[0])
        return text

    def flip_page(self):
        path = self.data / "pages-1"
        flip(path, path.read_bytes().index(PAGED_TEXT.encode()))

    def set_aside(self):
        """The node then has another file with the name pages-1."""
        set_aside(Disk(str(self.data)), ["127.0.0.1:1"], bytes(16))
        (self.data / "pages-1").write_bytes(b"other")


class Decode(PagedDirectory):
    def test_the_state_and_the_life_of_a_message(self):
        self.assertIn(
            f"digest {self.status.digest:08x}",
            self.decoded("log", self.data, "--at", self.status.applied_index),
        )
        self.assertIn(PAGED_TEXT, self.decoded("log", self.data, "--message", PAGED + 1))

    def test_a_message_with_a_time_to_live_still_waits(self):
        self.assertRegex(
            self.decoded("log", self.data, "--message", PAGED + 3),
            f"waits after entry .* queue jobs place 2 of {BATCH - 1}",
        )

    def test_a_snapshot_has_a_page_table_and_the_state_of_its_backup(self):
        lines = self.decoded("snapshot", self.data, "--all").splitlines()
        rows = [line for line in lines if line.startswith("    page ")]
        self.assertIn(
            f"{os.path.getsize(self.data / 'snapshot')} bytes, checksum {self.held.checksum:08x}",
            lines[0],
        )
        self.assertRegex(
            lines[3],
            rf"^page table: {len(rows)} pages with \d+ bytes in pages-1; .* "
            f"which has {self.held.size} bytes$",
        )
        self.assertRegex(rows[0], r"page 0: pages-1 offset \d+ bytes \d+ checksum [0-9a-f]{8}$")
        state = lines[4 + len(rows) :]
        self.assertEqual(sum("<jobs " in line for line in state), COUNT)
        self.assertEqual(self.decoded("snapshot", self.backup, "--all").splitlines()[3:], state)
        self.assertEqual(
            self.decoded("snapshot", self.data).splitlines()[4:15],
            [*rows[:10], f"    ... ({len(rows) - 10} more)"],
        )

    def test_files_that_were_set_aside(self):
        self.set_aside()
        self.assertIn("page table", self.decoded("snapshot", self.data / "damaged-1.snapshot"))
        self.assertIn(
            PAGED_TEXT, self.decoded("log", self.data / "damaged-1.log", "--message", PAGED + 1)
        )

    def test_a_damaged_page(self):
        self.flip_page()
        self.assert_fails(f"{self.data}/pages-1: damaged at byte ", "snapshot", self.data)

    def test_a_snapshot_without_its_pages(self):
        copy = shutil.copy(self.data / "snapshot", self.folder)
        self.assertIn("page table", self.assert_fails(WITHOUT_PAGES, "snapshot", copy))
        os.remove(self.data / "pages-1")
        self.assert_fails(WITHOUT_PAGES, "log", self.data, "--at", self.status.applied_index)

    def test_a_page_file_alone(self):
        for words in ([], ["log"], ["snapshot"], ["meta"], ["log", "--at", 1]):
            with self.subTest(words):
                self.assert_fails(ALONE, *words, self.data / "pages-1")

    def test_a_page_that_is_freed_meanwhile(self):
        """A running node first replaces its snapshot, and then frees pages or whole files."""
        for free in (self.flip_page, (self.data / "pages-1").unlink):
            lines = snapshot_lines(str(self.data), False)
            next(lines)
            os.rename(shutil.copy(self.data / "snapshot", self.folder), self.data / "snapshot")
            free()
            self.assertRaisesRegex(
                StorageError, "pages-1: the node replaced its snapshot .* retry", list, lines
            )


class Restore(PagedDirectory):
    def restore(self, source):
        disk = Disk(str(self.folder / "new"))
        self.addCleanup(disk.close_all)
        restore(disk, str(source), "127.0.0.1:1", lambda: 9, Config(), lambda line: None)

    def test_a_snapshot_that_was_set_aside_with_its_pages(self):
        self.set_aside()
        self.restore(self.data / "damaged-1.snapshot")
        self.assertEqual(
            self.decoded("snapshot", self.folder / "new", "--all").count("<jobs "), COUNT
        )

    def test_incomplete_or_damaged_sources_are_refused(self):
        self.flip_page()
        for source, expected in (
            (shutil.copy(self.data / "snapshot", self.folder), WITHOUT_PAGES),
            (self.data / "pages-1", ALONE),
            (self.data, "pages-1: damaged at byte"),
        ):
            with self.subTest(source):
                self.assertRaisesRegex(StorageError, expected, self.restore, source)
                self.assertFalse((self.folder / "new" / "identity").exists())


if __name__ == "__main__":
    unittest.main()
