"""A setting of the Endpoint reaches every connection that the tools open to a node."""

import itertools
import socket
import unittest
from unittest import mock

from raftnet.client.core.endpoint import Endpoint
from raftnet.wire import greeting
from raftnet.wire.frames import FrameReader, Kind, encode_frame
from tests.support import forks
from tests.support.systems import needs_proc
from tests.tools.test_bench import arguments, measure_some
from tools.benchmarks.experiments.load import Load, numbered
from tools.benchmarks.experiments.raftnetsystem import Raftnet
from tools.benchmarks.loads.dialer import dial
from tools.processes import HOST, LocalCluster

setUpModule = forks.instead_of_starts

LIMIT_S = 30.0
MARK = 0x7E57_0000


class Marked(Endpoint):
    """An Endpoint whose greeting has its own request id, which a node repeats in its reply."""

    def greeting(self) -> bytes:
        return encode_frame(Kind.HELLO, MARK, greeting.BODY)


class DialTest(unittest.TestCase):
    def sent_by_dial(self, target) -> bytes:
        """Return all bytes that reach a server that never answers."""
        with socket.create_server((HOST, 0)) as listener:
            with dial(target(f"{HOST}:{listener.getsockname()[1]}"), LIMIT_S) as sock:
                self.assertFalse(sock.getblocking())
            with listener.accept()[0] as accepted, accepted.makefile("rb") as stream:
                return stream.read()

    def test_a_node_is_greeted_without_waiting_for_its_reply(self):
        self.assertEqual(
            self.sent_by_dial(lambda address: Marked((address,))), Marked(()).greeting()
        )

    def test_another_program_is_not_greeted(self):
        self.assertEqual(self.sent_by_dial(str), b"")


class EveryConnectionTest(unittest.TestCase):
    """The first frame that each connection receives is the reply to the marked greeting."""

    def setUp(self):
        self.enterContext(mock.patch("raftnet.localcluster.processes.Endpoint", Marked))
        self.first_frames = {}  # by reader: each connection has its own

        def feed(reader, data, real=FrameReader.feed):
            frames = real(reader, data)
            if frames:
                self.first_frames.setdefault(reader, frames[0][:2])
            return frames

        self.enterContext(mock.patch.object(FrameReader, "feed", feed))

    def assert_all_marked(self):
        self.assertEqual(set(self.first_frames.values()), {(Kind.HELLO_REPLY, MARK)})

    def test_bench_with_sessions_and_with_reads(self):
        with LocalCluster(1).start() as cluster:
            for work in ("enq", "get"):
                with self.subTest(work):
                    self.first_frames.clear()
                    result = measure_some(cluster, arguments(work=work, clients=2, outstanding=5))
                    self.assertEqual((result["errors"], result["empty"]), (0, 0))
                    self.assertGreater(result["ops_per_s"], 0)
                    self.assert_all_marked()

    @needs_proc
    def test_experiment(self):
        system = Raftnet()
        with system.cluster(1):
            with Load(system, [itertools.islice(numbered(0, 10), 3)]) as load:
                load.finish()
            (node,) = system.nodes
            self.assertGreater(system.position(node), 0)
            self.assertEqual(len(system.copy(node).keys), 3)
        self.assert_all_marked()


if __name__ == "__main__":
    unittest.main()
