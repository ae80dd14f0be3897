"""A new node whose --cluster lists more nodes than the cluster has, as in a grown StatefulSet."""

import unittest
from pathlib import Path

from raftnet.client import Client
from tests.support import forks
from tests.support.steadyleader import STEADY_LEADER
from tools.processes import HOST, LocalCluster, free_ports, wait_until

setUpModule = forks.instead_of_starts

WAIT_S = 60.0


class LongerList(unittest.TestCase):
    def test_its_log_names_a_command_that_adds_it(self):
        cluster = self.enterContext(LocalCluster(2, arguments=STEADY_LEADER)).start()
        addresses = [*cluster.addresses, f"{HOST}:{free_ports(1)[0]}"]
        new = cluster.add(addresses[2], [addresses[2], "--cluster", ",".join(addresses)]).start()
        line = wait_until(
            lambda: next(
                (
                    line
                    for line in Path(new.log_path).read_text().splitlines()
                    if "NOT_A_MEMBER" in line
                ),
                None,
            ),
            WAIT_S,
            "the refusal",
        )
        self.assertIn("start it with --join, or run `members --set` with all addresses", line)
        with Client(cluster.endpoint, WAIT_S) as client:
            client.set_members(addresses)
            self.assertEqual([member.voter for member in client.members()], [True] * 3)


if __name__ == "__main__":
    unittest.main()
