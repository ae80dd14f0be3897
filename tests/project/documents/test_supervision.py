"""The manual's systemd units and HEALTHCHECK lines."""

import os
import re
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from tests.project.documents.system import install_programs, unit_name
from tests.support import blocks, secretfiles
from tools.processes import (
    HOST,
    ROOT,
    LocalCluster,
    free_ports,
    own_environment,
    wait_until,
)

MANUAL = Path(ROOT, "raftnet", "docs")
UNITS = {
    f"{page.name}: {unit_name(block.text)}": dict(re.findall(r"(?m)^(\w+)=(.*)", block.text))
    for page in MANUAL.rglob("*.md")
    for block in blocks.read(str(page))
    if block.language == blocks.UNIT and "[Service]" in block.text
}
WAIT_S = 60.0


class Units(unittest.TestCase):
    def test_systemd_never_gives_up(self):
        """It does after five starts within 10 s."""
        self.assertEqual(len(UNITS), 3)  # a node, the web process and a pool
        for name, unit in UNITS.items():
            with self.subTest(name):
                self.assertGreater(5 * float(unit.get("RestartSec", 0.1)), 10)

    def test_servers_wait_for_their_address_and_pools_survive_a_killed_worker(self):
        for name, unit in UNITS.items():
            with self.subTest(name):
                if " work " in unit["ExecStart"]:
                    self.assertEqual(unit.get("OOMPolicy"), "continue")
                else:
                    self.assertEqual(
                        [unit.get("Wants"), unit.get("After")], ["network-online.target"] * 2
                    )


class HealthChecks(unittest.TestCase):
    def test_they_need_only_the_programs_of_the_image(self):
        checks = re.findall(
            r"`HEALTHCHECK .*?CMD (.*?)`", (MANUAL / "operating/monitoring.md").read_text()
        )
        self.assertGreaterEqual(len(checks), 2)
        secret = secretfiles.secret_file()
        folder = self.enterContext(tempfile.TemporaryDirectory())
        variables = {name: value for name, value in os.environ.items() if "PYTHON" in name} | {
            "PATH": install_programs(folder),
            "RAFTNET_SECRET_FILE": secret,
        }
        cluster = self.enterContext(LocalCluster(1, secret=secret)).start()
        commands = []
        for check in checks:
            port = free_ports(1)[0]
            if "/healthz" in check:
                self.start_web(cluster, secret, port, folder, "https:" in check)
            commands.append(
                check.replace(":8080", f":{port}").replace("127.0.0.1:5001", cluster.addresses[0])
            )

        def status(command):
            return subprocess.run(
                command,
                shell=True,
                cwd=ROOT,
                env=variables,
                timeout=WAIT_S,
                capture_output=True,
                check=False,
            ).returncode

        for command in commands:
            self.assertEqual(
                wait_until(lambda command=command: {status(command)} - {1}, WAIT_S, command),
                {0},
                command,
            )
        cluster.kill()
        for command in commands:
            wait_until(lambda command=command: status(command) == 1, WAIT_S, command)

    def start_web(self, cluster, secret, port, folder, has_tls):
        web = self.enterContext(
            subprocess.Popen(
                [
                    sys.executable,
                    "-m",
                    "raftnet",
                    "web",
                    "-s",
                    cluster.addresses[0],
                    "--secret",
                    secret,
                    "--listen",
                    f"{HOST}:{port}",
                    "--plots",
                    f"{folder}/{port}.plots",
                    *["--https", f"{folder}/https"] * has_tls,
                ],
                cwd=ROOT,
                env=own_environment(),
                stdout=subprocess.PIPE,
                stderr=subprocess.DEVNULL,
            )
        )
        self.addCleanup(web.kill)
        self.assertIn(b"open", web.stdout.readline())


if __name__ == "__main__":
    unittest.main()
