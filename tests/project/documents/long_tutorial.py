"""Follow tutorial.md in an empty folder, with a wheel of this checkout and with chromium.

    python3 -m tests.project.documents.long_tutorial

All code, commands and labels come from the page. The paragraph before a block says what to do:

| in the paragraph | action |
|---|---|
| "terminal N" | the block belongs to the last terminal that is named |
| "Press Ctrl-C in terminals N, ..." | interrupt their commands first |
| "Create `FILE`", "Append this to `FILE`" | write the block to that file |
| a URL in angle brackets | open it, and click each label in bold |

A `text` block, and the output of a server, are lines that must appear in this order, among others.
Only the ports, the placeholders and the versions of packages differ from the page.
"""

import contextlib
import os
import re
import subprocess
import sys
import tempfile
import time
import tomllib
from pathlib import Path

from tests.environments.platforms.long_installed import free_row_of_ports, pip
from tests.project.documents.addresses import Addresses
from tests.project.documents.shell import LIMIT_S, Shell
from tests.project.documents.terminal import DEFAULTS, DocumentError
from tests.support import blocks
from tests.web.dashboard.browser import Browser
from tools.processes import HOST, ROOT, wait_until

PAGE = "raftnet/docs/tutorial.md"
TEXT = Path(ROOT, PAGE).read_text("utf-8")
SOURCE = ("raftnet", ".ci", "pyproject.toml", "README.md", "protocol.md")
SERVERS = ("raftnet cluster", "raftnet work ", "flask ")  # run until Ctrl-C


def quoted(before: str) -> str:
    """Return the command in backticks that follows these words of the page."""
    return re.findall(rf"{before} `(.+?)`", " ".join(TEXT.split()))[0]


def pinned_packages() -> dict[str, str]:
    """Return the requirement in pyproject.toml for each package that the page installs."""
    groups = tomllib.loads(Path(ROOT, "pyproject.toml").read_text("utf-8"))["dependency-groups"]
    return {pin.partition("==")[0]: pin for pin in groups["flask"] + groups["pytest"]}


class Reader(contextlib.ExitStack):
    """Does what the page says. A context manager that ends all processes."""

    def __init__(self):
        super().__init__()
        self._browser = self.enter_context(Browser())  # first: it needs descriptors below 10
        self._outside = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="raftnet-")))
        self.folder = self._outside / "empty"
        self.folder.mkdir()
        self.terminals: dict[int, Shell] = {}
        self._addresses = Addresses()
        self._variables = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("PYTHON", "RAFTNET_", "FLASK_"))
        }
        self._variables |= {"no_proxy": HOST, "XDG_DATA_HOME": str(self._outside)}

    def terminal(self, number: int) -> Shell:
        """Return this terminal, and open it if it is new."""
        if number not in self.terminals:
            self.terminals[number] = self.enter_context(Shell(self.folder, self._variables))
            if number > 1:
                self.run(number, quoted("go to this folder and run"), "")
        return self.terminals[number]

    def follow(self, block: blocks.Block) -> None:
        """Do what a block and the paragraph before it say."""
        above = "\n".join(TEXT.splitlines()[: block.line - 2])
        paragraph = " ".join(above.strip().rpartition("\n\n")[2].split())
        if block.language == blocks.PYTHON:
            ((verb, name),) = re.findall(r"(Create|Append this to) `(.+?)`", paragraph)
            with open(self.folder / name, "x" if verb == "Create" else "a") as file:
                file.write(block.text)
            return
        number = int(re.findall(r"[Tt]erminal (\d)", paragraph)[-1])
        if url := re.search(r"<(http.+?)>", paragraph):
            self._click(url[1], re.findall(r"\*\*(.+?)\*\*", paragraph))
        if found := re.search(r"Press Ctrl-C in terminals (.+?)\.", paragraph):
            for each in re.findall(r"\d", found[1]):
                self.interrupt(int(each))
        if block.language == "text":
            self.see(number, block.text)
        else:
            for step in blocks.steps(block):
                self.run(number, step.command, step.shown)

    def run(self, number: int, command: str, shown: str | None) -> None:
        """Type a command, and compare its output with `shown` unless that is None."""
        terminal = self.terminal(number)
        if command.startswith(SERVERS):
            terminal.type(self._ours(command))
            self.see(number, shown or "")
            return
        status, came = terminal.run(self._ours(command))
        if status or shown is not None and not blocks.comes(self._addresses.theirs(came), shown):
            raise DocumentError(f"$ {command}\n{came}exit status {status}; expected:\n{shown}")
        if "POOL" in command:
            assert self.terminal(2).wait_for_prompt()[0] == 128 + 9, "the pool was not killed"
            self.see(1, f"raftnet: ... (pid {self._leader()}) was killed by SIGKILL...")

    def see(self, number: int, lines: str) -> None:
        """Wait until a terminal has shown these lines."""
        for line in self._addresses.ours(lines).splitlines():
            self.terminal(number).wait_for_line(line)

    def interrupt(self, number: int) -> None:
        """Press Ctrl-C, which must stop the server without an error."""
        assert self.terminal(number).interrupt() in (0, 130), self.terminal(number).text

    def _ours(self, command: str) -> str:
        """Return the command with our ports, and with its placeholders filled in."""
        if command.startswith("raftnet cluster"):
            port = free_row_of_ports()
            nodes = [f"{HOST}:{port + place}" for place in range(len(DEFAULTS))]
            self._addresses.know(DEFAULTS, nodes)
            self._variables["RAFTNET_SERVERS"] = ",".join(nodes)  # for the other terminals
            command += " --port 5001 --web-port 8080"
        if command.startswith("pip install"):
            words = pinned_packages() | {"/path/to/raftnet": self._build_wheel()}
            return " ".join(words.get(word, word) for word in command.split())
        if "POOL" in command:
            pool = re.findall(r"the pool with pid (\d+)", self.terminal(2).text)[0]
            return command.replace("POOL", pool).replace("LEADER", self._leader())
        return re.sub(
            r"(?<=port )\d+",
            lambda found: self._addresses.of(f"{HOST}:{found[0]}").partition(":")[2],
            self._addresses.ours(command),
        )

    def _build_wheel(self) -> str:
        """Build it in a copy, because another check may be building in the checkout."""
        with tempfile.TemporaryDirectory(prefix="raftnet-") as copy:
            subprocess.run(["cp", "-R", *SOURCE, copy], cwd=ROOT, check=True)
            pip(
                str(self.folder / ".venv/bin/python"),
                "wheel",
                "--no-deps",
                "--wheel-dir",
                str(self._outside),
                copy,
            )
        (wheel,) = self._outside.glob("*.whl")
        return str(wheel)

    def _leader(self) -> str:
        return re.findall(r"kill -9 (\d+)", self.terminal(1).text)[0]

    def _click(self, url: str, labels: list[str]) -> None:
        page = self._browser.open(self._addresses.ours(url))
        for label in labels:
            page.click(f"text={label}")
            if label == "Traceback":
                page.sees("raise ConnectionError")
        page.sees("back to its queue")
        page.close()


