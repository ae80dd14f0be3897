"""Loads raftnet.tasks of the release with state version 5 under another name, on today's client."""

import importlib
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from tests.upgrade import programs


def load():
    """Return the release's folder and its package. Call this in setUpModule."""
    release = Path(unittest.enterModuleContext(tempfile.TemporaryDirectory(prefix="raftnet-")))
    programs.unpack(programs.VERSION_5, str(release))
    (package := release / "renamed/oldtasks").mkdir(parents=True)
    for path in (release / "raftnet/tasks").glob("*.py"):
        (package / path.name).write_bytes(path.read_bytes().replace(b"raftnet.tasks", b"oldtasks"))
    with mock.patch.object(sys, "path", [*sys.path, str(package.parent)]):
        importlib.import_module("oldtasks.testing")  # the package may outlive this folder
        return release, importlib.import_module("oldtasks")
