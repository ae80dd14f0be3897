"""Results that a program pickled under a release can be loaded, though their modules have moved."""

import pickle
import subprocess
import sys
import tempfile
import unittest

from raftnet import client
from tests.upgrade import programs

VALUES = """[client.Message(1, b"a"), client.LeasedMessage(2, b"b", 3, 1), client.QueueSize(4, 5),
    client.Enqueued([(6, True)]), client.Purged(7, 8), client.Moved(9, 10),
    client.HeldSnapshot("h:1", 1, 2, 3, 4, 5), client.Changed("added", True)]"""
DUMP = f"""
import pickle, sys
sys.path.insert(0, sys.argv[1])
from raftnet import client
pickle.dump({VALUES}, sys.stdout.buffer)
"""


@programs.for_each(programs.RELEASES)
class PicklesTest(unittest.TestCase):

    def test_results(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        programs.unpack(self.release, folder)
        loaded = pickle.loads(subprocess.check_output([sys.executable, "-P", "-c", DUMP, folder]))
        expected = eval(VALUES, {"client": client})
        self.assertEqual(loaded, expected)
        self.assertEqual(list(map(type, loaded)), list(map(type, expected)))


if __name__ == "__main__":
    unittest.main()
