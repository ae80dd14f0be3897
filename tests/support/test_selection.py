"""The test command leaves out the slow classes, unless a switch or a name asks for them."""

import contextlib
import importlib
import io
import os
import unittest
from unittest import mock

from tests.support import checkout, selection
from tests.support.parallel import cases_of

WITH_REAL_PROCESSES = {
    "kill and rejoin": "tests.server.test_server.TestSuspendedAndKilled",
    "failover under load": "tests.cluster.failover.test_failover.TestKill",
    "mqclient.py": "tests.cli.test_commandline.CommandLineTest",
    "the decoder": "tests.tools.test_encode_decode.Streams",
    "a pool": "tests.workers.test_pool.PoolTest",
    "HTTP": "tests.web.test_command.Command",
}


def classes_of(suite):
    return {test.id().rpartition(".")[0] for test in cases_of(suite)}


def discovered(switch="", patterns=None):
    """Return the classes that `python3 -m unittest` runs."""
    loader = unittest.TestLoader()
    loader.testNamePatterns = patterns
    with (
        mock.patch.dict(os.environ, {selection.ALL_VARIABLE: switch}),
        contextlib.redirect_stderr(io.StringIO()),
    ):
        return classes_of(loader.discover(str(selection.ROOT)))


class SelectionTest(unittest.TestCase):
    def test_the_short_suite_has_the_main_jobs_and_no_slow_class(self):
        short = discovered()
        modules = {name.rpartition(".")[0] for name in short}
        self.assertEqual((short | modules) & selection.slow_names(), set())
        self.assertEqual(set(WITH_REAL_PROCESSES.values()) - short, set())

    def test_the_switch_adds_everything_in_the_list(self):
        classes = discovered(switch="1")
        modules = {name.rpartition(".")[0] for name in classes}
        self.assertEqual(selection.slow_names() - classes - modules, set())

    def test_a_pattern_or_a_folder_includes_slow_classes(self):
        slow = "tests.project.documents.test_pages.Pages"
        self.assertIn(slow, selection.slow_names())
        self.assertEqual(discovered(patterns=[f"{slow}.*"]), {slow})
        self.assertIn(
            slow, classes_of(unittest.TestLoader().loadTestsFromName("tests.project.documents"))
        )

    def test_every_folder_of_tests_can_be_named(self):
        for path in checkout.files("tests/**/test_*.py"):
            package = ".".join(path.parent.relative_to(selection.ROOT).parts)
            self.assertTrue(hasattr(importlib.import_module(package), "load_tests"), package)
