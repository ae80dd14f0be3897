"""The table of releases; their programs, out of the repository, and today's in their place."""

import io
import os
import shutil
import subprocess
import sys
import time
import unittest
import zipfile
from contextlib import AbstractContextManager
from typing import NamedTuple
from unittest import mock

from raftnet.localcluster import processes
from tests.membership import patient_node
from tests.support import bytecode
from tools.processes import ROOT


class Release(NamedTuple):
    """A released commit."""

    commit: str
    state_version: int
    archive: str            # made by storing.py
    commandline: str        # the module with mqclient's `main`
    state: str              # the module with `encode_state`
    first_use: str          # the heading of the first commands in its README.md


RELEASES = (
    Release("ea093b1", 2, "stored.zip", "raftnet.client.commandline", "raftnet.machine.state",
            "First use"),
    Release("5a991f6", 3, "stored-5a991f6.zip", "raftnet.cli.commandline",
            "raftnet.machine.snapshot.state", "Start"),
)
PROGRAM = ("raftnet", "tools", "node.py", "mqclient.py")
# Written against that program: tests/crash uses its public interfaces alone.
BESIDE = ("README.md", "tests/__init__.py", "tests/crash")


def for_each_release(case: type) -> type:
    """Class decorator: the test case gets the first release as `release`, and its module gets a
    subclass for each of the others."""
    case.release, *others = RELEASES
    for release in others:
        name = f"{case.__name__}_{release.commit}"
        setattr(sys.modules[case.__module__], name,
                type(name, (case,), {"release": release, "__module__": case.__module__}))
    return case


def unpack(release: Release, folder: str) -> None:
    """Put its PROGRAM and BESIDE into the folder. Raises SkipTest if the commit is not here."""
    commit = release.commit
    if not os.path.exists(os.path.join(ROOT, ".git")) or shutil.which("git") is None:
        raise unittest.SkipTest(f"commit {commit} is needed: no repository is here, or no git")
    done = subprocess.run(["git", "-C", ROOT, "archive", "--format=zip", commit, *PROGRAM, *BESIDE],
                          capture_output=True, check=False)
    if done.returncode:
        raise unittest.SkipTest(f"commit {commit} is needed: {done.stderr.decode().strip()}")
    with zipfile.ZipFile(io.BytesIO(done.stdout)) as file:
        for member in file.infolist():
            committed = time.mktime((*member.date_time, 0, 0, -1))
            os.utime(file.extract(member, folder), (committed, committed))
    bytecode.share(folder, os.path.join(ROOT, commit))


def put_todays(folder: str) -> None:
    """In the place of the program that is there, as `git pull` does."""
    for name in PROGRAM:
        source, target = os.path.join(ROOT, name), os.path.join(folder, name)
        if os.path.isdir(source):
            shutil.rmtree(target)
            shutil.copytree(source, target, ignore=shutil.ignore_patterns("__pycache__"))
        else:
            shutil.copy(source, target)
    bytecode.share(folder, ROOT)


def nodes_of(folder: str) -> AbstractContextManager:
    """Within it, a node that starts is one of the program in that folder, with a long election
    timeout."""
    return mock.patch.object(processes, "NODE_PROGRAM", shutil.copy(patient_node.__file__, folder))
