"""What a newcomer sees first: the package's names, and a program with or without a cluster."""

import os
import pydoc
import subprocess
import sys
import unittest

import raftnet
from raftnet import client
from tests.client.test_client import unused_address
from tools.processes import ROOT, LocalCluster

ENQUEUE = """from raftnet import App
app = App("thumbs")
@app.task
def resize(): pass
print(resize.enqueue().id)"""


def run(*words, **variables):
    return subprocess.run(
        [sys.executable, *words],
        cwd=ROOT,
        env=os.environ | variables,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


class PackageTest(unittest.TestCase):
    def test_dir_and_help_show_the_public_names(self):
        self.assertLessEqual({"App", "VERSION", *client.__all__}, set(dir(raftnet)))
        text = pydoc.render_doc(raftnet, renderer=pydoc.plaintext)
        self.assertIn("from raftnet import App, Client", text)
        self.assertLess(text.count("\n"), 100)

    def test_the_version(self):
        self.assertEqual(run("mqclient.py", "--version").stdout, f"raftnet {raftnet.__version__}\n")

    def test_an_app_leaves_no_socket_open(self):
        with LocalCluster(1) as cluster:
            done = run("-X", "dev", "-c", ENQUEUE, RAFTNET_SERVERS=cluster.start(60).addresses[0])
        self.assertEqual((done.stdout, done.stderr), ("1\n", ""))

    def test_addresses_are_advised_only_if_none_were_given(self):
        address, size = unused_address(), ("size", "--timeout", "1")
        for done in (
            run("mqclient.py", "-s", address, *size),
            run("mqclient.py", *size, RAFTNET_SERVERS=address),
        ):
            self.assertRegex(done.stderr, "no node is reachable.*; check the addresses")
            self.assertNotIn(" -s", done.stderr)
        by_default = (
            f"import raftnet.client.core.endpoint as e; e.SERVERS_DEFAULT = {address!r}; "
            "import runpy; runpy.run_path('mqclient.py', run_name='__main__')"
        )
        self.assertRegex(run("-c", by_default, *size).stderr, "start a local cluster.* with -s\n")


if __name__ == "__main__":
    unittest.main()
