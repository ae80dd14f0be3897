"""The program of commit ea093b1, out of the repository, and today's in its place."""

import io
import os
import shutil
import subprocess
import unittest
import zipfile
from contextlib import AbstractContextManager
from unittest import mock

from raftnet.localcluster import processes
from tools.processes import ROOT

COMMIT = "ea093b1"
PROGRAM = ("raftnet", "tools", "node.py", "mqclient.py")
# Written against that program: tests/crash uses its public interfaces alone.
BESIDE = ("README.md", "tests/__init__.py", "tests/crash")


def unpack_old(folder: str) -> None:
    """Into that folder, and BESIDE too. Raises SkipTest where the repository is not here, or only
    its end."""
    if not os.path.exists(os.path.join(ROOT, ".git")) or shutil.which("git") is None:
        raise unittest.SkipTest(f"commit {COMMIT} is needed: no repository is here, or no git")
    done = subprocess.run(["git", "-C", ROOT, "archive", "--format=zip", COMMIT, *PROGRAM, *BESIDE],
                          capture_output=True, check=False)
    if done.returncode:
        raise unittest.SkipTest(f"commit {COMMIT} is needed: {done.stderr.decode().strip()}")
    with zipfile.ZipFile(io.BytesIO(done.stdout)) as file:
        file.extractall(folder)


def put_todays(folder: str) -> None:
    """In the place of the program that is there, as `git pull` does."""
    for name in PROGRAM:
        source, target = os.path.join(ROOT, name), os.path.join(folder, name)
        if os.path.isdir(source):
            shutil.rmtree(target)
            shutil.copytree(source, target, ignore=shutil.ignore_patterns("__pycache__"))
        else:
            shutil.copy(source, target)


def nodes_of(folder: str) -> AbstractContextManager:
    """Within it, a node that starts is one of the program in that folder."""
    return mock.patch.object(processes, "NODE_PROGRAM", os.path.join(folder, "node.py"))
