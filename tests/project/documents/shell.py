"""Shell: an interactive bash or zsh on a pseudo-terminal, with job control and a real Ctrl-C."""

import contextlib
import os
import pty
import re
import select
import signal
import subprocess
import termios
import time
from collections.abc import Callable
from pathlib import Path
from typing import Self

LIMIT_S = 300.0  # only a guard against hanging
_PROMPT = re.compile(r"\[status (\d+)\]\n")
_COLOUR = re.compile(r"\x1b\[[\d;]*m")
_SETTINGS = {
    "TERM": "dumb",
    "HISTFILE": "",
    "VIRTUAL_ENV_DISABLE_PROMPT": "1",
    # Containers often set this variable. `print` then writes the text and the newline separately,
    # and a line of a background job can land between them.
    "PYTHONUNBUFFERED": "",
}
# Without start-up files and line editing. Each prompt shows the last exit status.
_COMMANDS = {
    "bash": ["PS1=", 'PROMPT_COMMAND=echo "[status $?]"', "bash", "--norc", "--noediting"],
    "zsh": [
        "PS1=[status %?]\n",
        "zsh",
        "-f",
        "--no-zle",
        "--no-prompt-cr",
        "--no-prompt-sp",
        "--no-bg-nice",
    ],  # or nodes in the background would starve beside other checks
}


class Shell:
    """A context manager that kills everything that was started in it."""

    def __init__(self, folder: Path, variables: dict[str, str], name: str = "bash"):
        self._screen, theirs = pty.openpty()
        modes = termios.tcgetattr(theirs)
        modes[1] &= ~termios.ONLCR
        modes[3] = modes[3] & ~termios.ECHO | termios.NOFLSH  # Ctrl-C discards no output
        termios.tcsetattr(theirs, termios.TCSANOW, modes)
        self._shell = subprocess.Popen(
            # A check in the background inherits an ignored SIGINT.
            ["setsid", "--ctty", "env", "--default-signal=INT", *_COMMANDS[name]],
            cwd=folder,
            stdin=theirs,
            stdout=theirs,
            stderr=theirs,
            env=variables | _SETTINGS,
        )
        os.close(theirs)
        self._output = b""
        self._seen = 0  # how much of `text` has been matched

    def __enter__(self) -> Self:
        self.wait_for_prompt()
        return self

    def __exit__(self, *_) -> None:
        for pid in self.processes():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self._shell.kill()
        self._shell.wait()
        os.close(self._screen)

    @property
    def text(self) -> str:
        """Everything that was read from the terminal so far."""
        return _COLOUR.sub("", self._output.decode(errors="replace"))

    def processes(self) -> list[int]:
        """Return the pids of the shell's descendants."""
        parents = {}
        for path in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):  # it has just ended
                fields = (path / "stat").read_bytes().rpartition(b")")[2].split()
                parents[int(path.name)] = int(fields[1])
        found = [self._shell.pid]
        for pid in found:
            found += [child for child, parent in parents.items() if parent == pid]
        return found[1:]

    def type(self, line: str) -> None:
        """Type a command without waiting for it."""
        os.write(self._screen, f"{line}\n".encode())

    def run(self, line: str) -> tuple[int, str]:
        """Return the exit status and the output of a command."""
        self.type(line)
        return self.wait_for_prompt()

    def interrupt(self) -> int:
        """Press Ctrl-C, and return the exit status of the running command."""
        os.write(self._screen, b"\x03")
        return self.wait_for_prompt()[0]

    def wait_for_prompt(self) -> tuple[int, str]:
        """Return the exit status of the running command, and its output that was not matched."""
        found = self._wait("a prompt", _PROMPT.search)
        return int(found[1]), found.string[: found.start()]

    def wait_for_line(self, shown: str) -> None:
        """Wait for this line from the running command. `...` stands for any text."""
        line = ".+".join(map(re.escape, shown.split("...")))
        pattern = re.compile(f"(?m)^{line}\n|{_PROMPT.pattern}")
        if self._wait(repr(shown), pattern.search)[1] is not None:
            raise AssertionError(f"the command ended without printing {shown!r}:\n{self.text}")

    def _wait(self, name: str, search: Callable[[str], re.Match | None]) -> re.Match:
        deadline = time.monotonic() + LIMIT_S
        while not (found := search(self.text[self._seen :])):
            left = deadline - time.monotonic()
            if left < 0 or not select.select([self._screen], [], [], left)[0]:
                raise AssertionError(f"waited in vain for {name}:\n{self.text}")
            self._output += os.read(self._screen, 1 << 16)
        self._seen += found.end()
        return found
