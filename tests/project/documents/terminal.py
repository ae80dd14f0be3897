"""Terminal: types in what a page says, in a folder that looks like the checkout.

Rules: only addresses are changed, and where something lies. Where a page begins with other commands
than those that start nodes, a cluster of three runs at the addresses that mqclient.py asks by
itself, and the first one leads. Nodes and local clusters go on beside what follows, each as in a
terminal of its own, to the end of the page or to a line `^C`. `systemctl` starts and stops what the
page's units say. Each host has a /var/lib of its own, and all share one /etc. Every variable that a
page sets is exported.
"""

import contextlib
import io
import itertools
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path
from unittest import mock

import raftnet.cli.commandline
import raftnet.server.command  # noqa: F401  # so that forks have them (tests/support/forks.py)
from raftnet.client import Client
from raftnet.errors import RaftnetError
from tests.environments.platforms.long_installed import free_row_of_ports
from tests.project.documents import addresses, system
from tests.support import blocks, bytecode
from tests.support.blocks import Block, Step
from tools.processes import HOST, ROOT, LocalCluster, port_is_taken, wait_until

LIMIT_S = 60.0
DEFAULTS = [f"{HOST}:{port}" for port in (5001, 5002, 5003)]
_FILES = ("mqclient.py", "node.py", "raftnet", "tools")
_DATA = "raftnet-data"
_FIRST_TERM = 2
_CLUSTER = re.compile(r"(python3 tools/localcluster\.py|raftnet cluster)(?: (restart))?")
_NODE = re.compile(r"(python3 node\.py|raftnet node) ")
_WEB = re.compile(r"(python3 tools/dashboard\.py|raftnet web) ")
_BACKGROUND = re.compile(r"(raftnet|python3) .* &$")
_IMPORT = re.compile(r"^(?:from|import) (\w+)", re.MULTILINE)
_WEB_PLACE = f"{HOST}:8080"  # of a local cluster
_SERVICE = re.compile(r"systemctl (enable --now|stop|restart) (raftnet\S+)")
# A node runs in the background anyway, and the READMEs of releases have comments.
_IGNORED_END = re.compile(r"( &)?(\s+# .*)?$")
_CTRL_C = "^C\n"
_ADDS_NODES = "raftnet members --set "  # so they belong to no cluster before it
_BEFORE_NODES = ("raftnet secret new ", "NODES=")
# The lines that `backup`, `add` and `members --set` print on stderr if they take over a second.
_PROGRESS = re.compile(
    r"^(mqclient|raftnet): (.* is taking a snapshot \(\d+ s so far\)|[\d.]+ \w+ of [\d.]+ \w+"
    r"|.*membership change.* is not committed yet|\S+ has not joined yet.*|\S+: learner, has .*"
    r"|to be removed: .*)\n",
    re.MULTILINE,
)
_NEEDS_SHELL = re.compile(r"[|<>&;$*~]")
_PROGRAMS = {"python3": [sys.executable], "raftnet": [sys.executable, "-m", "raftnet"]}
# `nc -q1 HOST PORT`, for machines without netcat
_NETCAT = f"""#!{sys.executable}
import socket, sys
with socket.create_connection((sys.argv[2], int(sys.argv[3]))) as sock:
    sock.sendall(sys.stdin.buffer.read())
    sock.shutdown(socket.SHUT_WR)
    while data := sock.recv(65536):
        sys.stdout.buffer.write(data)
"""


class DocumentError(AssertionError):
    """What came is not what the page shows."""


class Running:
    """A program that goes on."""

    def __init__(self, process: subprocess.Popen, path: str):
        self.process = process
        self._path = path

    @property
    def text(self) -> str:
        """What it printed so far."""
        with open(self._path, encoding="utf-8") as file:
            return file.read()

    def stop(self) -> None:
        """Ctrl-C."""
        self.process.send_signal(signal.SIGINT)
        try:
            self.process.wait(LIMIT_S)
        finally:
            self.process.kill()


