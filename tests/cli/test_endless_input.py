"""Input that never ends is refused with one line, wherever stdin or a named file is read."""

import contextlib
import io
import itertools
import os
import re
import sys
import tempfile
import unittest
from unittest import mock

from raftnet.cli.lines import lineinput
from raftnet.config import KIB, MIB
from raftnet.errors import MalformedError, RaftnetError
from raftnet.input.bounded import InputLimit, InputTooLargeError, read_bounded
from raftnet.security.secret import read_secret
from raftnet.server.configfile import read_settings
from raftnet.web.certificates import read_context
from raftnet.zatt import persist, settings
from tests.cli.commandlines import CommandLineCase
from tools import encode

needs_dev_zero = unittest.skipUnless(os.path.exists("/dev/zero"), "needs /dev/zero")


def endless_stdin(block, first=b""):
    """Within it, stdin has `first` and then repeats `block`. Reading on for long fails the test."""
    blocks = itertools.chain(
        [first] if first else [], itertools.repeat(block, 80 * MIB // len(block))
    )
    unread = b""

    def read(_descriptor, count):
        nonlocal unread
        unread = unread or next(blocks, b"")
        assert unread, "80 MiB of an endless input were read"
        data, unread = unread[:count], unread[count:]
        return data

    return mock.patch.object(lineinput, "_read", read)


class BoundedReadTest(unittest.TestCase):
    LIMIT = InputLimit(300 * KIB, "a test", "send less")

    def test_the_limit_is_exact(self):
        data = bytes(range(256)) * 1200
        self.assertEqual(read_bounded(io.BytesIO(data).read, self.LIMIT), data)
        file = io.BytesIO(data * 2)
        with self.assertRaises(InputTooLargeError) as raised:
            read_bounded(file.read, self.LIMIT)
        self.assertEqual(
            str(raised.exception),
            "the input is larger than 300 KiB, the maximum for a test: send less",
        )
        self.assertEqual(file.tell(), len(data) + 1)

    def test_a_short_read_is_not_the_end(self):
        blocks = iter([b"a", b"bc", b""])
        self.assertEqual(read_bounded(lambda _: next(blocks), self.LIMIT), b"abc")


class CommandsTest(CommandLineCase):
    def test_commands_that_read_all_of_stdin(self):
        for command, expected_status, limit in (
            ("kv put k -", 1, "1 MiB, the maximum for a value: "),
            ("kv delete k --if-value -", 1, "1 MiB, the maximum for a value: "),
            ("kv cas k old -", 1, "1 MiB, the maximum for a value: "),
            ("send 1 paid -", 1, "1 MiB, the maximum for an event: "),
            ("schedule s - --every 1h", 1, "64 KiB, the maximum for a schedule's message: "),
            ("execute -", 2, "16 MiB, the maximum for a transaction's JSON: "),
        ):
            with self.subTest(command), endless_stdin(b"[" * 256 * KIB):
                status, out, err = self.run_words(*command.split())
                self.assertEqual((status, out, err.count("\n")), (expected_status, "", 1))
                self.assertIn(limit, err)
        self.assertEqual(self.cluster.bodies, [])

    def test_an_endlessly_nested_transaction(self):
        status, _, err = self.run_words("execute", "-", given=b"[" * MIB)
        self.assertEqual((status, err.count("\n")), (2, 1))
        self.assertIn("nested more than 1,000 levels deep", err)

    def test_a_line_that_never_ends(self):
        for options in ([], ["--raw"]):
            with self.subTest(options), endless_stdin(bytes(256 * KIB)):
                status, out, err = self.run_words("enqueue", *options, "-")
                self.assertEqual((status, out), (2, ""))
                self.assertRegex(
                    err, r"\A.*line 1 does not end within 64 MiB.*; no lines were enqueued\n\Z"
                )

    def test_the_lines_before_it_are_enqueued_once(self):
        with endless_stdin(b"y" * 256 * KIB, first=b"a\nb\n"):
            status, out, err = self.run_words("enqueue", "-")
        self.assertEqual((status, out), (2, "1\n2\n"))
        self.assertRegex(err, "line 3 does not end .*; lines 1 to 2 were enqueued")
        place = re.search(r"--resume (\S+)", err)[1]
        self.run_words("enqueue", "--resume", place, "-", given=b"a\nb\nc\nd\n")
        self.assertEqual(self.cluster.messages(), [b"a", b"b", b"c", b"d"])

    def test_the_limit_is_for_each_line(self):
        longest = [bytes(MIB)] * 2
        too_long = []
        with mock.patch.object(lineinput, "SKIPPED_LINE_BYTES_MAX", 2 * MIB):
            blocks = [*longest, b"\na\n", *longest, b"\nb\n", *longest, b"x\nc\n"]
            lines = lineinput.split_lines(blocks, too_long.append)
            self.assertEqual([next(lines), next(lines)], [b"a", b"b"])
            with self.assertRaisesRegex(MalformedError, "line 5 does not end within 2 MiB"):
                next(lines)
        self.assertEqual(too_long, [1, 3])

    def test_the_encoder_holds_only_one_frame(self):
        for line in (b"y\n", b"\n"):
            with (
                open(os.devnull, encoding="utf-8") as stdin,
                mock.patch.object(sys, "stdin", stdin),
                endless_stdin(line * 128 * KIB),
                contextlib.redirect_stderr(io.StringIO()) as err,
            ):
                self.assertEqual(encode.main(["--hex", "enqueue", "-"]), 1)
            self.assertIn("4 MiB, the maximum for the lines of one frame", err.getvalue())

    @needs_dev_zero
    def test_a_named_file_at_the_prompt(self):
        _, err = self.run_in_process("execute /dev/zero")
        self.assertIn("/dev/zero: the input is larger than 16 MiB", err)


class NamedFilesTest(unittest.TestCase):
    """The files are large but finite, so that a missing limit cannot fill the machine's memory."""

    def setUp(self):
        self.folder = self.enterContext(tempfile.TemporaryDirectory())
        self.path = os.path.join(self.folder, "large")
        with open(self.path, "wb") as file:
            file.write(b"{}".ljust(MIB + 1))

    def test_the_configuration_of_a_node(self):
        with self.assertRaisesRegex(MalformedError, "1 MiB, the maximum for a configuration file"):
            read_settings(self.path, {}, ())

    def test_the_configuration_of_zattd(self):
        with self.assertRaisesRegex(MalformedError, "large: the input is larger than 1 MiB"):
            settings._read_file(self.path, self.folder, has_remotes=False, say=self.fail)

    def test_a_secret_file(self):
        with self.assertRaisesRegex(MalformedError, "large': the input is larger than 64 KiB"):
            read_secret(self.path)

    def test_a_certificate(self):
        os.rename(self.path, os.path.join(self.folder, "cert.pem"))
        with self.assertRaisesRegex(RaftnetError, "cert.pem': the input is larger than 1 MiB"):
            read_context(self.folder)

    @needs_dev_zero
    def test_a_device_in_a_directory_of_zatt(self):
        os.symlink(os.devnull, os.path.join(self.folder, "log"))
        with self.assertRaisesRegex(MalformedError, "log is not a regular file"):
            persist.read(self.folder)
