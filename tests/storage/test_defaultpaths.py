"""The data directory of an installed node or cluster that is started without --data."""

import contextlib
import io
import os
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from raftnet.localcluster import command as clustercommand
from raftnet.localcluster import processes
from raftnet.server import command as nodecommand

ADDRESS, NAME = "127.0.0.1:5001", "127.0.0.1-5001"


class DataHome(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory(" x"))).resolve()
        self.enterContext(contextlib.chdir(self.folder))
        self.enterContext(
            mock.patch.dict(os.environ, HOME=str(self.folder / "home"), XDG_DATA_HOME="share")
        )
        self.usual = self.folder / "home/.local/share/raftnet"
        self.relative = self.folder / "share/raftnet"

    def store(self, name: str, file: str = "identity") -> None:
        (self.relative / name).mkdir(parents=True)
        (self.relative / name / file).touch()

    def node(self) -> tuple[Path, str]:
        """Return the directory that `raftnet node` chooses, and its stderr."""
        with (
            mock.patch.object(nodecommand, "_run") as run,
            contextlib.redirect_stderr(io.StringIO()) as errors,
        ):
            nodecommand.main([ADDRESS], installed=True)
        return Path(run.call_args.args[1].data), errors.getvalue()

    def cluster(self) -> tuple[Path, str]:
        """Return the folder that `raftnet cluster` chooses, and its stderr."""
        with (
            mock.patch.object(processes, "IS_CHECKOUT", False),
            mock.patch.object(clustercommand.rollingrestart, "ask") as ask,
            contextlib.redirect_stderr(io.StringIO()) as errors,
        ):
            clustercommand.main(["restart"])
        return Path(ask.call_args.args[0]).absolute(), errors.getvalue()

    def assert_warns(self, found: tuple[Path, str], data: Path) -> None:
        self.assertEqual(found[0], data)
        self.assertTrue(found[1].endswith(f"add --data '{data}'\n"), found[1])
        self.assertEqual(found[1].count("\n"), 1)

    def test_a_relative_path_is_ignored(self):
        self.store("127.0.0.1-6001")
        self.assertEqual(self.node(), (self.usual / NAME, ""))
        self.assertEqual(self.cluster(), (self.usual, ""))

    def test_data_at_a_relative_path_is_used_with_a_warning(self):
        self.store(NAME)
        self.assert_warns(self.node(), self.relative / NAME)
        self.assert_warns(self.cluster(), self.relative)

    def test_data_that_lost_its_identity_is_not_abandoned(self):
        self.store(NAME, "meta")
        self.assert_warns(self.node(), self.relative / NAME)

    def test_a_relative_home_is_used_with_a_warning(self):
        os.environ.update(HOME="home", XDG_DATA_HOME="")
        self.assert_warns(self.node(), self.usual / NAME)

    def test_absolute_paths_and_a_tilde_are_used(self):
        for value, parent in (
            ("", self.usual),
            (str(self.folder / "share"), self.relative),
            ("~/data", self.folder / "home/data/raftnet"),
        ):
            os.environ["XDG_DATA_HOME"] = value
            self.assertEqual(self.node(), (parent / NAME, ""))


if __name__ == "__main__":
    unittest.main()