class Terminal(contextlib.ExitStack):
    """`root`: where the programs are. A context manager that ends all that runs."""

    def __init__(self, root: str = ROOT):
        super().__init__()
        self.folder = self.enter_context(tempfile.TemporaryDirectory(prefix="raftnet-"))
        self._addresses = addresses.Addresses()
        self._unready: list[tuple[str, list[str]]] = []  # new nodes, and their secret files
        self._client: Client | None = None
        self._names: dict[str, object] = {}  # of the page's Python
        self._modules: set[str] = set()  # the Python files that the page has saved
        self._units: dict[str, str] = {}  # by name
        self._services: dict[str, Running] = {}  # by name
        self._machine = HOST
        self._etc = os.path.join(self.folder, "etc")
        os.mkdir(self._etc)
        programs = system.install_programs(self.folder)
        self._of_services = os.environ | {
            "PATH": programs + os.pathsep + os.environ["PATH"],
            "HOME": self.folder,
            "XDG_DATA_HOME": "",
        }
        self._environment = dict(self._of_services)
        for name in _FILES:
            os.symlink(os.path.join(root, name), os.path.join(self.folder, name))
        bytecode.share(self.folder, root)
        with open(os.path.join(self.folder, ".curlrc"), "w", encoding="utf-8") as file:
            file.write("silent\nshow-error\n")  # as where somebody reads what comes
        if shutil.which("nc") is None:
            with open(os.path.join(programs, "nc"), "w", encoding="utf-8") as file:
                os.chmod(file.fileno(), 0o700)
                file.write(_NETCAT)

    @property
    def servers(self) -> str:
        """The addresses of the page's cluster, once it has one."""
        return self._environment["RAFTNET_SERVERS"]

    # --- what a reader does

    def read(self, block: Block) -> None:
        """Do what it says; raises DocumentError where something else comes."""
        if name := blocks.file_name(block):
            Path(self.folder, name).write_text(self._addresses.ours(block.text), "utf-8")
            self._modules.add(name.removesuffix(".py"))
        elif block.language in (blocks.PYTHON, blocks.SCRIPT):
            came = self._run_code(block)
            shown = blocks.printed(block)
            if shown is not None and not blocks.comes(came, shown):
                raise DocumentError(f"{block}\nprints:\n{came}\nthe page shows:\n{shown}")
        elif block.language == blocks.UNIT:
            self._units[system.unit_name(block.text)] = block.text
        elif block.language not in blocks.PICTURES:
            for step in blocks.steps(block):
                self.take(step, str(block))

    def take(self, step: Step, where: str) -> None:
        """One command."""
        service, cluster = _SERVICE.match(step.command), _CLUSTER.match(step.command)
        if service:
            status, came = self._serve(*service.groups())
        elif _NODE.match(step.command) and (step.shown or "").endswith(_CTRL_C):
            status, came = self._run_until_ready(step.command)
        elif _NODE.match(step.command) or _WEB.match(step.command) or cluster and not cluster[2]:
            running = self._run_on(step.command, step.shown, self._environment)
            status, came = running.process.poll() or 0, running.text
        elif _BACKGROUND.match(step.command):
            self._begin()
            self._start(self._words(step.command), self._environment)
            status, came = 0, ""
        else:
            status, came = self._run(step.command)
        came = self._addresses.theirs(_PROGRESS.sub("", came))
        if "mqclient.py" not in step.command:  # an installed raftnet signs with that name
            came = re.sub(r"(?m)^mqclient: ", "raftnet: ", came)
        if status != step.status:
            raise DocumentError(f"{where}\n$ {step.command}\nexit status {status}:\n{came}")
        if step.shown is not None and not blocks.comes(came, step.shown):
            raise DocumentError(f"{where}\n$ {step.command}\n{came}\nthe page shows:\n{step.shown}")

    def run_python(self, text: str) -> str:
        """What it prints. `client` is a client of the page's cluster."""
        self._begin()
        if self._client is None:
            self._client = self.enter_context(Client(self._environment["RAFTNET_SERVERS"]))
        self._names["client"] = self._client
        out = io.StringIO()
        with (
            contextlib.redirect_stdout(out),
            contextlib.chdir(self.folder),
            mock.patch.dict(os.environ, self._environment),
            self._closing_new_clients(),
        ):
            exec(  # noqa: S102  # as shown
                compile(self._addresses.ours(text), "<page>", "exec"),
                self._names,
            )
        return out.getvalue()

    def _closing_new_clients(self) -> contextlib.AbstractContextManager:
        """Close the clients that a page creates at its end, as the exit of its program would."""
        initialize = Client.__init__

        def initialize_and_note(client, *args, **kwargs):
            initialize(client, *args, **kwargs)
            self.callback(client.close)

        return mock.patch.object(Client, "__init__", initialize_and_note)

    def _run_code(self, block: Block) -> str:
        """Run Python or JavaScript, and return what it prints. Python that imports one of the
        page's files is a program of its own. Other Python shares its names with earlier blocks."""
        if block.language == blocks.SCRIPT:
            return self._run_program(["node", "--input-type=module"], block)
        if self._modules.intersection(_IMPORT.findall(block.text)):
            return self._run_program([sys.executable, "-"], block)
        return self.run_python(block.text)

    def _run_program(self, interpreter: list[str], block: Block) -> str:
        """Give the block to an interpreter, and return what it prints."""
        self._begin()
        done = subprocess.run(
            interpreter,
            input=self._addresses.ours(block.text),
            cwd=self.folder,
            env=self._environment,
            timeout=LIMIT_S,
            check=False,
            capture_output=True,
            text=True,
        )
        if done.returncode:
            raise DocumentError(f"{block}\nexit status {done.returncode}:\n{done.stderr}")
        return done.stdout

    def _run(self, command: str) -> tuple[int, str]:
        """Its exit status, and what came."""
        if command.startswith(_ADDS_NODES):
            self._unready.clear()
        if not command.startswith(_BEFORE_NODES):
            self._begin()
        command, _, document = command.partition("\n")
        variables = os.path.join(self.folder, "variables")
        if is_assignment := system.sets_variables(command):
            command = system.saving_variables(command, variables)
        done = subprocess.run(
            self._words(command.replace(f" <<{blocks.END}", "")),
            cwd=self.folder,
            env=self._environment,
            timeout=LIMIT_S,
            check=False,
            input=document.removesuffix(f"{blocks.END}\n").encode(),
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        if is_assignment and not done.returncode:
            self._environment = system.saved_variables(variables)
        came = done.stdout.decode().replace("\r\n", "\n")
        return done.returncode, came + "\n" * (came[-1:] not in ("", "\n"))

    def _words(self, command: str) -> list[str]:
        """Without a shell where none is needed: that is quicker (tests/support/forks.py)."""
        cluster = _CLUSTER.match(command)
        plain = self._addresses.ours(_IGNORED_END.sub("", command))
        plain = plain.replace("/var/lib/", self._host(command)).replace("/etc/", f"{self._etc}/")
        plain = plain.replace("$NODES", self._environment.get("NODES", "$NODES"))
        program, *rest = plain.split(maxsplit=1)
        if program not in _PROGRAMS or _NEEDS_SHELL.search(plain):
            return ["sh", "-c", plain]
        words = [*_PROGRAMS[program], *shlex.split("".join(rest))]
        return words + self._place_of_cluster() if cluster else words

    def _host(self, command: str) -> str:
        """Return the folder of the machine of the first address, or of the command before."""
        if found := addresses.PLACE.search(command):
            self._machine = found[1]
        folder = os.path.join(self.folder, self._machine, "")
        os.makedirs(folder, exist_ok=True)
        return folder

    # --- nodes

    def _begin(self) -> None:
        """Have a cluster, where the page has made none; and wait until the nodes that were started
        last belong to one."""
        if not self._addresses:
            cluster = self._first_cluster()
            os.symlink(cluster.directory, os.path.join(self.folder, _DATA))
            self._know([member.address for member in cluster.leader().status().members])
        while self._unready:
            address, secrets = self._unready.pop()
            with Client([address], secret=secrets) as client:
                client.leader_status()

    def _first_cluster(self) -> LocalCluster:
        """One in which the first of the founders was elected at once, as it mostly is."""
        while True:
            cluster = self.enter_context(LocalCluster(len(DEFAULTS)))
            status = cluster.start().leader().status()
            if status.term == _FIRST_TERM and status.members[0].address == status.address:
                return cluster
            cluster.close()

    def _know(self, ours: list[str]) -> None:
        self._addresses.know(DEFAULTS, ours)
        self._environment["RAFTNET_SERVERS"] = ",".join(ours)

    def _run_on(self, command: str, shown: str | None, environment: dict[str, str]) -> Running:
        """Until it is ready, and has printed what is shown."""
        words = self._words(command)
        running = self._start(words, environment)
        own = addresses.PLACE.search(" ".join(words))

        def is_there() -> bool:
            if running.process.poll() is not None:
                return True
            if own:
                return port_is_taken(f"{own[1]}:{own[3]}")
            return "raftnet: ready" in running.text and port_is_taken(
                self._addresses.of(_WEB_PLACE)
            )

        wait_until(is_there, LIMIT_S, command)
        if shown is not None:
            with contextlib.suppress(RaftnetError):  # the caller compares, and says it
                wait_until(
                    lambda: blocks.comes(self._addresses.theirs(running.text), shown),
                    LIMIT_S,
                    shown,
                )
        if own and not _WEB.match(command):
            self._unready.append(
                (
                    f"{own[1]}:{own[3]}",
                    [
                        os.path.join(self.folder, path)
                        for option, path in itertools.pairwise(words)
                        if option == "--secret"
                    ],
                )
            )
        return running

    def _run_until_ready(self, command: str) -> tuple[int, str]:
        """Start a node, press Ctrl-C once it serves, and return its exit status and output."""
        running = self._run_on(command, None, self._environment)
        self._begin()
        running.stop()
        return running.process.returncode, running.text + _CTRL_C

    def _start(self, words: list[str], environment: dict[str, str]) -> Running:
        descriptor, path = tempfile.mkstemp(dir=self.folder)
        with open(descriptor, "wb") as output:
            process = subprocess.Popen(
                words,
                cwd=self.folder,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        running = Running(process, path)
        self.callback(running.stop)
        return running

    def _place_of_cluster(self) -> list[str]:
        """Options of a local cluster: other ports, and a folder of our own."""
        if not self._addresses:
            port = free_row_of_ports()
            self._know([f"{HOST}:{port + place}" for place in range(len(DEFAULTS))])
        return [
            "--port",
            self._addresses.of(DEFAULTS[0]).partition(":")[2],
            "--web-port",
            self._addresses.of(_WEB_PLACE).partition(":")[2],
            "--data",
            os.path.join(self.folder, _DATA),
        ]

    def _serve(self, verb: str, name: str) -> tuple[int, str]:
        """Do what systemd does with the page's unit."""
        command, variables = system.service(self._units, name, self._etc)
        var_lib = self._host(command)
        if name in self._services:
            self._services.pop(name).stop()
        if verb != "stop":
            system.make_state_directory(self._units, name, var_lib)
            running = self._run_on(command, None, self._of_services | variables)
            self._services[name] = running
            if running.process.poll() is not None:
                return running.process.returncode, running.text
        return 0, ""
