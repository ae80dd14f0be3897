"""Finding an app's modules, qualified names, and eager tests."""

import asyncio
import unittest

from raftnet.tasks import App
from tests.environments.platforms.long_frameworks import WORK, ProjectCase

TASK = "from shop import app\n@app.task\ndef send():\n    return __name__\n"
MAIN = """
import sys
from shop.jobs.mail import app, send
with app.testing(eager=True):
    print(send.name, send.enqueue().result(), "shop.jobs.deep.sms" in sys.modules)
print(app.task(lambda: 1).name, *(name for name in sys.modules if ".integrations." in name))
"""


class DiscoveryTest(ProjectCase):
    def test_a_package_whose_modules_import_each_other(self):
        for path, text in {
            "shop/__init__": "from raftnet import App\napp = App('shop', qualified_names=True)"
            "\napp.discover('shop.jobs')",
            "shop/jobs/mail": TASK,
            "shop/jobs/deep/__init__": "",
            "main": MAIN,
            "shop/jobs/deep/sms": f"from shop.jobs.mail import send\n{TASK}",
            "shop/jobs/__main__": "1 / 0",
            "shop/jobs/tests": "1 / 0",
        }.items():
            self.write(f"{path}.py", text)
        self.assertEqual(
            self.python("main.py").stdout.split(),
            ["shop.jobs.mail.send", "shop.jobs.mail", "True", "main.<lambda>"],
        )
        job = self.client.queue("shop").submit(json={"task": "shop.jobs.deep.sms.send"})
        pool = *WORK, "shop:app", "--burst", "--processes", "1"
        self.python(*pool)
        self.assertEqual(job.result(0), "shop.jobs.deep.sms")
        self.write("shop/jobs/broken.py", "1 / 0")
        self.assertRegex(
            self.python(*pool, status=2).stderr,
            r"\A.*cannot be loaded: ZeroDivisionError.*broken.py, line 1\)\n\Z",
        )

    def test_wrong_arguments(self):
        for wrong in (["shop"], "", ".jobs"):
            self.assertRaisesRegex(TypeError, "names of packages", App().discover, wrong)
        self.assertRaises(ModuleNotFoundError, App().discover, "no_such_package")
        self.assertRaisesRegex(LookupError, "DJANGO_SETTINGS_MODULE", App().discover)


class EagerTest(unittest.TestCase):
    def test_each_enqueue_runs_the_ready_jobs(self):
        app = App()

        @app.task(retries=0)
        def count(left: int) -> float:
            if left > 1:
                count.enqueue(left - 1)
            return 1 / left

        with app.testing(eager=True) as cluster:
            count.using(delay=5).enqueue(-1)
            self.assertEqual(count.enqueue(200).result(), 0.005)
            self.assertEqual(cluster.done(), list(map(count.bind, range(200, 0, -1))))
            self.assertRaises(ZeroDivisionError, count.enqueue, 0)
            self.assertEqual(asyncio.run(count.aenqueue(1)).result(), 1)
            self.assertEqual(app.enqueue([count.bind(1)])[0].result(), 1)
            self.assertEqual((cluster.queued(), len(cluster.done())), ([count.bind(-1)], 202))
