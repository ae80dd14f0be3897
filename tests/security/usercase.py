"""UserCase: a test that types commands as a user would, and keeps all their output and files, so
that it can search them for tokens and secrets at its end."""

import itertools
import os
import re
import shlex
import shutil
import signal
import subprocess
import tempfile
import time
import unittest
import urllib.error
import urllib.request
from pathlib import Path

from raftnet.security.credentials import read_url
from tests.project.documents.system import install_programs
from tests.security.leaks import ArgumentSampler, Needles
from tools.processes import ROOT, wait_until

WAIT_S = 60.0
LOG_ALL = ("--log-all", "--log-level", "debug")
_WORKER = "worker.main()"
_PRINTS_URL = re.compile(r"\btoken (create|url)\b")
_JOBS = """
def run(job):
    print("done:", repr(job), flush=True)
"""


def ask_web(address, path, token, body=None):
    """Send an HTTP request, and return the status and the body of its response."""
    request = urllib.request.Request(
        f"http://{address}{path}", body, {"Authorization": f"Bearer {token}"}
    )
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        response = opener.open(request, timeout=WAIT_S)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, response.read()


@unittest.skipIf(shutil.which("openssl") is None, "the program openssl is missing")
@unittest.skipUnless(ArgumentSampler.is_possible(), "/proc does not list child processes")
class UserCase(unittest.TestCase):
    """Commands run in `folder`, with an installed `raftnet` and `python3` on their PATH, and
    nothing else. All of `folder` is searched, except the secret files."""

    def setUp(self):
        top = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-")))
        self.folder, self._programs = top / "home", install_programs(top)
        self.folder.mkdir()
        (top / "raftnet").symlink_to(Path(ROOT, "raftnet"))
        (self.folder / "tools").symlink_to(Path(ROOT, "tools"))
        self.environment = {
            "PATH": self._programs,
            "HOME": str(self.folder),
            "PYTHONPATH": str(top),
        }
        self.needles, self._secrets = Needles(), set()
        self._numbers = itertools.count(1)
        self._running = []
        self.sampler = ArgumentSampler()
        self.sampler.start()
        self.addCleanup(self.sampler.end)

    # --- commands

    def type(self, command, status=0, **variables):
        """Run a line of the shell, check its exit status, and return its stdout and stderr."""
        found, output = self._run(command, variables)
        self.assertEqual(found, status, f"{command}\n{output}")
        return output

    def type_until(self, command, status, *phrases):
        """Repeat a command that reports a state, until it has this exit status and these phrases.
        Nodes take a moment to reconnect."""
        deadline = time.monotonic() + WAIT_S
        while True:
            found, output = self._run(command, {})
            if found == status and all(phrase in output for phrase in phrases):
                return
            self.assertLess(time.monotonic(), deadline, f"{command}: {found}, {phrases}\n{output}")

    def _run(self, command, variables):
        """Run it. A printed URL becomes a needle, and is the only output that is not kept."""
        done = subprocess.run(
            command,
            shell=True,
            cwd=self.folder,
            capture_output=True,
            text=True,
            env=self.environment | variables,
            stdin=subprocess.DEVNULL,
            timeout=2 * WAIT_S,
            check=False,
        )
        output = kept = done.stdout + done.stderr
        self.assertNotIn("Traceback", output)
        if _PRINTS_URL.search(command) and not done.returncode:
            self.needles.add_url(done.stdout)
            kept = done.stderr
        self._output_path(command).write_text(kept)
        return done.returncode, output.rstrip("\n")

    def refusal(self, command, status=1, **variables):
        """Run a command that must fail with one line, and return that line."""
        line = self.type(command, status, **variables)
        self.assertNotIn("\n", line)
        return line

    def new_secret(self, command):
        """Run `raftnet secret new FILE` with openssl on the PATH, and return the file's path."""
        self.type(command, PATH=f"{self._programs}{os.pathsep}{os.environ['PATH']}")
        path = self.folder / command.split()[3]
        self.needles.add_secret(path)
        self._secrets.add(path.name)
        return str(path)

    def start(self, command, ready, **variables):
        """Start a program that keeps running. Return the match when it has printed `ready`."""
        path = self._output_path(command)
        with open(path, "wb") as output:
            process = subprocess.Popen(
                shlex.split(command),
                cwd=self.folder,
                env=self.environment | variables,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        self._running.append(process)
        self.addCleanup(_stop, process)

        def match():
            self.assertIsNone(process.poll(), f"{command}\n{path.read_text()}")
            return re.search(ready, path.read_text())

        return wait_until(match, WAIT_S, f"{command} prints {ready}")

    def _output_path(self, command):
        word = re.search(r"raftnet (?:-s \S+ )?(\w+)|$", command)[1] or "other"
        return self.folder / f"{word}-{next(self._numbers)}.out"

    # --- the search

    def use_every_program(self, url, secret):
        """Give the token of `url`, which may write to shop.*, to each program that could leak it:
        the web process, a pool of workers, and commands that fail."""
        addresses, credential = read_url(url)
        root = f"raftnet -s {','.join(addresses)} --secret {secret}"
        reader = self.type(f"{root} token create observer --role read")
        web = self.start(
            f"raftnet web -s {reader} --listen 127.0.0.1:0 --plots web.plots", r"open http://(\S+)/"
        )[1]
        mistyped = credential.token[:-1] + ("1" if credential.token.endswith("0") else "0")
        for path, token, status in (
            ("/queues/shop.mail", credential.token, 201),
            ("/queues/other", credential.token, 403),
            ("/queues/shop.mail", mistyped, 401),
            ("/queues/shop.mail", url[:-1], 401),
        ):
            answer = ask_web(web, path, token, b"hello")
            self.assertEqual(answer[0], status, answer)
            self._output_path("").write_bytes(answer[1])

        (self.folder / "jobs.py").write_text(_JOBS)
        self.start(f"raftnet -s {url} work jobs:run -q shop.mail --processes 2", "done: .*hello")
        wait_until(lambda: self.sampler.has_seen(_WORKER), WAIT_S, "a worker is sampled")

        for wrong, status in (
            (url.replace(credential.token, mistyped), 1),
            (url.replace(credential.pin, 32 * "0"), 1),
            (url[:-1], 2),
        ):
            self.type(f"raftnet -s {wrong} size -q shop.mail", status)
            self.type("raftnet size -q shop.mail", status, RAFTNET_URL=wrong)
        for words, status in (
            ("size -q other", 1),
            ("token list", 1),
            (f"size {url}", 2),
            (url, 2),
            (f"size --secret {url}", 2),
            (f"transfer {url}x", 2),
        ):
            self.type(f"raftnet {words}", status, RAFTNET_URL=url)
        self.type(f"raftnet node {url}", 2)
        self.type(f"{root} token revoke observer")
        self.assertIn("revoked", self.refusal("raftnet size", RAFTNET_URL=reader))

    def write_everything(self, root, name):
        """Write the log, a backup and snapshots. `root` is the start of a command as root."""
        self.type(f"{root} request_log > {name}.log")
        self.type(f"{root} log --json > {name}.json")
        self.type(f"{root} stats --json")
        self.type(f"{root} backup {name}.backup")
        # A fork takes the snapshot, so it has no arguments of its own to sample.
        self.type(f"{root} kv put changed {next(self._numbers)} && {root} snapshot")

    def stop_programs(self):
        """Stop all programs of `start`, the newest first."""
        while self._running:
            _stop(self._running.pop())

    def leaks(self):
        """Return the names of the tokens and secrets that were found, by place."""
        self.assertIsNone(self.sampler.error)
        found = self.needles.found_under(self.folder)
        for name in self._secrets:
            self.assertEqual(found.pop(name), {"the secret"})
        if names := self.needles.found_in(b"\n".join(self.sampler.seen.copy())):
            found["arguments"] = names
        return found


def _stop(process):
    process.send_signal(signal.SIGINT)
    try:
        process.wait(WAIT_S)
    finally:
        process.kill()
