"""The findings about a disk that has little free space, and the advice that goes with them."""

import unittest

from raftnet.report import why
from raftnet.web.dashboard.headlines import _is_problem
from raftnet.web.dashboard.sentences import finding_object
from raftnet.wire import kvcommands
from raftnet.wire.statistics import NUMBERS, Limit, Statistics, Table
from tests.report.test_largest import WhyCase

MIB, GIB = 1 << 20, 1 << 30


class DiskTest(WhyCase):
    def findings(self, free, size=None, files=64 * MIB):
        """Return the findings by kind, while the follower h:2 has such a disk."""
        numbers = [(b"disk_free_bytes", (free,))]
        if size is not None:
            numbers.append((b"disk_size_bytes", (size,)))
        follower = Statistics("h:2", "1", [Table(NUMBERS, ("value",), numbers)])
        look = self.look(
            statistics={"h:1": self.ask(), "h:2": follower},
            limits={"h:2": [Limit("disk", files, files + free)]},
        )
        return {finding.kind: finding for finding in why.explain(look)}

    def test_a_low_disk_is_one_amber_note_with_its_free_space(self):
        findings = self.findings(2 * MIB, 600 * MIB)
        self.assertEqual(list(findings), ["all_well", "disk_short"])
        low = findings["disk_short"]
        self.assertFalse(low.wrong)  # `why` still exits with status 0
        self.assertTrue(_is_problem(low))
        shown = finding_object(low)
        self.assertEqual((shown["level"], shown["headline"]), ("soon", "h:2 is low on disk space."))
        self.assertEqual(shown["steps"][0][0], "The disk of h:2 has only 2M free, of 600M.")

    def test_the_warning_comes_below_a_tenth_of_the_disk_and_one_gibibyte(self):
        for size, threshold in ((600 * MIB, 60 * MIB), (2_000 * GIB, GIB), (None, 64 * MIB)):
            with self.subTest(size=size):
                self.assertNotIn("disk_short", self.findings(threshold, size))
                self.assertIn("disk_short", self.findings(threshold - 1, size))

    def test_a_disk_that_the_node_has_nearly_filled_shows_its_free_space(self):
        near = self.findings(5 * 10**9, 100 * GIB, files=90 * GIB)["limit_near"]
        self.assertIn("h:2: 5,000.0 MB of disk space are free", near.text)

    def test_only_data_that_is_large_enough_to_help_is_named(self):
        for number in range(80):
            self.send(b"small-%d" % number, 1, 45_000)
        self.execute(kvcommands.encode_kv_put(b"settings/a", b"x" * 500_000))
        self.assertEqual(list(self.findings(2 * MIB, 600 * MIB)), ["all_well", "disk_short"])
        for _ in range(4):
            self.send(b"large", 1, 1_000_000)
        named = self.findings(2 * MIB, 600 * MIB)["largest_queues"].text
        self.assertIn("large (about", named)
        self.assertNotIn("small", named)


if __name__ == "__main__":
    unittest.main()
