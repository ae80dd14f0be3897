"""A URL of another service where an address is expected: the error names the scheme and the form
that works, and never the password. No connection is opened."""

import contextlib
import io
import os
import unittest
from unittest import mock

from raftnet.cli import commandline
from raftnet.client import AsyncClient, Client, MalformedError
from raftnet.server import command as node
from raftnet.web import command as web
from raftnet.zatt import DistributedDict

URLS = (
    "redis://localhost:6379/0",
    "amqp://me:hunter2@localhost:5672/",
    "https://me:hunter2@h:1",
    "redis://:hunter2,hunter2/hunter2@hunter2?hunter2;@h:1",
    "rediss://:hunter2/x@h:1",
    "redis://h:1?password=hunter2",
    "http://h:1/?a=b,hunter2",
)


class UrlErrorTest(unittest.TestCase):
    def check(self, url, text):
        self.assertIn(url.partition("//")[0] + "//", text)
        self.assertRegex(text, r"write (HOST:PORT|\w+:\d+)")
        self.assertNotRegex(text, "IPv6|hunter2")

    def check_call(self, url, call, *arguments):
        with self.subTest(url):
            with self.assertRaises(MalformedError) as raised:
                call(*arguments)
            self.check(url, str(raised.exception))

    def test_the_library(self):
        for url in (*URLS, "http://localhost:8080", "raftnet://127.0.0.1:5001", "tcp://[::1]:1"):
            self.check_call(url, Client, url)
            self.check_call(url, AsyncClient, [url])
        self.check_call("http://", DistributedDict, "http://localhost", 1)

    def test_the_environment(self):
        for name, more in (("RAFTNET_URL", ["http://localhost:8080"]), ("RAFTNET_SERVERS", [])):
            for url in (*URLS, *more):
                with mock.patch.dict(os.environ, {name: url}, clear=True):
                    self.check_call(url, Client)

    def test_the_programs(self):
        cases = [
            (url, *case)
            for url in URLS
            for case in (
                (commandline.main, ["-s", url, "size"]),
                (web.main, ["-s", url]),
                (node.main, [url]),
                (node.main, ["127.0.0.1:1", "--cluster", url]),
            )
        ]
        for url, main, words in (*cases, ("http://", node.main, ["http://localhost", "1"])):
            said = io.TextIOWrapper(io.BytesIO(), write_through=True)
            with self.subTest(words), contextlib.redirect_stderr(said):
                try:
                    status = main(words)
                except SystemExit as end:
                    status = end.code
                self.assertEqual(status, 2)
                self.check(url, said.buffer.getvalue().decode())
