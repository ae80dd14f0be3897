"""Tab in real shells, after the script of `completion` was loaded as its first lines say."""

import os
import re
import shlex
import shutil
import sys
import tempfile
import unittest
from pathlib import Path

from raftnet import CLIENT_COMMAND
from tests.cli.commandlines import ROOT, CommandLineCase
from tests.cli.terminals import LIMIT_S, Typed
from tests.support.systems import needs_dev_fd
from tests.thorough import runs

KILL_LINE = "\x15"
# Tab offers no names if the node does not answer at once, which a busy machine cannot promise.
PATIENT = f"from raftnet.cli.editing import completion\ncompletion.LIMIT_S = {LIMIT_S}\n"
BASH, ZSH = ["bash", "--norc", "--noprofile", "-i"], ["zsh", "-f", "-i"]
BREAKS = ":@' \"=><;|&("  # $COMP_WORDBREAKS, without tab and newline


class Shells(CommandLineCase):
    """Commands and options come from the parsers, queue names from the nodes played here."""

    @needs_dev_fd
    def test_bash(self):
        self.see(self.shell(BASH, "source <(raftnet completion bash)"))

    @needs_dev_fd
    def test_zsh(self):
        self.see(self.shell(ZSH, "source <(raftnet completion zsh)"))

    def test_the_first_tab_in_zsh_with_the_script_in_fpath(self):
        load = (
            "mkdir ~/f; raftnet completion zsh >~/f/_raftnet; fpath=(~/f $fpath); "
            "autoload -Uz compinit; compinit -u -D"
        )
        for program in ("raftnet", "python3 mqclient.py"):
            with self.subTest(program):
                typed = self.shell(ZSH, load)
                self.assertEqual(self.last_word(typed, f"{program} deq"), "dequeue")
                self.assertEqual(self.last_word(typed, f"{program} size -q a@"), "a@end")

    @needs_dev_fd
    def test_word_breaks_in_bash(self):
        self.see_breaks(self.shell(BASH, "source <(raftnet completion bash)"))

    @needs_dev_fd
    def test_word_breaks_in_zsh(self):
        self.see_breaks(self.shell(ZSH, "source <(raftnet completion zsh)"))

    def see(self, typed: Typed) -> None:
        self.run_words("subscribe", "-q", "jobs:mail", "news:all")
        self.run_words("schedule", "-q", "jobs:mail", "at night", "x", "--every", "1d")
        for line, word in (
            ("raftnet deq", "dequeue"),
            ("raftnet help enq", "enqueue"),
            ("python3 mqclient.py size -q jobs:m", "jobs:mail"),
            ("python3 ~/a@b:c/mqclient.py dequeue --cons", "--consumer"),
            *[
                ("raftnet size -q 队", "队列"),
                ("raftnet schedule --zone UT", "UTC"),
                ("raftnet unsubscribe -q jobs:mail ", "news:all"),
                ("raftnet unschedule -q jobs:mail ", "at night"),
                ("~/a@b:c/raftnet deq", "dequeue"),
            ][: runs(0, 5)],
        ):
            with self.subTest(line):
                self.assertEqual(self.last_word(typed, line), word)

    def see_breaks(self, typed: Typed) -> None:
        cases = [
            ("--queue=a@", "--queue=a@end"),
            ("-q 'a:", "a:end"),
            ("-q a\\:e", "a:end"),
            ("-q jobs", "jobs:"),
        ][: runs(2, 4)]
        for character in BREAKS[: runs(0, 4, longest=len(BREAKS))]:
            quotes = [quote for quote in "'\"" if quote != character]
            begun = [
                f"a\\{character}",
                *(f"{quote}a{character}" for quote in quotes),
                f"{quotes[0]}a{character}{quotes[0]}e",
            ]
            begun += [f"a{character}"] if character in "@=:" else []
            cases += [(f"-q {text}", f"a{character}end") for text in begun]
            cases.append((f"-q b{ord(character)}", f"b{ord(character)}{character}end"))
        for line, word in cases:
            with self.subTest(line):
                self.assertEqual(self.last_word(typed, f"raftnet size {line}"), word)

    @staticmethod
    def last_word(typed: Typed, line: str) -> str:
        """Type the line and Tab; return the last word as the shell passes it to a program."""
        typed.type(f"{KILL_LINE}{line}\t\x01last \n")
        return re.findall(r"<<(.*)>>", typed.wait_for(r"<<.*>>\n"))[-1]

    def shell(self, command: list[str], load: str) -> Typed:
        """Start a shell that has `raftnet` in its PATH, and run the command `load` in it."""
        if shutil.which(command[0]) is None:
            self.skipTest(f"no {command[0]} here")
        for queue in (
            "jobs:mail",
            "jobs:pay",
            "队列",
            *(f"a{c}end" for c in BREAKS),
            *(f"b{ord(c)}{c}end" for c in BREAKS),
        ):
            self.run_words("enqueue", "-q", queue, "x")
        home = Path(self.enterContext(tempfile.TemporaryDirectory()))
        program = shlex.join([sys.executable, str(ROOT / CLIENT_COMMAND)])
        for name, text in (
            ("raftnet", f'exec {program} "$@"'),  # as pip installs one
            ("last", 'for word; do :; done; printf "<<%s>>\\n" "$word"'),
        ):
            (home / name).write_text(f"#!/bin/sh\n{text}\n", encoding="utf-8")
            (home / name).chmod(0o700)
        (home / "sitecustomize.py").write_text(PATIENT, encoding="utf-8")
        (home / "python3").symlink_to(sys.executable)
        (home / CLIENT_COMMAND).symlink_to(ROOT / CLIENT_COMMAND)
        (home / "a@b:c").symlink_to(home)
        environment = {
            "PYTHONPATH": f"{home}:{ROOT}",
            "HOME": str(home),
            "TERM": "xterm",
            "PS1": "$ ",
            "LC_ALL": "C.UTF-8",
            "PATH": f"{home}:{os.environ['PATH']}",
            "RAFTNET_SERVERS": self.follower.address,
        }
        typed = self.enterContext(Typed(command, env=environment, cwd=ROOT))
        typed.type(f"{load}; echo re''ady\n")
        typed.wait_for(r"ready\n")
        return typed


if __name__ == "__main__":
    unittest.main()
