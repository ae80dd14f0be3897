"""Every operation that writes has a load in long_memory.py."""

import unittest

from raftnet.wire.operations import Operation
from tests.cluster.endurance.memoryloads import LOADS


class CompletenessTest(unittest.TestCase):
    def test_each_operation_that_writes_has_a_load(self):
        covered = {operation for load in LOADS.values() for operation in load.operations}
        self.assertEqual(
            [
                operation.name
                for operation in Operation
                if not operation.row.reads and operation not in covered
            ],
            [],
            "add a load to tests/cluster/endurance/memoryloads.py",
        )
