"""An application that knows nothing of raftnet but its URL, with raftnet installed from a wheel.

    python -m unittest tests.celery.long_url

It needs the packages build and setuptools. It tests this Python's Celery, and that of each Python
in RAFTNET_TESTS_CELERY_PYTHONS, which has the form of PATH. Each of them needs gevent.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from tests.celery.project import LIMIT_S, kill, url_of
from tools.processes import (
    ROOT,
    LocalCluster,
    die_with_parent,
    own_environment,
    wait_until,
)

SOURCE = ("raftnet", ".ci", "pyproject.toml", "README.md", "protocol.md")
OTHER_PYTHONS = os.environ.get("RAFTNET_TESTS_CELERY_PYTHONS", "").split(os.pathsep)
PYTHONS = [sys.executable, *filter(None, OTHER_PYTHONS)]
FIRST_IMPORTS = (
    "kombu",
    "kombu.serialization",
    "kombu.transport",
    "celery",
    "raftnet.celery",
    "raftnet.kombuplugin",
)

# Each fork begins with another import. That is cheaper than a new Python for each.
IMPORT_ORDERS = """
import importlib, importlib.metadata, os, sys
for module in sys.argv[1:]:
    if os.fork() == 0:
        importlib.import_module(module)
        import kombu.serialization
        from kombu.transport import TRANSPORT_ALIASES
        print(module, TRANSPORT_ALIASES["raftnet"], flush=True)
        os._exit(0)
    os.wait()
"""
OTHER_BROKER = """
import json, sys
import kombu
from kombu import serialization

registry = serialization.registry
seen = {"encoders": sorted(registry._encoders), "decoders": sorted(registry._decoders)}
kombu.enable_insecure_serializers()
seen["disabled after enabling"] = sorted(registry._disabled_content_types)
kombu.disable_insecure_serializers()
seen["disabled"] = sorted(registry._disabled_content_types)
seen["accepted"] = sorted(serialization.prepare_accept_content(["json", "pickle"]))
with kombu.Connection("memory://") as connection, connection.SimpleQueue("mail") as queue:
    queue.put({"to": "ada"})
    message = queue.get_nowait()
    seen["message"] = [message.content_type, message.payload]
    message.ack()
