"""The launcher of tests: `mqclient.py` and `raftnet web` as processes.

`servers` is a list of addresses; if it is empty, the program gets no `-s`. `root` is the folder of
the program, which is another one than this checkout for a release.
"""

import os
import re
import subprocess
import sys

from raftnet.localcluster.webprocess import WebProcess
from tools.processes import ROOT, free_ports, wait_until

WAIT_S = 120.0  # only a guard against hanging
_PIPES = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}


def command(servers, *words, root=ROOT):
    """Return the command line of mqclient."""
    return [
        sys.executable,
        os.path.join(root, "mqclient.py"),
        *(["-s", ",".join(servers)] if servers else []),
        *(word if isinstance(word, bytes) else str(word) for word in words),
    ]


def mqclient(servers, *words, root=ROOT, given="", **options):
    """Run mqclient to its end, and return a CompletedProcess with its output as text. `options`
    are those of subprocess.run."""
    return subprocess.run(
        command(servers, *words, root=root),
        input=given,
        text=True,
        timeout=WAIT_S,
        check=False,
        **_PIPES | options,
    )


def start(case, servers, *words, **options):
    """Start mqclient in the checkout, and return its Popen, which has pipes for its output. It is
    killed and reaped when the test ends. `options` are those of Popen."""
    process = case.enterContext(
        subprocess.Popen(
            command(servers, *words),
            **{"stdin": subprocess.DEVNULL, "cwd": ROOT} | _PIPES | options,
        )
    )
    case.addCleanup(process.kill)
    return process


class Web(WebProcess):
    """A web process on a free port, with the secret of its cluster unless `has_secret` is false.
    `servers` replaces the cluster's addresses. `start` returns once the process listens. A context
    manager that kills."""

    def __init__(self, cluster, *arguments, root=ROOT, has_secret=True, servers=()):
        port = free_ports(1)[0]
        super().__init__(cluster, port)
        self.arguments[1] = ",".join(servers or cluster.addresses)
        if not has_secret:
            self.set_secret(None)
        self.arguments += arguments
        self.log_path = os.path.join(cluster.directory, f"web-{port}.log")
        self._root = root

    @property
    def command(self):
        return [sys.executable, os.path.join(self._root, "tools", "dashboard.py"), *self.arguments]

    def start(self):
        super().start()
        wait_until(
            lambda: "raftnet web: open " in self.log_text() or not self.running,
            WAIT_S,
            "the web process listens",
        )
        assert self.running, self.log_text()
        return self

    def warnings(self):
        """Return its log since the last start, without the line that announces its address."""
        return re.sub(r"raftnet web: open .*\n", "", self.log_text(), count=1)
