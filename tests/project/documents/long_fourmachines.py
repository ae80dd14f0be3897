"""vagrant.md as readers type it in: its four machines are hosts of an emulated network, and each
command runs on the one that its prompt names. `.ci/run` calls it, because it takes seconds.

    python3 -m unittest tests.project.documents.long_fourmachines

systemd is played: a unit's ExecStart is started in its host, with a /var/lib of its own. The hosts
share /etc, the current folder and the shell's variables, which stands for copying.
"""

import os
import re
import shlex
import shutil
import signal
import subprocess
import tempfile
import unittest

from tests.project.documents import system
from tests.support import blocks
from tests.support.blocks import Step
from tools.network.emulatednetwork import Network, unavailable
from tools.processes import ROOT, wait_until

PAGE = "raftnet/docs/exploring/vagrant.md"
LIMIT_S = 60.0
_SERVICE = re.compile(r"systemctl (enable --now|kill --signal KILL) (\S+)$")


def with_the_pages_addresses(unit: str) -> str:
    """Return a unit of install.md or web.md, changed as the page says."""
    return unit.replace("10.0.0.10:", "192.168.56.10:").replace("10.0.0.", "192.168.56.1")


class Machines:
    """The page's, by name."""

    def __init__(self, vagrantfile: str, units: dict[str, str], network: Network, folder: str):
        self.addresses = dict(re.findall(r'"(\w+)" => "([\d.]+)"', vagrantfile))
        self._hosts = dict(zip(self.addresses, network.hosts, strict=True))
        self._units = units
        self._folder = folder
        self._services: dict[str, subprocess.Popen] = {}
        self._etc = os.path.join(folder, "etc")
        os.mkdir(self._etc)
        self._of_services = {
            "PATH": system.install_programs(folder) + os.pathsep + os.environ["PATH"],
            "PYTHONPATH": ROOT,
            "HOME": folder,
        }
        self._environment = self._of_services

    def ours(self, text: str) -> str:
        """With the addresses of our hosts for those of the page."""
        for name, address in self.addresses.items():
            text = re.sub(rf"{re.escape(address)}\b", self._hosts[name].address, text)
        return text

    def theirs(self, text: str) -> str:
        """The other way round."""
        for name, address in self.addresses.items():
            text = re.sub(rf"{re.escape(self._hosts[name].address)}\b", address, text)
        return text

    def take(self, step: Step) -> tuple[int, str]:
        """Type it in; the exit status, and what comes. `curl` is typed in on the entry server."""
        command = step.command
        name = step.host or "entry"
        service = _SERVICE.match(command.strip())
        if service:
            self._serve(service[1], service[2], name)
            return 0, ""
        command, variables = self._line(command, name), os.path.join(self._folder, "variables")
        if is_assignment := system.sets_variables(command):
            command = system.saving_variables(command, variables)
        with self._hosts[name].inside():
            done = subprocess.run(
                command,
                shell=True,
                cwd=self._folder,
                env=self._environment,
                timeout=LIMIT_S,
                check=False,
                capture_output=True,
                text=True,
            )
        if is_assignment and not done.returncode:
            self._environment = system.saved_variables(variables)
        return done.returncode, self.theirs(done.stdout + done.stderr * bool(done.returncode))

    def _line(self, command: str, name: str) -> str:
        """Return the command with our addresses, and with the paths of that machine."""
        return re.sub(
            r"/var/lib/raftnet(-web)?",
            os.path.join(self._folder, name),
            self.ours(command).replace("/etc/", f"{self._etc}/"),
        )

    def _serve(self, verb: str, unit: str, name: str) -> None:
        if verb.startswith("kill"):
            self._services[unit].kill()
            self._services[unit].wait()
            return
        command, variables = system.service(self._units, unit, self._etc)
        place = os.path.join(self._folder, name)
        os.mkdir(place)
        with self._hosts[name].inside(), open(f"{place}.log", "wb") as log:
            self._services[unit] = subprocess.Popen(
                shlex.split(self._line(command, name)),
                cwd=self._folder,
                env=self._of_services | variables,
                stdout=log,
                stderr=log,
            )

    def log(self, name: str) -> str:
        """Of its service."""
        with open(os.path.join(self._folder, f"{name}.log"), encoding="utf-8") as file:
            return file.read()

    def stop(self) -> None:
        """Everything."""
        for process in self._services.values():
            process.send_signal(signal.SIGINT)
        for process in self._services.values():
            try:
                process.wait(LIMIT_S)
            finally:
                process.kill()


@unittest.skipIf(unavailable(), f"no emulated network: {unavailable()}")
@unittest.skipIf(shutil.which("openssl") is None, "the program openssl is missing")
class FourMachines(unittest.TestCase):
    def test_the_page(self):
        found = blocks.read(PAGE)
        (vagrantfile,) = [block.text for block in found if block.language == "ruby"]
        units = {
            system.unit_name(block.text): with_the_pages_addresses(block.text)
            for page in ("install.md", "web.md")
            for block in blocks.read(f"raftnet/docs/operating/{page}")
            if block.language == blocks.UNIT
        }
        folder = self.enterContext(tempfile.TemporaryDirectory())
        network = self.enterContext(Network(4))
        machines = Machines(vagrantfile, units, network, folder)
        self.addCleanup(machines.stop)
        steps = [
            step
            for block in found
            if block.language == blocks.CONSOLE
            for step in blocks.steps(block)
        ]
        self.assertEqual(sum("enable" in step.command for step in steps), len(machines.addresses))
        for step in steps:
            with self.subTest(step.command):
                status, came = machines.take(step)
                self.assertEqual(status, step.status, came)
                # curl adds no end of line to what it was given
                shown = (step.shown or "").rstrip("\n")
                self.assertTrue(blocks.comes(came.rstrip("\n"), shown), came)
                if step.command.startswith("systemctl enable --now raftnet-web"):
                    wait_until(
                        lambda: "open https://" in machines.log("entry"),
                        LIMIT_S,
                        "the entry server listens",
                    )

    def test_the_vagrantfile_starts_the_same(self):
        text = "".join(block.text for block in blocks.read(PAGE) if block.language == "ruby")
        by_hand = "".join(
            block.text for block in blocks.read(PAGE) if block.language == blocks.CONSOLE
        )
        for name, address in re.findall(r'"(\w+)" => "([\d.]+)"', text):
            service = "raftnet-web" if name == "entry" else f"raftnet@{address}:5001"
            self.assertIn(f"{name}$ systemctl enable --now {service}\n", by_hand)


if __name__ == "__main__":
    unittest.main()
