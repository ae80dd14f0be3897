"""A real node whose page files fail. The long form is tests/cluster/endurance/long_paging.py."""

import resource
import unittest

from tests.cluster.endurance.measures import page_files
from tests.cluster.endurance.pagednodes import (
    BATCH,
    LIMIT_S,
    PagedCase,
    bodies,
    data_of,
    directory_of,
    flip,
    wait_paged,
)
from tools.processes import wait_until

WARNING = "Too many open files; new message bodies stay in memory"


class TestPageFaults(PagedCase):
    def test_a_damaged_page_stops_the_node_and_loses_nothing(self):
        node = self.start(self.new_cluster(1))
        flip(*self.page("jobs", node))
        taken = self.stopped_by(node, lambda: self.client.queue("jobs").dequeue_many(10))
        self.assert_bodies(data_of(taken), "jobs", 0, 10)
        self.assert_drains("jobs", 10, 2 * BATCH)

    def test_pages_that_cannot_be_written_stay_in_memory_until_they_can(self):
        cluster = self.new_cluster(1, memory="128M")  # it pages from the fourth batch on
        node = self.start(cluster, ballast=1)
        self.client.snapshot()  # from now on, new page files have their lasting names
        limits = resource.prlimit(node.pid, resource.RLIMIT_NOFILE)
        resource.prlimit(node.pid, resource.RLIMIT_NOFILE, (0, limits[1]))
        self.enqueue("jobs", 0, 4 * BATCH)
        wait_until(lambda: WARNING in node.log_text(), LIMIT_S, "the node warns")
        self.enqueue("jobs", 4 * BATCH, 5 * BATCH)
        self.assertEqual(page_files(directory_of(node)), [])

        resource.prlimit(node.pid, resource.RLIMIT_NOFILE, limits)
        wait_paged(node, *bodies("jobs", 3 * BATCH, 3 * BATCH + 1))
        self.assert_drains("jobs", 0, 5 * BATCH)
        self.assertEqual(node.log_text().count(WARNING), 1)


if __name__ == "__main__":
    unittest.main()
