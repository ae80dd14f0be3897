"""Tab in real shells, after `completion` was sourced as its first line says."""

import os
import shlex
import shutil
import sys
import tempfile
import unittest

from raftnet import CLIENT_COMMAND
from tests.client.commandlines import ROOT, CommandLineCase
from tests.client.terminals import LIMIT_S, Typed
from tests.thorough import runs

KILL_LINE = "\x15"
# Tab offers no names if the node does not answer at once, which a busy machine cannot promise.
PATIENT = f"from raftnet.cli import completion\ncompletion.LIMIT_S = {LIMIT_S}\n"


class Shells(CommandLineCase):
    """Commands and options come from the parsers, queue names from the nodes played here."""

    def test_bash(self):
        self.see(["bash", "--norc", "--noprofile", "-i"])

    def test_zsh(self):
        self.see(["zsh", "-f", "-i"])

    def see(self, command: list[str]) -> None:
        shell = command[0]
        if shutil.which(shell) is None:
            self.skipTest(f"no {shell} here")
        for queue in ("jobs:mail", "jobs:pay", "my queue", "队列"):
            self.run_words("enqueue", "-q", queue, "x")
        program = shlex.join([sys.executable, str(ROOT / CLIENT_COMMAND)])
        with tempfile.TemporaryDirectory() as home:
            os.symlink(sys.executable, os.path.join(home, "python3"))
            raftnet = os.path.join(home, "raftnet")
            with open(raftnet, "w", encoding="utf-8") as file:      # as pip installs one
                file.write(f'#!/bin/sh\nexec {program} "$@"\n')
            os.chmod(raftnet, 0o700)
            with open(os.path.join(home, "sitecustomize.py"), "w", encoding="utf-8") as file:
                file.write(PATIENT)
            environment = {
                "PYTHONPATH": f"{home}:{ROOT}",
                "HOME": home, "TERM": "xterm", "PS1": "$ ", "LC_ALL": "C.UTF-8",
                "PATH": f"{home}:{os.environ['PATH']}", "RAFTNET_SERVERS": self.follower.address}
            with Typed(command, env=environment, cwd=ROOT) as typed:
                typed.type(f"source <(raftnet completion {shell}); echo re''ady\n")
                typed.wait_for(r"ready\n")
                for line, comes in (("raftnet deq\t", "raftnet dequeue "),
                                    ("raftnet dequeue --cons\t", "--consumer "),
                                    *[("raftnet size -q 'my\t", "my queue' "),
                                      ("raftnet size -q 队\t", "队列 ")][:runs(0, 2)],
                                    # bash ends words at a colon
                                    ("python3 mqclient.py size -q jobs:m\t", "jobs:mail ")):
                    with self.subTest(line):
                        typed.type(KILL_LINE + line)
                        typed.wait_for(comes)


if __name__ == "__main__":
    unittest.main()
