"""Simulated sharded stores."""

import unittest
from unittest import mock

from raftnet.client.calls.operation import OPERATION_AT
from raftnet.wire.frames import Kind
from raftnet.wire.operations import Operation
from tests.thorough import only_thorough
from tests.wire.shardsamples import SHARD_COMMANDS
from tools.simulation.sharded.process import Process
from tools.simulation.sharded.store import SimulatedStore


class StoreTest(unittest.TestCase):
    def test_a_run_sends_every_operation_of_a_move(self):
        with mock.patch.object(Process, "_send", autospec=True, side_effect=Process._send) as send:
            SimulatedStore(2, nodes=1, loses_shards=True).run(2_000)
        requests = [call.args[1] for call in send.call_args_list]
        sent = {each.command[OPERATION_AT] for each in requests if hasattr(each, "command")}
        sent |= {
            each.body[1 + OPERATION_AT]
            for each in requests
            if getattr(each, "kind", 0) == Kind.READ
        }
        self.assertEqual(set(SHARD_COMMANDS) - sent, {Operation.TOKEN_COPY})

    @only_thorough
    def test_a_seed_gives_one_run(self):
        stores = [SimulatedStore(seed, nodes=1) for seed in (2, 2, 3)]
        for store in stores:
            store.run(2_000)
        first, again, other = (store.trace.hash for store in stores)
        self.assertEqual((again == first, other == first), (True, False))


if __name__ == "__main__":
    unittest.main()
