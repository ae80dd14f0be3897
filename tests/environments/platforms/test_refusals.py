"""Systems and file systems that refuse what only helps: macOS, WSL 1, shared folders. Imitated
after their documentation."""

import errno
import fcntl
import os
import select
import socket
import stat
import sys
import tempfile
import unittest
from types import SimpleNamespace
from unittest import mock

from raftnet.cli.lines.lineinput import read_lines
from raftnet.cli.output import Output
from raftnet.client import Client
from raftnet.client.admin.partialfile import PartialFile
from raftnet.errors import StorageError
from raftnet.server.network import sockets
from raftnet.storage import syncing
from raftnet.storage.disk import Disk
from tests.server.network.test_accepting import AcceptingCase
from tests.support import forks
from tools.processes import NODE_PROGRAM, LocalCluster, NodeProcess

setUpModule = forks.instead_of_starts

LIMIT_S = 120
FULL_SYNC = 51  # F_FULLFSYNC of macOS
UNKNOWN = (errno.EINVAL, errno.ENOTSUP, errno.ENOTTY)

# A node where the kernel takes no option of a socket, and the file system syncs no directory.
_NODE = """
import errno, os, runpy, socket, stat, sys
fsync = os.fsync
def refuse(*arguments):
    raise OSError(errno.EINVAL, "Invalid argument")
socket.socket.setsockopt = refuse
os.fsync = lambda handle: (refuse if stat.S_ISDIR(os.fstat(handle).st_mode) else fsync)(handle)
sys.argv = sys.argv[1:]
runpy.run_path(sys.argv[0], run_name="__main__")
"""


def raising(code: int):
    """A function that fails so."""
    return mock.Mock(side_effect=OSError(code, os.strerror(code)))


class Nodes(unittest.TestCase):
    def test_three_founders_meet(self):
        command = property(
            lambda node: [sys.executable, "-c", _NODE, NODE_PROGRAM, *node.arguments]
        )
        with mock.patch.object(NodeProcess, "command", command), LocalCluster(3) as cluster:
            cluster.start()
            with (
                mock.patch.object(socket.socket, "setsockopt", raising(errno.ENOPROTOOPT)),
                Client(cluster.addresses, timeout_s=LIMIT_S) as client,
            ):
                client.queue().enqueue("hello")
                self.assertEqual(client.queue().dequeue().text, "hello")


class Accepting(AcceptingCase):
    """A port scan resets its connections at once."""

    def scan(self, **what) -> None:
        """Connect, while the methods of sockets are others; the node takes it, and one more."""
        with mock.patch.multiple(socket.socket, **what):
            self.connect()
        self.connect()
        self.assertTrue(self.accepting._open)

    def connect(self) -> None:
        host, port = self.address.split(":")
        with socket.create_connection((host, int(port)), LIMIT_S):
            self.server._loop.wait(LIMIT_S)

    def test_options_are_refused(self):
        refuse = raising(errno.EINVAL)
        self.scan(setsockopt=refuse)
        refuse.assert_called()
        with mock.patch.object(socket.socket, "setsockopt", refuse):
            for connection in self.accepting._open:  # as for a peer that has greeted
                sockets.bear_silence(connection.sock, 1_000)

    def test_no_address_is_given(self):
        accept = socket.socket.accept
        accepted = []

        def without_address(listener):
            accepted.append(accept(listener)[0])
            return accepted[-1], None

        self.scan(accept=without_address)
        self.assertEqual([sock.fileno() for sock in accepted], [-1], "it is closed")


class KeepAlive(unittest.TestCase):
    def test_the_idle_time_has_another_name(self):
        names = SimpleNamespace(
            SOL_SOCKET=1,
            IPPROTO_TCP=6,
            SO_KEEPALIVE=9,
            TCP_KEEPALIVE=16,
            TCP_KEEPINTVL=257,
            TCP_KEEPCNT=258,
        )
        sock = mock.Mock()
        with mock.patch.object(sockets, "socket", names):
            sockets.bear_silence(sock, 15_000)
        self.assertEqual(
            [call.args for call in sock.setsockopt.call_args_list],
            [(1, 9, 1), (6, 16, 5), (6, 257, 1), (6, 258, 10)],
        )


