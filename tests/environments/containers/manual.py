"""Types the steps of containers.md into a shell, in a copy of tools/deploy."""

import json
import select
import shutil
import socket
import subprocess
import sys
import time
from pathlib import Path

from tests.environments.containers.containers import DEPLOY, WAIT_S
from tests.project.documents.system import install_programs
from tests.support import blocks
from tools.processes import ROOT, own_environment

# Sends its arguments to the test, and prints the answer.
_STAND_IN = """\
#!{python} -S
import json, socket, sys
with socket.socket(socket.AF_UNIX) as sock:
    sock.connect({path!r})
    sock.sendall(json.dumps(sys.argv[1:]).encode() + b"\\n")
    sys.stdout.write(sock.makefile().read())
"""


class Manual:
    """`folder` is the copy, in which the commands run."""

    def __init__(self, top):
        self.folder, self._socket = Path(top, "deploy"), Path(top, "socket")
        shutil.copytree(
            DEPLOY, self.folder, ignore=shutil.ignore_patterns("*.secret", "*.env", "*.backup")
        )
        self._programs = Path(install_programs(top))
        self._install("sudo", '#!/bin/sh\nexec "$@"\n')
        for name in ("kubectl", "docker"):
            self._install(name, _STAND_IN.format(python=sys.executable, path=str(self._socket)))

    def _install(self, name, text):
        (self._programs / name).write_text(text)
        (self._programs / name).chmod(0o700)

    def edit(self, file, old, new):
        """Replace a text that occurs once in one of the Kubernetes files."""
        path = self.folder / "kubernetes" / file
        assert path.read_text().count(old) == 1, old
        path.write_text(path.read_text().replace(old, new))

    def follow(self, heading, program):
        """Follow a section. `program(*words)` stands for kubectl and docker: it returns their
        output, or raises."""
        found = [
            block
            for block in blocks.read("raftnet/docs/operating/containers.md")
            if block.heading == heading
        ]
        assert found, heading
        for block in found:
            if block.language == "diff":
                for change in f"\n{block.text}".split("\n-")[1:]:
                    old, *new = change.rstrip("\n").split("\n+")
                    self.edit("nodes.yaml", old, "\n".join(new))
            else:
                self._run(block.text, program)

    def _run(self, script, program):
        variables = own_environment()
        variables |= {"PATH": f"{self._programs}:{variables['PATH']}", "PYTHONPATH": ROOT}
        self._socket.unlink(missing_ok=True)
        with socket.create_server(str(self._socket), family=socket.AF_UNIX) as server:
            shell = subprocess.Popen(
                ["sh", "-ec", script],
                cwd=self.folder,
                env=variables,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
            )
            try:
                deadline = time.monotonic() + WAIT_S
                while shell.poll() is None:
                    assert time.monotonic() < deadline, script
                    if select.select([server], [], [], 0.05)[0]:
                        with server.accept()[0] as caller, caller.makefile() as lines:
                            caller.sendall(program(*json.loads(lines.readline())).encode())
                        deadline = time.monotonic() + WAIT_S
            finally:
                shell.kill()
                shell.wait()
        assert shell.returncode == 0, script
