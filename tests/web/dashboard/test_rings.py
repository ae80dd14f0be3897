"""Figures of the last hours, in a file that outlives the process."""

import os
import tempfile
import unittest
from pathlib import Path

from raftnet.web.dashboard import rings, stream
from raftnet.web.dashboard.rings import ALL, POINTS, SIZE, SLOTS, STEPS, Point, Rings

NOW = 1_800_000_000.0
ONE = Point(1, 2, 3, 4)


class RingsTest(unittest.TestCase):
    """Each with a file of its own."""

    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.path = os.path.join(folder.name, "plots")

    def open(self) -> Rings:
        return self.enterContext(Rings(self.path))

    def test_a_point_in_each_step(self):
        for step in STEPS:
            with Rings() as found:
                found.add([(b"jobs", ONE)], NOW, NOW + step)
                line = found.line(b"jobs", step, NOW)
                self.assertEqual(line, [None] * (POINTS - 1) + [ONE])
                self.assertEqual(found.line(b"jobs", step, NOW + step)[-2:], [ONE, None])
                self.assertEqual(found.line(b"jobs", step, NOW + POINTS * step), [None] * POINTS)
                self.assertEqual(found.line(b"other", step, NOW), [None] * POINTS)

    def test_the_intervals_of_a_step_count_by_their_length(self):
        found = self.open()
        found.add([(ALL, Point(5, 0, 2, 0))], NOW, NOW + 7.5)
        self.assertEqual(found.watched(STEPS[0], NOW)[-2:], [0, 0.75])
        found.add([(ALL, Point(1, 7, 4, 8))], NOW + 7.5, NOW + 15)
        self.assertEqual(
            found.line(ALL, STEPS[0], NOW + 15)[-2:], [Point(5, 7, 2.5, 2), Point(1, 7, 2, 4)]
        )
        self.assertEqual(found.watched(STEPS[0], NOW + 15)[-2:], [1, 0.5])

    def test_failures_are_averaged_over_long_steps(self):
        found = self.open()
        for second in range(960):
            point = ONE._replace(failed=130 if second >= 480 else 100)
            found.add([(ALL, point)], NOW + second, NOW + second + 1)
        self.assertEqual(
            [found.line(ALL, step, NOW + 959)[-1].failed for step in STEPS], [130, 130, 115]
        )
        found.add([(ALL, ONE._replace(failed=1e9))], NOW + 960, NOW + 970)
        self.assertEqual(found.line(ALL, STEPS[0], NOW + 960)[-1].failed, 65_504)

    def test_a_restart(self):
        with Rings(self.path) as before:
            before.begin(b"c" * 16)
            before.add([(b"jobs", ONE), (ALL, ONE)], NOW, NOW + 10)
            before.write_events([{"time": NOW, "text": "<b>é"}])
        self.assertEqual(os.path.getsize(self.path), SIZE)
        after = self.open()
        self.assertFalse(after.begin(b"c" * 16))
        self.assertEqual(after.line(b"jobs", STEPS[0], NOW)[-1], ONE)
        self.assertEqual(after.read_events(), [{"time": NOW, "text": "<b>é"}])

    def test_another_cluster(self):
        with Rings(self.path) as before:
            before.begin(b"c" * 16)
            before.add([(b"jobs", ONE)], NOW, NOW + 10)
            before.write_events([{}])
        after = self.open()
        self.assertTrue(after.begin(b"d" * 16))
        self.assertEqual(after.line(b"jobs", STEPS[0], NOW), [None] * POINTS)
        self.assertEqual(after.read_events(), [])

    def test_more_queues_than_slots(self):
        found = self.open()
        names = [b"%d" % number for number in range(SLOTS + 9)]
        for at, name in enumerate(names):
            found.add([(name, ONE), (ALL, ONE)], NOW + at, NOW + at + 1)
        lines = [found.line(name, STEPS[2], NOW + len(names)) for name in names]
        self.assertEqual([any(line) for line in lines], [False] * 10 + [True] * (SLOTS - 1))
        self.assertTrue(any(found.line(ALL, STEPS[2], NOW + len(names))))

    def test_two_processes(self):
        self.open()
        with self.assertRaises(BlockingIOError):
            Rings(self.path)

    def test_a_damaged_file(self):
        with open(self.path, "wb") as file:
            file.write(rings._MAGIC + b"\xff" * (SIZE - len(rings._MAGIC)))
        found = self.open()
        self.assertEqual(found.read_events(), [])
        found.line(ALL, STEPS[0], NOW)
        found.add([(b"jobs", ONE)], NOW, NOW + 10)
        self.assertEqual(found.line(b"jobs", STEPS[0], NOW)[-1], ONE)

    def test_a_file_with_other_data_is_left_unchanged(self):
        for data in (b"my notes\n", b"x" * SIZE, bytes(100) + b"x", bytes(SIZE + 1)):
            with self.subTest(size=len(data)):
                Path(self.path).write_bytes(data)
                with self.assertRaisesRegex(FileExistsError, "not a plots file.*--plots"):
                    Rings(self.path).close()
                self.assertTrue(Path(self.path).read_bytes() == data)

    def test_the_web_process_warns_and_keeps_its_plots_in_memory(self):
        Path(self.path).write_bytes(b"my notes")
        with self.assertLogs(stream.__name__) as logs, stream._open_rings(self.path) as found:
            found.add([(b"jobs", ONE)], NOW, NOW + 10)
        self.assertIn(f"{self.path}: not a plots file", logs.output[0])
        self.assertEqual(Path(self.path).read_bytes(), b"my notes")

    def test_an_empty_truncated_or_zeroed_file_is_used(self):
        for data in (b"", rings._MAGIC, rings._MAGIC + b"x" * 99, bytes(512).ljust(SIZE, b"x")):
            with self.subTest(size=len(data)):
                Path(self.path).write_bytes(data)
                with Rings(self.path) as before:
                    before.add([(b"jobs", ONE)], NOW, NOW + 10)
                with Rings(self.path) as after:
                    self.assertEqual(after.line(b"jobs", STEPS[0], NOW)[-1], ONE)

    def test_damaged_events_are_dropped(self):
        found, whole = self.open(), {"time": NOW, "text": "a"}
        found.write_events(
            [
                {"tine": NOW, "text": "a"},
                whole,
                5,
                {"time": 1e999, "text": "a"},
                {"time": NOW, "texu": "a"},
            ]
        )
        self.assertEqual(found.read_events(), [whole])

    def test_events_that_are_too_many(self):
        found = self.open()
        found.write_events(
            [{"time": NOW, "text": "x" * 1_000, "number": number} for number in range(200)]
        )
        kept = found.read_events()
        self.assertGreater(len(kept), 20)
        self.assertEqual([event["number"] for event in kept], list(range(len(kept))))


if __name__ == "__main__":
    unittest.main()
