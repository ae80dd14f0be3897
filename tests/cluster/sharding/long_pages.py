"""A move of a backlog that the snapshot of its shard refers to.

python3 -m unittest tests.cluster.sharding.long_pages
"""

import unittest

from raftnet import shards
from tests.cluster.endurance.pagednodes import (
    BATCH,
    LIMIT_S,
    PagedCase,
    bodies,
    find_paged,
    page_table,
    wait_saved,
)
from tools.processes import wait_until


class MoveTest(PagedCase):
    def test_the_pages_move_and_the_source_frees_them(self):
        source = self.start(self.new_cluster(1))
        self.save("jobs", source)
        source.kill()
        self.cluster.start(LIMIT_S)  # now it knows the bodies only through its snapshot
        (target,) = self.new_cluster(1).start(LIMIT_S).nodes
        shards.add(self.client, [target.address])
        self.assertEqual(shards.move(self.client, [b"jobs"], 2), [])
        self.assertEqual(shards.where(self.client, [b"jobs"]), [2])

        wait_saved(self.client, target, "jobs", 2 * BATCH - 500)
        self.client.snapshot(source.address)
        self.assertTrue(page_table(target))
        for node in (source, target):
            node.kill()
            node.start().wait_ready(LIMIT_S)
        wait_until(
            lambda: not find_paged(source, *bodies("jobs", BATCH, BATCH + 1)),
            LIMIT_S,
            "the source frees the pages",
        )
        self.assert_drains("jobs", 0, 2 * BATCH)
        self.assert_drains("ballast", 0, 2 * BATCH)


if __name__ == "__main__":
    unittest.main()
