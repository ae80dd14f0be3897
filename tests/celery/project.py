"""Runs the application of shop.py: real workers, and a producer in this process."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.celery import shop
from tests.support.steadyleader import STEADY_LEADER
from tools.processes import (
    ROOT,
    LocalCluster,
    die_with_parent,
    own_environment,
    wait_until,
)

LIMIT_S = 120.0


def url_of(cluster):
    return "raftnet://" + ",".join(cluster.addresses)


@contextlib.contextmanager
def secured_cluster(nodes, folder):
    """Run a cluster with a new secret file in the folder."""
    secret = os.path.join(folder, "cluster.secret")
    subprocess.run(
        [sys.executable, "-m", "raftnet", "secret", "new", secret],
        cwd=ROOT,
        check=True,
        capture_output=True,
    )
    with LocalCluster(nodes, arguments=STEADY_LEADER, secret=secret) as cluster:
        yield cluster.start()


class Project(contextlib.ExitStack):
    """A folder, settings and processes. `app` is Celery's current app until another is made."""

    def __init__(self, broker_url, **settings):
        super().__init__()
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="raftnet-")))
        self._notes = self.folder / "notes"
        self._notes.touch()
        self._log = self.enter_context((self.folder / "log").open("ab"))
        self.settings = {
            "broker_url": broker_url,
            "result_backend": "raftnet://",
            "shop_notes": str(self._notes),
        } | settings
        self.app = self.enter_context(shop.make_app(self.settings))
        self.app.set_default()

    def start(self, *arguments, module="tests.celery.shop", variables=None, **settings):
        """Start `celery ARGUMENTS` in its own process group."""
        process = subprocess.Popen(
            self._command(module, arguments),
            env=self._variables(settings) | (variables or {}),
            cwd=self.folder,
            stdout=self._log,
            stderr=self._log,
            start_new_session=True,
            preexec_fn=die_with_parent,  # noqa: PLW1509  # it only calls prctl
        )
        self.callback(kill, process)
        return process

    def start_worker(self, *options, queues="celery", concurrency=2, mingle=False, **keywords):
        if not mingle:
            options += ("--without-mingle",)  # which always waits for a second
        return self.start(
            "worker", "--queues", queues, "--concurrency", str(concurrency), *options, **keywords
        )

    def run(self, *arguments):
        """Return the output of `celery ARGUMENTS`, which must succeed."""
        return subprocess.run(
            self._command("tests.celery.shop", arguments),
            env=self._variables({}),
            cwd=self.folder,
            stdout=subprocess.PIPE,
            text=True,
            timeout=LIMIT_S,
            check=True,
        ).stdout

    def run_raftnet(self, cluster, *arguments):
        """Run `raftnet ARGUMENTS`, which must succeed."""
        subprocess.run(
            [sys.executable, "-m", "raftnet", "-s", cluster.addresses[0], *arguments],
            env=self._variables({}),
            stdout=self._log,
            stderr=self._log,
            timeout=LIMIT_S,
            check=True,
        )

    def _command(self, module, arguments):
        return [sys.executable, "-Wignore", "-m", "celery", "-A", module, *arguments]

    def _variables(self, settings):
        return own_environment() | {
            "PYTHONPATH": ROOT,
            "C_FORCE_ROOT": "1",
            "SHOP_SETTINGS": json.dumps(self.settings | settings),
        }

    def log(self):
        """Return the output of all processes."""
        return Path(self._log.name).read_text("utf-8", "replace")

    def notes(self):
        return self._notes.read_text("utf-8").splitlines()

    def note_bytes(self):
        return self._notes.stat().st_size

    def forget_notes(self):
        self._notes.write_text("")

    def wait_for_notes(self, count):
        wait_until(lambda: len(self.notes()) >= count, LIMIT_S, f"{count} tasks have started")
        return self.notes()

    def open_gate(self, name):
        (self.folder / name).touch()


def kill(process):
    """kill -9 a process and its pool."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def wait_until_empty(queue):
    def is_empty():
        found = queue.describe()
        return not (found.ready or found.delayed or found.leased)

    wait_until(is_empty, LIMIT_S, f"{queue.name} is empty")
