"""A worker of version 0.2.0 gets the calls of an app with typed=False."""

import subprocess
import sys
import tempfile
import unittest
from decimal import Decimal

from raftnet.tasks import App
from tests.upgrade import programs

LIMIT_S = 120
WORKER = """
import sys
from raftnet.tasks import App

app = App("shop")
app.task(name="mail")(lambda *args, **kwargs: print("run", args))
with app.testing() as cluster:
    jobs = [cluster.client.queue("shop").submit(body) for body in sys.argv[1:]]
    cluster.run(raises=False)
    print(*[job.state() for job in jobs])
"""


class ReleasedWorkerTest(unittest.TestCase):
    def test_it_runs_plain_json_and_leaves_a_call_with_tags_to_another_worker(self):
        release = self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-"))
        programs.unpack(programs.VERSION_0_2_0, release)
        mail = App("shop", typed=False).task(name="mail")(lambda total: None)
        bodies = [mail.bind(total).body().decode() for total in ("19.90", Decimal("19.90"))]
        output = subprocess.check_output(
            [sys.executable, "-c", WORKER, *bodies], cwd=release, text=True, timeout=LIMIT_S
        )
        self.assertEqual(output, "run ('19.90',)\ndone pending\n")
