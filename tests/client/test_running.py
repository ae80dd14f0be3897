"""Connecting before the first call, as a preloaded Django worker does."""

import math
import socket
import unittest
from unittest import mock

from raftnet.client import Client
from raftnet.client.blocking import link
from raftnet.client.internal.running import try_to_connect
from tests.support import forks
from tools.processes import HOST, LocalCluster

LIMIT_S = 20.0
DAY_S = 86_400


def setUpModule():
    forks.instead_of_starts()


class TryToConnectTest(unittest.TestCase):
    def test_the_first_call_needs_no_new_connection(self):
        cluster = self.enterContext(LocalCluster(1).start())
        client = self.enterContext(Client(cluster.addresses))
        try_to_connect(client, "shop", LIMIT_S)
        with mock.patch.object(link, "Connection", None):
            self.assertIsNone(client.kv_get("shop"))

    def test_a_silent_node_does_not_hold_up_a_client_with_a_long_time_limit(self):
        silent = self.enterContext(socket.create_server((HOST, 0)))
        for timeout_s in DAY_S, math.inf:
            with Client(f"{HOST}:{silent.getsockname()[1]}", timeout_s=timeout_s) as client:
                try_to_connect(client, "shop", 0.05)
                self.assertEqual((client.read_index, client.timeout_s), (None, timeout_s))
