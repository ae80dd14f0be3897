"""Runs the HTTP load generator `wrk`, with one thread, and reads its report."""

import math
import re
import subprocess
from collections.abc import Sequence
from typing import NamedTuple

from raftnet.errors import RaftnetError

_FAILURES = ("Non-2xx", "Socket errors")
_TIMEOUT = "30s"  # of a request


class Report(NamedTuple):
    """The requests of one run."""

    requests: int
    per_s: float


def run_wrk(
    url: str, script: str, clients: int, seconds: float, arguments: Sequence[str] = ()
) -> Report:
    """Send the requests of a Lua script, whose `init` gets the `arguments`. Each client has one
    request in flight. Raises RaftnetError if a request fails."""
    command = [
        "wrk",
        "--threads",
        "1",
        "--connections",
        str(clients),
        "--duration",
        f"{math.ceil(seconds)}s",
        "--timeout",
        _TIMEOUT,
        "--script",
        script,
        url,
        "--",
        *arguments,
    ]
    if seconds % 1:  # wrk takes only whole seconds, but it reports after SIGINT too
        command = ["timeout", "--signal=INT", str(seconds), *command]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    requests = re.search(r"(\d+) requests in", done.stdout)
    rate = re.search(r"Requests/sec:\s+(\S+)", done.stdout)
    has_failed = done.stderr or any(text in done.stdout for text in _FAILURES)
    if has_failed or requests is None or rate is None:
        raise RaftnetError(f"wrk failed at {url}: {' '.join((done.stderr + done.stdout).split())}")
    return Report(int(requests[1]), float(rate[1]))
