"""Whether /openapi.json is true: schemathesis asks a web process of three nodes for all that it
says, and for what it excludes.

    python3 .ci/openapi/check.py VENV/bin/schemathesis [MORE ARGUMENTS]

Exit status 0: no answer is another one than the document says. More arguments override the
defaults: `--seed N` generates other requests.

By default, only the phase `coverage` runs. The phases `fuzzing` and `stateful` cannot be repeated
even with a fixed seed, because they reuse values from earlier responses, which depend on time.
`.ci/measure seeds` adds them with `--phases`. Try several seeds after changing a route.
"""

import os
import subprocess
import sys

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.dirname(os.path.dirname(HERE)))

from raftnet.localcluster.processes import (  # from this checkout
    READY_S,
    LocalCluster,
    free_ports,
    port_is_taken,
    wait_until,
)
from raftnet.localcluster.webprocess import WebProcess

SEED, EXAMPLES = 1, 60  # of each operation
REQUEST_S = 120  # only a guard against hanging
# A watch has no end. What changes the members would have nodes connect to addresses that are made
# up, and end the cluster that is asked.
LEFT_OUT = "^/(watch|cluster/.*)$"


def main(program: str, more: list[str]) -> int:
    """Its exit status."""
    with LocalCluster(3) as cluster:
        cluster.start()
        with WebProcess(cluster, free_ports(1)[0]) as web:
            web.start()
            wait_until(lambda: port_is_taken(web.address), READY_S, "the web process")
            return subprocess.run(
                [
                    program,
                    "--config-file",
                    f"{HERE}/schemathesis.toml",
                    "run",
                    f"http://{web.address}/openapi.json",
                    "--seed",
                    str(SEED),
                    "--max-examples",
                    str(EXAMPLES),
                    "--phases",
                    "coverage",
                    "--exclude-path-regex",
                    LEFT_OUT,
                    "--continue-on-failure",
                    "--no-shrink",
                    "--warnings",
                    "off",
                    "--suppress-health-check",
                    "too_slow",
                    "--request-timeout",
                    str(REQUEST_S),
                    "--generation-database",
                    "none",
                    *more,
                ],
                cwd=cluster.directory,
                check=False,
                env=os.environ
                | {"SCHEMATHESIS_HOOKS": "hooks", "PYTHONPATH": HERE, "PYTHONHASHSEED": "0"},
            ).returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], sys.argv[2:]))