print(json.dumps([seen, sorted(sys.modules)]))
"""
PRODUCER = """
from celery import Celery
print(Celery().send_task("outlasts_outages").get(timeout=120))
"""


def setUpModule():
    global site, url
    folder = Path(unittest.enterModuleContext(tempfile.TemporaryDirectory(prefix="raftnet-")))
    subprocess.run(["cp", "-R", *SOURCE, folder], cwd=ROOT, check=True)  # other checks build too
    subprocess.run(
        [
            sys.executable,
            "-m",
            "build",
            "--wheel",
            "--no-isolation",
            "--skip-dependency-check",
            "--outdir",
            ".",
        ],
        cwd=folder,
        check=True,
        capture_output=True,
        timeout=LIMIT_S,
    )
    (wheel,) = folder.glob("*.whl")
    site = folder / "site"
    shutil.unpack_archive(wheel, site, "zip")
    shutil.copy(Path(__file__).with_name("unaware.py"), site)

    url = url_of(unittest.enterModuleContext(LocalCluster(1)).start())


class InstalledCase(unittest.TestCase):
    """Runs programs in a folder of their own, far from the checkout."""

    def each_python(self, check):
        for self.python in PYTHONS:
            with self.subTest(python=self.python), tempfile.TemporaryDirectory() as folder:
                self.folder = Path(folder)
                self.variables = own_environment() | {"PYTHONPATH": str(site), "C_FORCE_ROOT": "1"}
                try:
                    check()
                finally:
                    self.doCleanups()

    def output(self, *arguments):
        done = subprocess.run(
            [self.python, *arguments],
            cwd=self.folder,
            env=self.variables,
            capture_output=True,
            text=True,
            timeout=LIMIT_S,
            check=False,
        )
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout


class EntryPoint(InstalledCase):
    def test_it_works_in_any_order_of_imports(self):
        def check():
            lines = self.output("-c", IMPORT_ORDERS, *FIRST_IMPORTS).splitlines()
            self.assertEqual(lines, [f"{name} raftnet.celery:Transport" for name in FIRST_IMPORTS])

        self.each_python(check)

    def test_a_program_with_another_broker_behaves_as_before(self):
        def check():
            seen, modules = json.loads(self.output("-c", OTHER_BROKER))
            del self.variables["PYTHONPATH"]
            seen_before, modules_before = json.loads(self.output("-c", OTHER_BROKER))
            self.assertEqual(seen, seen_before)
            self.assertEqual(set(modules) ^ set(modules_before), {"raftnet", "raftnet.kombuplugin"})

        self.each_python(check)

    def test_a_report_hides_the_token_of_a_backend_that_is_not_loaded(self):
        def check():
            location = f"127.0.0.1:1,127.0.0.1:2/{'a' * 32}"  # a report does not connect
            (self.folder / "celeryconfig.py").write_text(
                f"broker_url = 'memory://'\nresult_backend = 'raftnet://shop.{'7' * 48}@{location}'"
            )
            report = self.output("-m", "celery", "report")
            self.assertNotIn("7" * 32, report)
            self.assertEqual(report.count(f"raftnet://**@{location}"), 2)
            self.assertNotIn("raftnet", self.output("-m", "celery", "--help"))

        self.each_python(check)


class Workers(InstalledCase):
    def start_worker(self, celery_options, *options):
        """Start a worker of unaware.py, and return its report once it is ready."""
        log = self.folder / "log"
        with log.open("wb") as output:
            worker = subprocess.Popen(
                [
                    self.python,
                    "-m",
                    "celery",
                    "-A",
                    "unaware",
                    *celery_options,
                    "worker",
                    "--concurrency",
                    "1",
                    *options,
                ],
                cwd=self.folder,
                env=self.variables,
                stdout=output,
                stderr=output,
                start_new_session=True,
                preexec_fn=die_with_parent,  # noqa: PLW1509
            )
        self.addCleanup(kill, worker)
        report = self.folder / "main.json"
        wait_until(lambda: report.exists() or worker.poll() is not None, LIMIT_S, "it is ready")
        self.assertIsNone(worker.poll(), log.read_text("utf-8"))
        return json.loads(report.read_text("utf-8"))

    def test_the_url_alone(self):
        def check():
            report = self.start_worker(
                ["-b", url, "--result-backend", "raftnet://"], "--hostname", "bare@url"
            )
            self.assertEqual(report, {"is_main_process": True, "mingles": True, "backend": url})
            pong = self.output(
                "-m",
                "celery",
                "-b",
                url,
                "inspect",
                "ping",
                "--json",
                "--destination",
                "bare@url",
                "--timeout",
                str(LIMIT_S),
            )
            self.assertEqual(json.loads(pong), {"bare@url": {"ok": "pong"}})
            self.variables |= {"CELERY_BROKER_URL": url, "CELERY_RESULT_BACKEND": "raftnet://"}
            self.assertEqual(self.output("-c", PRODUCER), "True\n")

        self.each_python(check)

    def test_the_url_without_a_backend(self):
        def check():
            self.variables["CELERY_BROKER_URL"] = url
            report = self.start_worker(["--quiet"], "--pool", "gevent")
            self.assertEqual(report, {"is_main_process": True, "mingles": True, "backend": None})

        self.each_python(check)

    def test_a_transports_path_in_the_url(self):
        """With gevent, Celery loads such a transport after it has sent worker_init."""

        def check():
            if self.output("-c", "import kombu; print(kombu.VERSION >= (5, 7))") == "True\n":
                return  # it refuses such URLs
            report = self.start_worker(
                ["-b", f"raftnet.celery:Transport+{url}", "--result-backend", "raftnet://"],
                "--pool",
                "gevent",
            )
            self.assertEqual(report, {"is_main_process": True, "mingles": True, "backend": url})

        self.each_python(check)

    def test_the_backend_with_another_broker(self):
        """Celery loads the backend only for the worker's banner."""

        def check():
            report = self.start_worker(["-b", "memory://", "--result-backend", url])
            self.assertEqual(report, {"is_main_process": True, "mingles": False, "backend": url})
            wait_until((self.folder / "pool.json").exists, LIMIT_S, "the pool has started")
            self.assertEqual((self.folder / "pool.json").read_text("utf-8"), "true")

        self.each_python(check)


if __name__ == "__main__":
    unittest.main()
