"""The table of releases; their programs, out of the repository, and today's in their place.

As a program, it fails if the repository lacks a release, whose tests would all be skipped.
"""

import io
import os
import shutil
import subprocess
import sys
import time
import unittest
import zipfile
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from typing import NamedTuple
from unittest import mock

from raftnet.localcluster import processes
from tests.cluster.membership import patient_node
from tests.support import bytecode
from tools.processes import ROOT


class Release(NamedTuple):
    """A released commit."""

    commit: str
    state_version: int
    archive: str  # made by storing.py
    state: str = "raftnet.machine.snapshot.state"  # the module with `encode_state`


RELEASES = (
    Release("ea093b1", 2, "stored.zip", "raftnet.machine.state"),
    Release("5a991f6", 3, "stored-5a991f6.zip"),
    Release("962a945", 4, "stored-962a945.zip"),
    Release("05513d5", 5, "stored-05513d5.zip"),
    Release("b5e1337", 5, "stored-b5e1337.zip"),
    Release("9d3394ca", 6, "stored-9d3394ca.zip"),
    Release("4d998c74", 6, "stored-4d998c74.zip"),
)
VERSION_3, VERSION_4, VERSION_5 = RELEASES[1:4]  # the first release with each state version
VERSION_0_2_0, VERSION_0_3_0, VERSION_0_4_0 = RELEASES[4:7]
LAST_RELEASE = RELEASES[-1]  # only its programs must work together with today's
# The last release with each state version.
ONE_OF_EACH_STATE_VERSION = tuple({release.state_version: release for release in RELEASES}.values())
PROGRAM = ("raftnet", "tools", "node.py", "mqclient.py")


def for_each(releases: Sequence[Release]) -> Callable[[type], type]:
    """Return a class decorator: the test case gets the first release as `release`, and its module
    gets a subclass for each of the others."""

    def decorate(case: type) -> type:
        case.release, *others = releases
        for release in others:
            name = f"{case.__name__}_{release.commit}"
            setattr(
                sys.modules[case.__module__],
                name,
                type(name, (case,), {"release": release, "__module__": case.__module__}),
            )
        return case

    return decorate


def unpack(release: Release, folder: str, *more: str) -> None:
    """Put its PROGRAM and `more` paths into the folder. Raises SkipTest without the commit."""
    commit = release.commit
    if not os.path.exists(os.path.join(ROOT, ".git")) or shutil.which("git") is None:
        raise unittest.SkipTest(f"commit {commit} is needed: no repository is here, or no git")
    done = subprocess.run(
        ["git", "-C", ROOT, "archive", "--format=zip", commit, *PROGRAM, *more],
        capture_output=True,
        check=False,
    )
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


if __name__ == "__main__":
    for each in RELEASES:
        if (
            not shutil.which("git")
            or subprocess.run(
                ["git", "-C", ROOT, "cat-file", "-e", each.commit], capture_output=True, check=False
            ).returncode
        ):
            sys.exit(
                f"the upgrade checks need commit {each.commit}: use a git clone, and if it is "
                "shallow, run `git fetch --unshallow`"
            )
