"""tools/bench.py with a secret or a URL; long_secured_bench.py compares the rates."""

import contextlib
import io
import json
import os
import unittest
from unittest import mock

from raftnet.client import Client
from raftnet.client.core.endpoint import endpoint_of
from raftnet.errors import RaftnetError, RefusedError
from tests.support import forks
from tests.support.secretfiles import secret_file
from tests.support.systems import needs_proc
from tests.tools.test_bench import arguments, measure_some
from tools import bench
from tools.benchmarks.loads import benchsecured
from tools.benchmarks.loads.benchload import find_leader
from tools.benchmarks.loads.benchworks import WORKS
from tools.processes import LocalCluster

setUpModule = forks.instead_of_starts


def run_bench(*words: str) -> tuple[int, str, str]:
    """Return the exit status, stdout and stderr of bench.py."""
    output, errors = io.StringIO(), io.StringIO()
    with (
        contextlib.redirect_stdout(output),
        contextlib.redirect_stderr(errors),
        mock.patch("sys.argv", ["bench.py", *words]),
    ):
        return bench.main(), output.getvalue(), errors.getvalue()


def report_rights(endpoint, *_) -> dict:
    """Replace the measurement: return with which rights it would have run."""
    with Client(endpoint) as client:
        grant = client.rights()
    return {"as": f"{grant.role.name} {grant.prefix.decode()}" if endpoint.credentials else "plain"}


class RunningClusterTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(LocalCluster(1, secret=secret_file())).start()
        cls.root = cls.enterClassContext(Client(cls.cluster.endpoint))
        cls.url = cls.root.create_token("bench", prefix=benchsecured.PREFIX)

    @needs_proc
    def test_every_work_stays_inside_the_prefix(self):
        target = mock.Mock(endpoint=endpoint_of(self.url), nodes=self.cluster.nodes)
        for work in WORKS:
            with self.subTest(work):
                result = measure_some(target, arguments(work=work, outstanding=5, seconds=0.01))
                self.assertEqual(result["errors"], 0)
                self.assertGreater(result["ops_per_s"], 0)
                self.assertEqual(result["leader_cpu_us_per_op"], result["node_cpu_us_per_op"])

    def test_each_source_of_a_credential(self):
        at = ["-s", self.cluster.addresses[0]]
        for words, environment, rights in (
            (["-s", self.url], {}, "WRITE bench"),
            ([], {"RAFTNET_URL": self.url}, "WRITE bench"),
            (at, {"RAFTNET_SECRET_FILE": secret_file()}, "ROOT "),
            ([*at, "--secret", secret_file()], {"RAFTNET_URL": self.url}, "ROOT "),
        ):
            with (
                self.subTest(words=len(words), environment=list(environment)),
                mock.patch.dict(os.environ, environment),
                mock.patch.object(bench, "measure", report_rights),
            ):
                self.assertEqual(run_bench(*words), (0, json.dumps({"as": rights}) + "\n", ""))

    def test_a_missing_or_unfit_credential_gets_one_line(self):
        for servers, advice in (
            (self.cluster.addresses[0], "RAFTNET_URL"),
            (self.root.create_token("shop", prefix="shop."), "--prefix bench"),
            (self.root.create_token("reader", role="read"), "--prefix bench"),
            (self.url[:-1], "copy the whole URL"),
        ):
            with self.subTest(advice):
                status, output, errors = run_bench("-s", servers)
                self.assertEqual((status, output, errors.count("\n")), (1, "", 1))
                self.assertIn(advice, errors)
                self.assertNotRegex(errors, "[0-9a-f]{48}")

    def test_a_revoked_token_is_not_reported_as_a_missing_leader(self):
        endpoint = endpoint_of(self.root.create_token("gone"))
        self.root.revoke_token("gone")
        with self.assertRaisesRegex(RefusedError, "revoked"):
            find_leader(endpoint)


class OwnClusterTest(unittest.TestCase):
    def test_the_runs_alternate_and_ignore_the_environment(self):
        with (
            mock.patch.dict(os.environ, RAFTNET_SECRET_FILE=secret_file("other")),
            mock.patch.object(benchsecured, "LOADS", {"one": (1, 1)}),
            mock.patch.object(benchsecured, "measure", report_rights),
            mock.patch.object(benchsecured, "summarize", lambda rounds: rounds[0]),
        ):
            status, output, errors = run_bench("--local", "1", "--versus-plain", "--runs", "1")
        self.assertEqual((status, errors), (0, ""))
        self.assertEqual(
            json.loads(output),
            {
                "load": "one",
                "plain": {"as": "plain"},
                "root": {"as": "ROOT "},
                "token": {"as": "WRITE bench"},
            },
        )


class SummaryTest(unittest.TestCase):
    def summarize(self, *rates: tuple[int, int, int]) -> dict:
        return benchsecured.summarize(
            [
                {
                    kind: {
                        "ops_per_s": rate,
                        "p50_ms": 1,
                        "leader_cpu_us_per_op": 1000 / max(rate, 1),
                        "load_cpu_us_per_op": 1,
                        "errors": 1,
                    }
                    for kind, rate in zip(("plain", "root", "token"), each, strict=True)
                }
                for each in rates
            ]
        )

    def test_ratios_are_taken_within_a_round(self):
        summary = self.summarize((100, 80, 50), (200, 20, 100), (1000, 900, 10))
        self.assertEqual((summary["runs"], summary["errors"]), (3, 9))
        self.assertEqual(summary["plain"]["ops_per_s"], 200)
        self.assertEqual(
            [
                (summary[kind]["rate_ratio"], summary[kind]["leader_cpu_ratio"])
                for kind in ("root", "token")
            ],
            [(0.8, 1.25), (0.5, 2)],
        )

    def test_a_run_without_operations_has_no_ratio(self):
        with self.assertRaisesRegex(RaftnetError, "increase --seconds"):
            self.summarize((0, 1, 1))


if __name__ == "__main__":
    unittest.main()
