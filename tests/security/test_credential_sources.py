"""Where a client's addresses and credential come from: arguments first, then the environment."""

import os
import pathlib
import pickle
import shutil
import subprocess
import sys
import tempfile
import unittest
from unittest import mock

from raftnet.client import AsyncClient, Client, Credential, Endpoint, MalformedError
from raftnet.client.core.endpoint import endpoint_of
from raftnet.localcluster.processes import ROOT, LocalCluster
from tests.support.secretfiles import secret, secret_file

MAC = "d2c8b6e15a0d7c3948f1e2ab93f04a7d"
GIVEN = Credential("1" * 32, f"shop.000000075be1c0de{MAC}")
INHERITED = Credential("2" * 32, f"other.000000085be1c0de{MAC}")
URL = f"raftnet://{GIVEN.token}@a:1,b:2/{GIVEN.pin}"
INHERITED_URL = f"raftnet://{INHERITED.token}@u:1/{INHERITED.pin}"


class PrecedenceTest(unittest.TestCase):
    def check(self, addresses, credentials, servers=None, files=None, **variables):
        with mock.patch.dict(os.environ, {f"RAFTNET_{k}": v for k, v in variables.items()}):
            for kind in (Client, AsyncClient):
                self.assertEqual(
                    kind(servers, secret=files).endpoint,
                    Endpoint(tuple(addresses.split(",")), True, tuple(credentials)),
                )

    def test_a_url_is_accepted_wherever_servers_are(self):
        for servers in (URL, [URL], URL.split(","), f' "{URL}"\n'):
            self.check("a:1,b:2", [GIVEN], servers)
        self.check("a:1,b:2", [GIVEN], SERVERS=URL)

    def test_arguments_come_before_the_environment(self):
        new, old = secret().credential(), secret("old").credential()
        broken = {"URL": "nonsense", "SECRET_FILE": "/missing", "SERVERS": "nonsense"}
        self.check("a:1,b:2", [GIVEN], URL, **broken)
        self.check("a:1,b:2", [new], URL, pathlib.Path(secret_file()), **broken)
        self.check("c:3", [new, old], "c:3", [secret_file(), secret_file("old")], **broken)
        self.check("c:3", [], Endpoint(("c:3",)), **broken)
        self.check("u:1", [new], None, secret_file(), URL=INHERITED_URL)

    def test_the_url_comes_before_the_other_variables(self):
        others = {"SECRET_FILE": secret_file(), "SERVERS": "s:1"}
        self.check("u:1", [INHERITED], URL=INHERITED_URL, **others)
        self.check("s:1", [secret().credential()], URL="", **others)

    def test_given_addresses_change_only_the_addresses(self):
        self.check("c:3", [INHERITED], "c:3", URL=INHERITED_URL)
        self.check("c:3", [secret().credential()], "c:3", SECRET_FILE=secret_file())
        self.check("c:3", [], "c:3", SERVERS="nonsense")

    def test_a_broken_variable_is_named_and_never_ignored(self):
        for name, value in (("RAFTNET_URL", "c:3"), ("RAFTNET_SECRET_FILE", "/missing")):
            with mock.patch.dict(os.environ, {name: value}):
                self.assertRaisesRegex(MalformedError, f"^{name}: ", Client, "c:3")

    def test_a_cluster_without_a_secret_ignores_the_variables(self):
        self.enterContext(
            mock.patch.dict(os.environ, RAFTNET_SECRET_FILE=secret_file(), RAFTNET_URL=URL)
        )
        with LocalCluster(1) as cluster, Client(cluster.start().endpoint) as client:
            self.assertEqual((client.endpoint.credentials, client.queues()), ((), []))

    def test_a_node_process_has_the_endpoint_of_its_arguments(self):
        with LocalCluster(1, secret=secret_file("old")) as cluster:
            node = cluster.nodes[0]
            self.assertEqual(node.endpoint, cluster.endpoint)
            node.set_secret([secret_file(), secret_file("old")], insecure=True)
            self.assertEqual(
                node.endpoint.credentials, (secret().credential(), secret("old").credential())
            )
            self.assertIn("--insecure", node.arguments)
            node.set_secret(None)
            self.assertEqual(node.arguments, [node.address, "--data", mock.ANY])


class SecrecyTest(unittest.TestCase):
    def test_no_repr_shows_a_token_or_the_key(self):
        client, root = Client(URL), endpoint_of("c:3", secret=secret_file())
        self.assertEqual(client.servers, ["a:1", "b:2"])
        self.assertNotIn(MAC, repr((client, client.endpoint, vars(client))))
        self.assertNotIn(secret().credential().token, repr(root))
        self.assertNotIn(repr(secret().key), repr(root))
        self.assertEqual(pickle.loads(pickle.dumps(root)), root)

    def test_no_error_shows_a_mistyped_token(self):
        for servers in (
            URL[:-1],
            URL[1:],
            URL[10:],
            URL.replace("//", "/"),
            URL.replace("@", ""),
            URL.replace("@", ":"),
            URL.replace("shop.", "shop"),
            URL.replace("a:1", "a"),
            URL.partition("@")[0],
            GIVEN.token,
            ["c:3", URL],
            [URL, "c:3"],
            f"{MAC}@a:1",
        ):
            with self.subTest(servers), self.assertRaises(MalformedError) as raised:
                Client(servers)
            self.assertNotIn(MAC, str(raised.exception))
        with self.assertRaises(MalformedError) as raised:
            Client("c:3", secret=URL)
        self.assertNotIn(MAC, str(raised.exception))

    @unittest.skipUnless(os.name == "posix", "no file modes")
    def test_a_file_that_all_can_read_is_reported_to_the_logger(self):
        path = shutil.copy(secret_file(), self.enterContext(tempfile.TemporaryDirectory()))
        os.chmod(path, 0o644)
        with self.assertLogs("raftnet", "WARNING") as logged:
            Client("c:3", secret=path)
        self.assertIn("chmod 600", logged.output[0])

    def test_a_plain_client_imports_no_cryptography(self):
        program = (
            "import sys; from raftnet.client import Client; Client('c:3');"
            "print(*{'ssl', 'hmac', 'hashlib'} & set(sys.modules))"
        )
        self.assertEqual(
            subprocess.check_output([sys.executable, "-S", "-c", program], cwd=ROOT), b"\n"
        )


if __name__ == "__main__":
    unittest.main()
