"""Results that a program pickled under a release can be loaded, though their modules have moved."""

import pickle
import subprocess
import sys
import tempfile
import unittest

from raftnet import client, tasks
from raftnet.tasks.workflows.runstate import TimedOut
from tests.support import releases
from tools.processes import ROOT

VALUES = """[client.Message(1, b"a"), client.LeasedMessage(2, b"b", 3, 1), client.QueueSize(4, 5),
    client.Enqueued([(6, True)]), client.Purged(7, 8), client.Moved(9, 10),
    client.HeldSnapshot("h:1", 1, 2, 3, 4, 5), client.Changed("added", True)]"""
DUMP = f"""
import pickle, sys
sys.path.insert(0, sys.argv[1])
from raftnet import client
pickle.dump({VALUES}, sys.stdout.buffer)
"""
DUMP_POOL = """
import pickle, sys
sys.path.insert(0, sys.argv[1])
from raftnet.client.values.poolfigures import PoolInfo
pickle.dump(PoolInfo("host:1", "a", ["mail"], 2, 1, 5.0, "running", 0, []), sys.stdout.buffer)
"""
LOAD_POOL = "import pickle, sys; pool = pickle.load(sys.stdin.buffer); print(pool.name, pool.age_s)"
ECHO = """
import pickle, sys
sys.path.insert(0, sys.argv[1])
pickle.dump(pickle.load(sys.stdin.buffer), sys.stdout.buffer)
"""


@releases.for_each(releases.RELEASES)
class PicklesTest(unittest.TestCase):
    def test_results(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        releases.unpack(self.release, folder)
        loaded = pickle.loads(subprocess.check_output([sys.executable, "-P", "-c", DUMP, folder]))
        expected = eval(VALUES, {"client": client})
        self.assertEqual(loaded, expected)
        self.assertEqual(list(map(type, loaded)), list(map(type, expected)))


class PoolsTest(unittest.TestCase):
    def test_a_result_of_app_workers_loads_in_a_new_process(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        releases.unpack(releases.VERSION_0_4_0, folder)
        pickled = subprocess.check_output([sys.executable, "-P", "-c", DUMP_POOL, folder])
        shown = subprocess.check_output([sys.executable, "-c", LOAD_POOL], input=pickled, cwd=ROOT)
        self.assertEqual(shown.split(), [b"host:1", b"0.0"])


class TaskExceptionsTest(unittest.TestCase):
    def test_they_travel_between_0_2_0_and_today_in_both_directions(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        releases.unpack(releases.VERSION_0_2_0, folder)
        errors = [tasks.TaskError("a"), tasks.ChildError("b"), TimedOut("c")]
        echoed = subprocess.check_output(
            [sys.executable, "-P", "-c", ECHO, folder], input=pickle.dumps(errors)
        )
        self.assertEqual(
            [(type(error), error.reason) for error in pickle.loads(echoed)],
            [(type(error), error.reason) for error in errors],
        )


if __name__ == "__main__":
    unittest.main()
