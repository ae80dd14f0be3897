"""tools/clientcost.py: what it refuses, what it leaves out, and a short run without others."""

import contextlib
import io
import json
import unittest
from unittest import mock

from tests.support import forks
from tests.thorough import only_thorough
from tools import clientcost
from tools.measure.clientcostprobe import OPERATIONS

setUpModule = forks.instead_of_starts


def run(*words: str) -> tuple[int, str, str]:
    """The exit status, stdout and stderr."""
    output, errors = io.StringIO(), io.StringIO()
    with (
        contextlib.redirect_stdout(output),
        contextlib.redirect_stderr(errors),
        mock.patch("sys.argv", ["clientcost.py", *words]),
        mock.patch("signal.signal"),
    ):
        try:
            status = clientcost.main()
        except SystemExit as end:
            status = end.code
    return status, output.getvalue(), errors.getvalue()


class ClientCostTest(unittest.TestCase):
    """The figures are this machine's: here it is that there are some."""

    def test_bad_arguments(self):
        for words, complaint in (
            (["--rounds", "0"], "1 or more"),
            (["--nodes", "0"], "1 or more"),
            (["--count", "100"], "a positive multiple of 64"),
            (["--beside", "redis,etcd"], "expected one of redis, nats, got 'etcd'"),
        ):
            with self.subTest(words):
                status, _, errors = run(*words)
                self.assertEqual(status, 2)
                self.assertIn(complaint, errors.splitlines()[-1])

    def test_what_is_not_installed_is_left_out_by_name(self):
        for place, why in (
            ("importlib.util.find_spec", "the Python package nats-py is not installed"),
            ("shutil.which", "nats-server is not installed"),
        ):
            with (
                mock.patch("importlib.util.find_spec"),
                mock.patch(place, return_value=None),
                mock.patch.object(clientcost, "measure", return_value=({}, {})) as measure,
            ):
                status, _, errors = run("--beside", "nats")
            self.assertEqual((status, errors), (0, f"skipping nats: {why}\n"))
            self.assertEqual(measure.call_args.args[0], ["raftnet"])

    @only_thorough
    def test_each_operation_has_a_figure(self):
        status, output, errors = run("--rounds", "1", "--count", "64", "--json")
        self.assertEqual((status, errors), (0, ""))
        costs = json.loads(output)["costs"]
        self.assertEqual(len(costs), len(clientcost.WAYS) * len(OPERATIONS))
        for cost in costs:
            self.assertGreater(cost["cpu_us"]["raftnet"], 1.0)
