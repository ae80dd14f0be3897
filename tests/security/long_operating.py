"""An operator at the command line, with real nodes: both kinds of rounds as `why` tells them, a
cluster without a quorum, `raftnet cluster --secret` and `zattd --secret`.

    python3 -m unittest tests.security.long_operating
"""

import base64
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import unittest
import urllib.error
import urllib.request
from pathlib import Path

from raftnet.client import Client
from raftnet.localcluster.processes import (
    HOST,
    ROOT,
    LocalCluster,
    free_ports,
    port_is_taken,
    wait_until,
)
from raftnet.security.credentials import format_url, read_url
from tests.security.test_commandline import WAIT_S, run
from tests.support import forks
from tests.support.secretfiles import secret, secret_file
from tests.support.steadyleader import STEADY_LEADER

setUpModule = forks.instead_of_starts


class RoundsTest(unittest.TestCase):
    def restart(self, nodes, files, insecure=False):
        for node in nodes:
            node.interrupt()
            node.set_secret(files, insecure)
            node.start().wait_ready(WAIT_S)

    def why(self, files, *parts, lines=1):
        """Wait until `why` prints these texts or patterns; an election may come first."""
        said = []

        def look():
            said[:] = run(
                "-s",
                ",".join(self.cluster.addresses),
                "why",
                *(f"--secret={file}" for file in files),
            )
            return said[1].count("\n") == lines and all(
                part in said[1] if isinstance(part, str) else part.search(said[1]) for part in parts
            )

        with self.subTest(parts, said=said):
            wait_until(look, WAIT_S / 2, "why says so")
            self.assertEqual(said[0], 0 if "all is well" in parts else 1)

    def token(self, *words):
        status, out, err = run("-s", ",".join(self.cluster.addresses), "token", *words)
        self.assertEqual(status, 0, err)
        return out.strip()

    def test_turning_it_on_and_changing_the_secret(self):
        old, new = secret_file(), secret_file("new")
        self.cluster = self.enterContext(LocalCluster(3, arguments=STEADY_LEADER)).start(WAIT_S)
        *two, last = nodes = self.cluster.nodes

        self.restart(two, old, True)
        self.why([], f"Restart {last.address} with --secret FILE --insecure")
        # Only a leader can tell whether the other members reach a node.
        for leader, state in ((last, "is a member"), (two[0], "members can reach it")):
            with Client(self.cluster.addresses, WAIT_S) as client:
                client.transfer(leader.address)
            self.why(
                [old],
                f"{last.address} is running",
                state,
                "no secret",
                f"Restart {last.address} with",
                lines=2,
            )
        self.restart([last], old, True)
        self.why([], "no other client or node", "start the second round")
        with Client(self.cluster.addresses) as client:
            client.queue().enqueue("x")
            self.why([old], f"; currently connected without TLS: {HOST}. ", "token create")
        url = self.token("create", "shop", "--secret", old)
        self.why([old], f"recently connected without TLS: {HOST} (", "their new URLs, restart")
        self.restart(nodes, old)
        self.why([old], "all is well")

        self.restart(two, [new, old])
        self.why([new, old], f"Restart {last.address} with --secret NEW --secret OLD")
        self.restart([last], [new, old])
        with Client(url) as client:
            client.queue().enqueue("y")
            self.why([new], f"; currently connected with the old secret: shop@{HOST}", "token url")
        url = self.token("url", "shop", "--secret", new)
        self.restart(two, new)
        self.why(
            [new],
            f"accepted by {last.address};",
            "only --secret NEW",
            re.compile("(second round:|their new URLs,) restart the listed nodes"),
        )
        self.restart([last], new)
        self.why([new], "all is well")
        self.assertEqual(run("-s", url, "dequeue", "-n", "2"), (0, "x\ny\n", ""))

        self.restart([last], old)
        self.why([new], f"{last.address} is running", "cannot reach it", "different secret")

    def test_without_a_quorum(self):
        self.cluster = self.enterContext(LocalCluster(3, secret=secret_file())).start(WAIT_S)
        left, *others = self.cluster.nodes
        for node in others:
            node.kill()
        self.why([secret_file()], "no quorum")
        too_new = format_url([left.address], secret().credential("late", 9 << 32))
        status, out, err = run("-s", too_new, "pipe", left.address, "--timeout", "1")
        self.assertEqual((status, out, err.count("\n")), (4, "", 1))
        self.assertIn("does not know the token yet", err)


class ProgramsTest(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.shown = self.folder / "terminal"

    def start(self, *words, **environment):
        with open(self.shown, "wb") as shown:
            process = subprocess.Popen(
                [sys.executable, "-m", *words],
                cwd=ROOT,
                stdout=shown,
                stderr=shown,
                env=os.environ | environment,
            )
        self.addCleanup(process.wait, WAIT_S)
        self.addCleanup(process.terminate)
        return process

    def paste(self, pattern):
        """Run the printed command that ends so, and return its output."""
        line = wait_until(
            lambda: re.search(rf"(?m)^  python3 (.* {pattern})$", self.shown.read_text()),
            WAIT_S,
            pattern,
        )
        return subprocess.run(
            [sys.executable, *shlex.split(line[1])],
            capture_output=True,
            text=True,
            timeout=WAIT_S,
            check=True,
        ).stdout

    def test_a_local_cluster(self):
        file = shutil.copy(secret_file(), self.folder / "a b")
        os.chmod(file, 0o644)
        port, web_port = map(str, free_ports(2))
        words = (
            "raftnet",
            "cluster",
            "--nodes",
            "1",
            "--port",
            port,
            "--web-port",
            web_port,
            "--data",
            str(self.folder),
        )
        self.start(*words, RAFTNET_SECRET_FILE=str(file))
        self.assertEqual(self.paste("enqueue hello world"), "1\n2\n")
        token = read_url(self.paste("token create me"))[1].token
        subprocess.run(
            [sys.executable, "-m", *words, "restart"],
            cwd=ROOT,
            timeout=WAIT_S,
            check=True,
            capture_output=True,
        )
        self.assertEqual(self.paste("dequeue -n 2"), "hello\nworld\n")
        wait_until(lambda: port_is_taken(f"{HOST}:{web_port}"), WAIT_S, "the web process listens")
        request = urllib.request.Request(f"http://{HOST}:{web_port}/queues/jobs", b"hello")
        with self.assertRaisesRegex(urllib.error.HTTPError, "401"):
            urllib.request.urlopen(request)
        login = base64.b64encode(f":{token}".encode()).decode()
        request.add_header("Authorization", f"Basic {login}")
        with urllib.request.urlopen(request) as answer:
            self.assertEqual(answer.read().strip(), b"3")
        self.assertEqual(self.shown.read_text().count("chmod 600"), 1)

    def test_a_local_cluster_with_a_missing_file(self):
        process = self.start("raftnet", "cluster", "--secret", "none", "--data", str(self.folder))
        self.assertEqual(process.wait(WAIT_S), 1)
        self.assertRegex(self.shown.read_text(), r"\A.*cannot read the secret file.*\n\Z")

    def test_zattd(self):
        (port,) = free_ports(1)
        (self.folder / "conf").write_text(json.dumps({"secret": secret_file(), "port": port}))
        self.start("raftnet.zatt.zattd", "-c", str(self.folder / "conf"), "-s", str(self.folder))
        words = ("-s", f"{HOST}:{port}", "kv", "put", "k", "v")
        self.assertEqual(run(*words, "--secret", secret_file())[0], 0)
        self.assertIn("requires a token", run(*words)[2])


if __name__ == "__main__":
    unittest.main()