class Terminals(unittest.TestCase):
    """poll() of macOS knows none: whoever asks it is told that they are ready, always."""

    def setUp(self):
        self.enterContext(mock.patch.object(select, "poll", side_effect=AssertionError("poll()")))
        self.reader, self.writer = os.pipe()
        self.addCleanup(os.close, self.reader)

    def test_a_line_is_given_before_the_next_one_comes(self):
        lines = read_lines(self.reader)
        self.assertIsNone(next(lines), "nothing has come")
        os.write(self.writer, b"one\n")
        self.assertEqual((next(lines), next(lines)), (b"one", None))
        os.close(self.writer)
        self.assertEqual(list(lines), [])

    def test_output_waits_for_room(self):
        os.set_blocking(self.writer, False)
        line, wait = bytes(300_000), select.select  # more than a pipe holds
        read = []

        def make_room(*files):
            read.append(os.read(self.reader, 1_000_000))
            return wait(*files)

        with (
            open(self.writer, "wb", buffering=0) as file,
            mock.patch.object(select, "select", make_room),
        ):
            Output(file, sys.stderr).line(line)
        read.append(os.read(self.reader, 1_000_000))
        self.assertEqual(b"".join(read), line + b"\n")


class Syncing(unittest.TestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.disk = Disk(os.path.join(folder.name, "data"))
        self.addCleanup(self.disk.close_all)
        self.disk.create_directory()
        self.handle = self.disk.open("file")
        self.path = self.disk.path("saved")

    def macos(self, full_sync: mock.Mock) -> mock.Mock:
        """The system's own command is there; gives what is called instead of it."""
        self.enterContext(mock.patch.object(syncing, "_FULL_SYNC", FULL_SYNC))
        self.enterContext(mock.patch.object(fcntl, "fcntl", full_sync))
        return self.enterContext(mock.patch.object(os, "fsync"))

    def save(self) -> None:
        """A file of a client."""
        with PartialFile(self.path, force=True) as file:
            file.write(b"x")
            file.finish()

    def test_macos_syncs_the_drive_too(self):
        full_sync = mock.Mock()
        plain = self.macos(full_sync)
        for act, files in (
            (lambda: self.disk.sync(self.handle), 1),
            (self.disk.sync_directory, 1),
            (self.save, 2),
        ):
            full_sync.reset_mock()
            act()
            self.assertEqual(
                [call.args[1] for call in full_sync.call_args_list], [FULL_SYNC] * files
            )
        plain.assert_not_called()

    def test_where_that_is_unknown_a_plain_sync_does(self):
        for code in UNKNOWN:
            with self.subTest(errno.errorcode[code]):
                plain = self.macos(raising(code))
                self.disk.sync(self.handle)
                self.disk.sync_directory()
                self.save()
                self.assertEqual(plain.call_count, 4)

    def test_where_it_fails_nothing_else_is_tried(self):
        plain = self.macos(raising(errno.EIO))
        for act in (lambda: self.disk.sync(self.handle), self.disk.sync_directory, self.save):
            with self.assertRaises(StorageError):
                act()
        plain.assert_not_called()

    def test_a_directory_that_cannot_be_synced(self):
        fsync = os.fsync
        for code in (errno.EINVAL, errno.ENOTSUP, errno.ENOENT):

            def refuse(handle: int, code: int = code) -> None:
                if stat.S_ISDIR(os.fstat(handle).st_mode):
                    raise OSError(code, os.strerror(code))
                fsync(handle)

            with self.subTest(errno.errorcode[code]), mock.patch.object(os, "fsync", refuse):
                Disk(self.disk.path(f"deeper-{code}/still")).create_directory()
                self.disk.sync_directory()
                self.save()
        with mock.patch.object(os, "fsync", raising(errno.EIO)), self.assertRaises(StorageError):
            self.disk.sync_directory()

    def test_a_file_that_cannot_be_synced_is_final(self):
        for code in UNKNOWN:
            with (
                mock.patch.object(os, "fdatasync", raising(code)),
                mock.patch.object(os, "fsync", raising(code)),
            ):
                with self.assertRaisesRegex(StorageError, "file: cannot sync"):
                    self.disk.sync(self.handle)
                with self.assertRaises(StorageError):
                    self.save()


if __name__ == "__main__":
    unittest.main()
