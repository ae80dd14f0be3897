"""Addresses, paths and the words of a command line as they are copied and typed."""

import argparse
import os
import tempfile
import unittest
from unittest import mock

from raftnet.errors import MalformedError
from raftnet.input.addresses import read_address, read_addresses
from raftnet.input.paths import read_path
from raftnet.input.words import meant_words, names_of


class AddressesTest(unittest.TestCase):
    """With all that is around them."""

    def test_what_is_around_one_is_left_out(self):
        for text in (
            "10.0.0.1:5001",
            "http://10.0.0.1:5001",
            "HTTP://10.0.0.1:5001/",
            '"10.0.0.1:5001"',
            "“10.0.0.1:5001”",
            "10.0.0.1:5001\r",
            "\u200b10.0.0.1:5001",
            "10.0.0.1：5001",
            "tcp://10.0.0.1:5001",
            "5001:10.0.0.1",
        ):
            self.assertEqual(read_address(text), "10.0.0.1:5001", text)
        self.assertEqual(read_address("'[::1]:5001'"), "[::1]:5001")

    def test_what_is_more_than_an_address(self):
        for text, words in (
            ("https://h:1", "not support https.*write h:1"),
            ("http://h:1/v2", "write h:1"),
            ("http://me:secret@h:1/", "write h:1$"),
            ("http://h", "host:port"),
            ("", "host:port"),
            ("5001", "host:port"),
            ("a:1,b:2", "expected one address, got 'a:1,b:2'"),
        ):
            with self.subTest(text), self.assertRaisesRegex(MalformedError, words):
                read_address(text)

    def test_lists(self):
        for text in (
            "a:1,b:2",
            "a:1, b:2",
            "a:1 b:2",
            "a:1;b:2",
            "a:1\nb:2\n",
            '"a:1,b:2"',
            "'a:1','b:2',",
            "http://a:1,http://b:2/",
            "a:1，b:2",
        ):
            self.assertEqual(read_addresses(text), ["a:1", "b:2"], text)
        for text in ("", ",", "a:1,b"):
            with self.subTest(text), self.assertRaises(MalformedError):
                read_addresses(text)


class PathsTest(unittest.TestCase):
    """Where no shell has read them."""

    def test_the_home_folder(self):
        with (
            tempfile.TemporaryDirectory() as folder,
            mock.patch.dict(os.environ, HOME="/home/me"),
            mock.patch.object(
                os.path, "lexists", lambda path: os.path.exists(os.path.join(folder, path))
            ),
        ):
            self.assertEqual(read_path("~/x"), "/home/me/x")
            os.makedirs(os.path.join(folder, "~", "x"))
            self.assertEqual(read_path("~/x"), "~/x", "an earlier version made it")
            self.assertEqual(read_path("a~/x"), "a~/x")
            for text in ("$HOME/x", "${HOME}/x", "%APPDATA%/x"):
                with (
                    self.subTest(text),
                    self.assertRaisesRegex(MalformedError, "write the actual path"),
                ):
                    read_path(text)


class WordsTest(unittest.TestCase):
    """A program with a few options."""

    def meant(self, *words: str, takes_text: bool = False) -> list[str]:
        parser = argparse.ArgumentParser()
        parser.add_argument("-s", "--servers", metavar="ADDRESS,...")
        command = parser.add_subparsers().add_parser("send")
        command.add_argument("-q", "--queue")
        command.add_argument("--wait", metavar="TIME")
        command.add_argument("--size", metavar="SIZE")
        command.add_argument("--count", metavar="N")
        return meant_words(list(words), lambda: names_of(parser), takes_text)

    def test_options_that_were_copied(self):
        for words, found in (
            (["send", "–q", "jobs"], ["send", "-q", "jobs"]),
            (["send", "—queue=jobs"], ["send", "--queue=jobs"]),
            (["send", "–wait", "5"], ["send", "--wait", "5"]),
            (["send", "-queue", "jobs"], ["send", "--queue", "jobs"]),
            (["send", "-q\u00a0jobs"], ["send", "-q", "jobs"]),
            (["send\u00a0-q", "jobs"], ["send", "-q", "jobs"]),
            (["send", "\u200b-q", "jobs"], ["send", "-q", "jobs"]),
            (["send", "--wait", "10", "s"], ["send", "--wait", "10s"]),
            (["send", "--size", "1.5", "GB"], ["send", "--size", "1.5GB"]),
            (["-s", "a:1,", "b:2,", "c:3", "send"], ["-s", "a:1,b:2,c:3", "send"]),
            (["-s", "a:1", ",", "b:2", "send"], ["-s", "a:1,b:2", "send"]),
        ):
            self.assertEqual(self.meant(*words), found)

    def test_all_else_stays(self):
        for words in (
            ["send", "–other", "x"],
            ["send", "-qjobs"],
            ["send", "--count", "10", "s"],
            ["send", "--", "–q", "x"],
            ["send", "-s", "a:1,", "send"],
            ["–", "-", ""],
            ["send", "size\u00a0matters"],
            ["send", "--queue=a\u00a0b"],
            ["send", "-q", "x", "a:1,", "b:2"],
        ):
            self.assertEqual(self.meant(*words), words)

    def test_where_texts_are_taken(self):
        with self.assertRaisesRegex(MalformedError, "–q starts with a long dash.*type -q"):
            self.meant("send", "–q", "jobs", "x", takes_text=True)
        for words in (["send", "–hello", "—", "– q"], ["send", "--wait", "10", "s"]):
            self.assertEqual(self.meant(*words, takes_text=True), words)
        self.assertEqual(
            self.meant("send", "-queue", "jobs", takes_text=True), ["send", "--queue", "jobs"]
        )


if __name__ == "__main__":
    unittest.main()