def check_the_claims(reader: Reader) -> None:
    """Check the statements of the page that its blocks do not show."""
    reader.run(4, "python -c 'import raftnet; print(raftnet.__file__)'", f"{reader.folder}/...\n")
    log = reader.terminal(2).text
    steps = re.findall(r"(?m)^(\w+) order 1", log)
    assert steps == ["charged", "packing", "packing", "shipped"], log
    assert re.findall(r"(?m)^mailed (\w+)", log) == ["ada", "bob", "eve", "kim"], log

    assert (reader.folder / "shop.url").stat().st_mode & 0o077 == 0, "others can read the token"
    reader.run(4, "export RAFTNET_URL=$(cat shop.url); touch mail-is-down", "")
    assert reader.terminal(4).run("raftnet enqueue -q payroll x")[0] == 1, "the prefix is ignored"
    reader.run(4, "curl -d email=max@example.com localhost:8000/orders", "order 5\n")
    reader.see(2, "... dead-lettered: ...")
    reader.run(4, "python -c 'import orders; orders.sweep()'", "")
    assert reader.terminal(4).run("raftnet inspect -q shop --find confirm")[0] == 3, "a duplicate"
    reader.run(4, "rm mail-is-down", "")
    reader.run(4, quoted("The command"), "1\n")
    reader.see(2, "mailed max@example.com on attempt 1")


def finish(reader: Reader) -> None:
    """Stop everything as the page says."""
    reader.interrupt(2)
    reader.interrupt(3)
    reader.run(1, quoted("2 and 3, and run"), None)
    wait_until(
        lambda: not any(each.processes() for each in reader.terminals.values()),
        LIMIT_S,
        "all processes have ended",
    )


def main() -> int:
    """Raise an AssertionError if the page is wrong."""
    started = time.monotonic()
    with Reader() as reader:
        for block in blocks.read(PAGE):
            print(f"{time.monotonic() - started:4.0f} s  {block}", flush=True)
            reader.follow(block)
        check_the_claims(reader)
        finish(reader)
    return 0


if __name__ == "__main__":
    sys.exit(main())
