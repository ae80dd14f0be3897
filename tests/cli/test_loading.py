"""The modules that a short command loads, and those that a long-running process has from its start.
Each test needs a new Python, because this one has loaded nearly everything."""

import ast
import gc
import importlib
import os
import subprocess
import sys
import unittest
from unittest import mock

from raftnet.cli.commands import catalog
from raftnet.loading import permanent_objects
from tests.cli.commandlines import ROOT, CommandLineCase

# Runs mqclient.py, and reports on stderr at exit.
COMMAND = """
import atexit, gc, sys
atexit.register(lambda: print((sorted(sys.modules), gc.isenabled(), gc.get_freeze_count()),
                              file=sys.stderr))
with open(__file__ := "mqclient.py") as file:
    exec(file.read())
"""
FAILED_JOB = """
import sys
import raftnet.workers.worker
from raftnet.client.values.endings import ending_after
sys.meta_path.clear()       # nothing can be imported any more
try:
    1 / 0
except ZeroDivisionError as error:
    print(ending_after(error, with_place=True).reason)
"""
LIBRARY = """
import sys
from raftnet import App, Client
print("raftnet.config" in sys.modules, getattr(sys, "get_lazy_imports", lambda: "normal")())
"""
SLOW_MODULES = {
    "asyncio",
    "concurrent",
    "difflib",
    "hashlib",
    "logging",
    "multiprocessing",
    "pathlib",
    "pickle",
    "readline",
    "ssl",
    "subprocess",
    "tempfile",
    "textwrap",
    "traceback",
    "zoneinfo",
}


def run_python(code: str, *words: str, **variables: str) -> subprocess.CompletedProcess:
    """Run the code without site-packages, whose hooks may import anything."""
    return subprocess.run(
        [sys.executable, "-S", "-c", code, *words],
        cwd=ROOT,
        text=True,
        env=os.environ | variables,
        capture_output=True,
        timeout=60,
        check=False,
    )


class TestShortCommand(CommandLineCase):
    def test_enqueue_loads_no_other_commands_and_no_slow_modules(self):
        done = run_python(COMMAND, "enqueue", "x", RAFTNET_SERVERS=self.leader.address)
        self.assertEqual((done.returncode, done.stdout), (0, "1\n"), done.stderr)
        modules, is_collecting, frozen = ast.literal_eval(done.stderr)

        def within(package):
            return {
                name.removeprefix(f"{package}.")
                for name in modules
                if name.startswith(f"{package}.")
            }

        self.assertEqual(within("raftnet.cli.commands") - {"helptopics"}, {"catalog", "messages"})
        self.assertLessEqual(within("raftnet.report"), {"jsonforms", "textrows"})
        self.assertLessEqual(within("raftnet.raft"), {"entry"})
        for package in ("client.aio", "machine", "node", "server", "web", "workers", "zatt"):
            self.assertNotIn(f"raftnet.{package}", modules)
        self.assertEqual(SLOW_MODULES.intersection(modules), set())
        self.assertTrue(is_collecting)
        self.assertGreater(frozen, 10_000)


class TestLoading(unittest.TestCase):
    def test_the_catalog_lists_the_commands_that_each_file_declares(self):
        for file, names in catalog.FILES.items():
            declared = importlib.import_module(f"raftnet.cli.commands.{file}").COMMANDS
            self.assertEqual(tuple(command.name for command in declared), names, file)

    def test_the_catalog_names_its_files_for_tools_that_read_imports(self):
        tree = ast.parse((ROOT / "raftnet/cli/commands/catalog.py").read_text(encoding="utf-8"))
        for_tools = next(node.body[0] for node in tree.body if isinstance(node, ast.If))
        self.assertEqual({alias.name for alias in for_tools.names}, set(catalog.FILES))

    def test_a_worker_describes_a_failed_job_without_importing(self):
        done = run_python(FAILED_JOB)
        self.assertEqual(
            done.stdout, "ZeroDivisionError: division by zero (<string>:7)\n", done.stderr
        )

    def test_the_library_loads_no_settings_of_nodes_and_defers_nothing(self):
        done = run_python(LIBRARY)
        self.assertEqual(done.stdout, "False normal\n", done.stderr)

    def test_the_collector_runs_again_after_a_failed_import(self):
        self.addCleanup(gc.enable if gc.isenabled() else gc.disable)
        with mock.patch.object(gc, "freeze"), self.assertRaises(ImportError), permanent_objects():
            self.assertFalse(gc.isenabled())
            raise ImportError
        self.assertTrue(gc.isenabled())
