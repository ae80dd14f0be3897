"""A move between two shards of a release is unfinished while one of them is upgraded.

python3 -m unittest tests.upgrade.long_moves
"""

import contextlib
import tempfile
import unittest

from raftnet.localcluster.shards import form_store
from raftnet.wire import moves, shards
from raftnet.wire.commands import Status
from raftnet.wire.operations import STATE_VERSION
from raftnet.wire.slots import slot_of
from tests.lasting.talk import Talk, request, results
from tests.sharding.stores import WAIT_S, StoreCase, clusters_of
from tests.support import forks
from tests.upgrade import programs
from tools.processes import wait_until

RELEASE = programs.VERSION_4  # the first with shards


class UnfinishedMoveTest(StoreCase):
    def setUp(self):
        self.old = self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-"))
        programs.unpack(RELEASE, self.old)
        self.enterContext(forks.none())
        with programs.nodes_of(self.old):
            self.clusters = self.source, self.target = self.enterContext(clusters_of(2))
        form_store(self.clusters)
        super().setUp()
        self.put(1, "mail")
        self.client.queue("mail").enqueue_batch(["one", "two"])
        self.target.kill()
        with contextlib.closing(Talk(self.source.addresses[0])) as talk:
            ((status, payload),) = results(
                talk.ask(
                    [request(moves.encode_pack(shards.set_of([slot_of(b"mail")]), 2, 0, 1 << 30))]
                )
            )
        self.assertEqual((status, moves.decode_packed(payload).obstacles), (Status.OK, []))
        self.source.kill()

    def finish(self, upgraded, other):
        upgraded.start(WAIT_S)
        wait_until(
            lambda: upgraded.leader(WAIT_S).status().state_version == STATE_VERSION,
            WAIT_S,
            "the shard raises its state version",
        )
        with programs.nodes_of(self.old):
            other.start(WAIT_S)
        found = self.new_client(2).queue("mail").dequeue_many(9)
        self.assertEqual(([each.text for each in found], self.where("mail")), (["one", "two"], 2))
        self.assertEqual(other.leader(WAIT_S).status().state_version, RELEASE.state_version)

    def test_the_target_is_upgraded_first(self):
        self.finish(self.target, self.source)

    def test_the_source_is_upgraded_first(self):
        self.finish(self.source, self.target)


if __name__ == "__main__":
    unittest.main()
