"""Clients beside a load, in a process of their own, so that neither holds the other up.

Such a program (puts.py, stalled.py) prints a line when it begins, ends with its standard input, and
says then how it went.
"""

import subprocess
import sys
from types import ModuleType
from typing import Self

from raftnet.errors import RaftnetError
from tools.processes import ROOT

_END_S = 120.0


class Beside:
    """One of them, from now on until `end`. A context manager that ends it."""

    def __init__(self, program: ModuleType, addresses: list[str], *arguments: str):
        self._name = program.__name__
        self._process = subprocess.Popen(
            [sys.executable, "-m", self._name, ",".join(addresses), *arguments],
            cwd=ROOT,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        assert self._process.stdout is not None
        self._process.stdout.readline()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self._process.poll() is None:
            self._process.kill()
        self._process.communicate()

    def end(self) -> str:
        """What it says. Raises RaftnetError where it failed."""
        output, _ = self._process.communicate(timeout=_END_S)
        if self._process.returncode:
            raise RaftnetError(f"{self._name} failed with status {self._process.returncode}")
        return output
