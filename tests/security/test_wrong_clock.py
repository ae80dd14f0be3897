"""A follower whose clock is two hours ahead, and tokens that expire, on three real nodes."""

import asyncio
import contextlib
import itertools
import os
import pathlib
import subprocess
import sys
import tempfile
import unittest
from unittest import mock

from raftnet.client import AsyncClient, Client, RefusedError
from raftnet.client.core.authentication import ExpiredHereError
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.exchange import Read
from raftnet.client.core.leadersearch import LeaderSearch
from raftnet.client.core.nodes import Nodes
from raftnet.errors import ErrorCode, PinError
from raftnet.localcluster.processes import wait_until
from raftnet.report import statusview, why
from raftnet.security.credentials import read_url
from tests.web.secured import Secured
from tools.processes import ROOT

LIMIT_S = 60
# A node's clock is ahead while a file is named after its port.
_SITE = """import os, sys, time
_real = time.time
_path = os.path.join(os.path.dirname(__file__), "".join(sys.orig_argv[2:3]).rpartition(":")[2])
time.time = lambda: _real() + 7200 * os.path.isfile(_path)
"""


class SearchTest(unittest.TestCase):
    def test_followers_alone_end_no_search_and_the_timeout_names_their_reason(self):
        search = LeaderSearch(Nodes(Endpoint(("a:1", "b:1", "c:1"))))
        expired = ExpiredHereError("", "the token t has expired by this node's clock")
        for address, error in (
            ("a:1", expired),
            ("b:1", expired),
            ("c:1", PinError("other")),
            ("b:1", ConnectionRefusedError(111, "refused")),
        ):
            self.assertIsNone(search.locked_out(address, error, 1.0))
            search.not_reached(address, error, 1.0, 0.0, 9.0)
        self.assertIn(f"b:1: {expired}", str(search.trouble.out_of_time(Read(0, b"", 0, 1))))


class WrongClockTest(unittest.TestCase):
    names = (f"t{number}" for number in itertools.count())

    @classmethod
    def setUpClass(cls):
        cls.folder = pathlib.Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        (cls.folder / "sitecustomize.py").write_text(_SITE)
        with mock.patch.dict(os.environ, PYTHONPATH=str(cls.folder)):
            cls.web = cls.enterClassContext(Secured(3))
        cls.root, cls.cluster = cls.web.root, cls.web.cluster
        cls.leader = cls.cluster.leader().address
        cls.wrong, cls.other = (each for each in cls.cluster.addresses if each != cls.leader)

    def jump(self, address=None):
        path = self.folder / (address or self.wrong).rpartition(":")[2]
        path.touch()
        self.addCleanup(path.unlink)

    def token(self, expires="1h", **rights):
        """Return the endpoint of a new token, which names only the wrong node."""
        url = self.root.create_token(next(self.names), expires=expires, **rights)
        self.cluster.wait_settled()
        return Endpoint((self.wrong,), credentials=(read_url(url)[1],))

    def client(self, endpoint, timeout_s=LIMIT_S):
        return self.enterContext(Client(endpoint, timeout_s))

    @contextlib.contextmanager
    def refused(self, text):
        with self.assertRaisesRegex(RefusedError, text) as caught:
            yield
        self.assertEqual(caught.exception.code, ErrorCode.UNAUTHENTICATED)

    def with_asyncio(self, endpoint, *local):
        async def read():
            async with AsyncClient(endpoint, LIMIT_S) as client:
                return await client.kv_get("shop.none", *local)

        return asyncio.run(read())

    def test_a_valid_token_works_through_the_wrong_node(self):
        endpoint = self.token(prefix="shop.")
        self.jump()
        self.client(endpoint).queue("shop.q").enqueue("x")
        self.assertIsNone(self.with_asyncio(endpoint))

    def test_an_expired_token_gets_nothing_and_a_clear_error(self):
        endpoint = self.token(0.001)
        client = self.client(endpoint)
        for local, text in (
            ((), f"{self.leader}: the token .* has expired: ask"),
            ((self.other,), "has expired by this node's clock"),
        ):
            with self.refused(text):
                client.kv_get("key", *local)
            with self.refused(text):
                self.with_asyncio(endpoint, *local)
        with self.refused("has expired by this node's clock"):
            client.watch(prefix="", local=self.other).take(LIMIT_S)
        with self.refused("has expired: ask"):
            statusview.check_credential(why.look_around(endpoint, LIMIT_S).found)
        self.assertEqual(self.web.ask(endpoint.credentials[0].token, "GET", "/status").status, 401)

    def test_the_jump_ends_only_what_is_local_to_the_wrong_node(self):
        endpoint = self.token()
        client, token = self.client(endpoint), endpoint.credentials[0].token
        local = self.enterContext(client.watch(prefix="jump", local=self.wrong))
        stream = self.web.send(token, "GET", "/watch?prefix=jump").getresponse()
        self.assertEqual(stream.status, 200)
        self.jump()
        with self.refused("has expired by this node's clock"):
            local.take(LIMIT_S)
        answer = self.web.ask(token, "GET", f"/kv/jump?node={self.wrong}")
        self.assertEqual(answer.status, 503, answer)
        self.assertEqual(self.web.ask(token, "PUT", "/kv/jump", "later").status // 100, 2)
        self.assertTrue(any(b"later" in line for line in stream))
        self.assertEqual(client.kv_get("jump").text, "later")

    def test_the_leaders_verdict_ends_the_token_in_the_web_process(self):
        token = self.token().credentials[0].token
        self.assertEqual(self.web.ask(token, "GET", "/status").status, 200)
        self.jump(self.leader)
        wait_until(lambda: self.web.ask(token, "GET", "/status").status == 401, LIMIT_S, "401")

    def test_why_names_the_clock_and_the_token(self):
        endpoint = self.token()
        self.jump()
        done = subprocess.run(
            [
                sys.executable,
                "-m",
                "raftnet",
                "why",
                "-s",
                self.leader,
                "--secret",
                self.cluster.arguments[-1],
            ],
            cwd=ROOT,
            capture_output=True,
            text=True,
            check=False,
        )
        self.assertEqual(done.returncode, 1, done)
        self.assertRegex(done.stdout, f"the clock of {self.wrong} is (2 h|1 h 59 min) ahead")
        wait_until(
            lambda: (
                f"the clock of {self.wrong} is".encode()
                in self.web.ask(endpoint.credentials[0].token, "GET", "/status").body
            ),
            LIMIT_S,
            "the web process",
        )
        findings = why.explain(why.look_around(endpoint, LIMIT_S))
        self.assertEqual(
            [each.address for each in findings if each.kind == "clock_differs"], [self.wrong]
        )
        self.assertLessEqual({"token_expires"}, {each.kind for each in findings})
        self.assertNotIn("credential_refused", {each.kind for each in findings})


if __name__ == "__main__":
    unittest.main()
