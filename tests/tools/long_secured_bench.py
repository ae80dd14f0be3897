"""The rates of a secured cluster against those of a plain one; `.ci/measure` calls it.

python3 -m unittest tests.tools.long_secured_bench
"""

import json
import unittest

from tests.support import timelimits
from tests.support.secretfiles import secret_file
from tests.tools.test_benchsecured import run_bench

SHARES = {"1 client": 2 / 3, "64 clients": 1 / 2, "pipelined": 2 / 3}


class SecuredRatesTest(unittest.TestCase):
    def test_root_and_a_prefixed_token(self):
        status, output, errors = run_bench(
            "--local",
            "3",
            "--versus-plain",
            "--runs",
            "5",
            "--seconds",
            "2",
            "--secret",
            secret_file(),
        )
        print(output)
        self.assertEqual((status, errors), (0, ""))
        lines = [json.loads(line) for line in output.splitlines()]
        self.assertEqual(
            [(line["load"], line["errors"]) for line in lines], [(load, 0) for load in SHARES]
        )
        for line in lines:
            for kind in ("root", "token"):
                timelimits.at_least(
                    f"{line['load']}, {kind}: share of the plain rate",
                    line[kind]["rate_ratio"],
                    SHARES[line["load"]],
                )


if __name__ == "__main__":
    unittest.main()
