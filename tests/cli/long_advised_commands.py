"""Every advised command is pasted into a shell, next to real nodes, and must do no harm.

`python3 -m unittest tests.cli.long_advised_commands`; .ci/run does that.

A function that calls a `*_command` function of advice.py must be named by `@runs` on a test here
(test_advice.py checks that). The test fails unless it runs a command from each of those calls.
"""

import ast
import contextlib
import functools
import inspect
import io
import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from collections import defaultdict
from pathlib import Path
from unittest import mock

from raftnet.cli.commandline import main
from raftnet.client import Client
from raftnet.client.core.endpoint import endpoint_of
from raftnet.client.values import advice
from raftnet.localcluster.processes import (
    ROOT,
    LocalCluster,
    free_ports,
    port_is_taken,
    reserve_port,
    wait_until,
)
from raftnet.report import why
from raftnet.report.clusterview import ClusterView
from raftnet.web.dashboard.events import Events
from raftnet.web.dashboard.moment import moment_object
from raftnet.web.dashboard.rings import Rings
from raftnet.web.dashboard.sentences import finding_object
from raftnet.web.observer.clusterreport import ClusterReport, Moment
from tests.support import bytecode, checkout, forks

setUpModule = forks.instead_of_starts

WAIT_S = 60.0
PACKAGE = Path(ROOT, "raftnet")
BUILDERS = [name for name in vars(advice) if name.endswith("_command")]
COVERED: set[str] = set()


@functools.cache
def trees() -> dict[str, ast.Module]:
    """Return the parsed modules that talk to operators, by path within the package."""
    return {
        path.relative_to(PACKAGE).as_posix(): ast.parse(path.read_text("utf-8"))
        for folder in ("client", "shards", "workers", "report", "cli", "web")
        for path in checkout.files(f"raftnet/{folder}/**/*.py")
    }


@functools.cache
def call_sites() -> dict[str, set[int]]:
    """Return the lines that call a builder, by `path:function`."""
    found = defaultdict(set)

    def visit(node: ast.AST, path: str, function: str) -> None:
        if isinstance(node, ast.Call) and ast.unparse(node.func).split(".")[-1] in BUILDERS:
            found[f"{path}:{function}"].add(node.lineno)
        for child in ast.iter_child_nodes(node):
            is_function = isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
            visit(child, path, node.name if is_function else function)

    for path, tree in trees().items():
        visit(tree, path, "<module>")
    return dict(found)


def runs(*functions: str):
    """Declare that a test runs a command from every builder call in these functions."""
    COVERED.update(functions)

    def decorate(test):
        @functools.wraps(test)
        def checked(self):
            test(self)
            self.assertLessEqual(
                {(function, line) for function in functions for line in call_sites()[function]},
                self.pasted,
            )

        return checked

    return decorate


class PastingCase(unittest.TestCase):
    """An operator's shell, in a copy of the checkout, so default data directories are temporary."""

    def setUp(self):
        self.home = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for script in ("node.py", "mqclient.py", "tools/localcluster.py"):
            (self.home / script).parent.mkdir(exist_ok=True)
            shutil.copy(Path(ROOT, script), self.home / script)
        (self.home / "raftnet").symlink_to(PACKAGE)
        bytecode.share(self.home, ROOT)
        (self.home / "python3").symlink_to(sys.executable)
        # A command that does not name its cluster reaches no node.
        self.environment = os.environ | {
            "PATH": f"{self.home}{os.pathsep}{os.environ['PATH']}",
            "RAFTNET_SERVERS": self.free_address(),
        }
        self.built: dict[str, set[tuple[str, int]]] = defaultdict(set)  # call sites, by command
        self.pasted: set[tuple[str, int]] = set()
        for name in BUILDERS:
            builder = getattr(advice, name)
            for module in list(sys.modules.values()):
                if vars(module).get(name) is builder:
                    self.enterContext(mock.patch.object(module, name, self.recording(builder)))

    def recording(self, builder):
        """Wrap a builder so that it records each command and its call site."""

        def record(*arguments, **options):
            command, caller = builder(*arguments, **options), inspect.currentframe().f_back
            path = Path(caller.f_code.co_filename).relative_to(PACKAGE).as_posix()
            self.built[command].add((f"{path}:{caller.f_code.co_name}", caller.f_lineno))
            return command

        return record

    @staticmethod
    def free_address() -> str:
        return f"127.0.0.1:{free_ports(1)[0]}"

    def say(self, servers: list[str], *words: str) -> str:
        """Return all output of a client command."""
        out = io.TextIOWrapper(io.BytesIO(), write_through=True)
        with contextlib.redirect_stdout(out), contextlib.redirect_stderr(out):
            main(["-s", ",".join(servers), *words])
        return out.buffer.getvalue().decode()

    def advised(self, servers: list[str], kind: str) -> str:
        """Wait for a finding, and return its command, which the dashboard must offer unchanged."""

        def look():
            findings = why.explain(why.look_around(endpoint_of(servers), WAIT_S))
            return next((finding for finding in findings if finding.kind == kind), None)

        finding = wait_until(look, WAIT_S, kind)
        command = self.command_in(finding.line)
        self.assertEqual([each for _, each in finding_object(finding)["steps"] if each], [command])
        return command

    def command_in(self, text: str) -> str:
        """Return the command in a message."""
        return max((command for command in self.built if command in text), key=len)

    def paste(self, command: str, **filled: str) -> subprocess.Popen:
        """Run a command, with its placeholders (and any other words) replaced."""
        self.pasted |= self.built[command]
        for word, value in filled.items():
            command = command.replace(word.replace("_", "-"), value)
        process = subprocess.Popen(
            ["sh", "-c", f"exec {command}"],
            cwd=self.home,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        self.addCleanup(process.wait, WAIT_S)
        self.addCleanup(process.terminate)
        return process

    def wait_for_members(self, addresses: list[str]) -> ClusterView:
        """Wait until exactly these nodes are the running members of one cluster."""

        def look():
            view = ClusterView(why.look_around(endpoint_of(addresses), WAIT_S))
            running = sorted(
                member.address
                for member in view.members
                if member.node_id in view.nodes and (member.voter or member.stays)
            )
            is_done = view.leader and view.leader.membership_index <= view.leader.commit_index
            return (
                is_done
                and len(view.members) == len(running)
                and (running == sorted(addresses))
                and view
            )

        return wait_until(look, WAIT_S, f"the members are {addresses}")


class FoundingTest(PastingCase):
    """No node runs."""

    @runs("report/why.py:_nobody")
    def test_a_cluster_on_this_machine(self):
        def three_ports():
            (first,) = free_ports(1)
            servers = [f"127.0.0.1:{first + step}" for step in range(3)]
            return (
                reserve_port(first + 1)
                and reserve_port(first + 2)
                and not any(map(port_is_taken, servers))
                and servers
            )

        servers = wait_until(three_ports, WAIT_S, "three free ports in a row")
        self.paste(self.advised(servers, "nobody_answers"), __nodes="--no-web --nodes")
        self.wait_for_members(servers)

    @runs("report/why.py:_nobody")
    def test_a_node_on_each_machine(self):
        servers = [self.free_address() for _ in range(3)]
        command = self.advised(servers, "nobody_answers")
        for server in servers:
            self.paste(command, OWN_ADDRESS=server)
        self.wait_for_members(servers)


class GrowingTest(PastingCase):
    """A cluster of one node holds a message, and gets another node at the address `new`."""

    def setUp(self):
        super().setUp()
        self.cluster = self.enterContext(LocalCluster(1)).start(WAIT_S)
        self.servers, self.new = self.cluster.addresses, self.free_address()
        self.say(self.servers, "enqueue", "kept")
        self.before = self.cluster.nodes[0].status(WAIT_S)

    def assert_grown(self) -> None:
        """Check that the cluster is the same one, with its node and its message."""
        view = self.wait_for_members([*self.servers, self.new])
        self.assertEqual(view.cluster_id, self.before.cluster_id)
        self.assertIn(self.before.node_id, view.nodes)
        self.assertEqual(self.say(self.servers, "peek"), "kept\n")

    def start_other(self, *arguments: str):
        """Start a node at the new address, with its default data directory."""
        directory = self.home / "raftnet-data" / self.new.replace(":", "-")
        node = self.cluster.add(self.new, [])
        node.arguments = [self.new, "--data", str(directory), *arguments]
        node.start().wait_ready(WAIT_S)
        return node

    def replace(self, node, command: str) -> None:
        """Stop a node and paste the command. The stopped node's files must stay as they are."""

        def files():
            return {path: path.read_bytes() for path in Path(node.arguments[2]).iterdir()}

        node.kill()
        before = files()
        self.paste(command)
        self.assert_grown()
        self.assertEqual(files(), before)

    @runs("report/findings/findings.py:tolerance", "web/dashboard/moment.py:moment_object")
    def test_too_few_voters(self):
        command = self.advised(self.servers, "tolerates_nothing")
        look = why.look_around(endpoint_of(self.servers), WAIT_S)
        report = ClusterReport(Moment(0, 0), look, None, {}, None, {})
        with Rings() as rings:
            self.assertEqual(moment_object(report, Events(rings), False)["join"], command)
        self.paste(command, NEW_ADDRESS=self.new)
        self.assert_grown()

    @runs(
        "report/findings/findings.py:target_not_reached",
        "client/admin/progress.py:target_text",
        "client/admin/changes.py:_ask_newcomer",
    )
    def test_a_wanted_node_that_does_not_run(self):
        refusal = self.say(self.servers, "add", self.new)
        self.say(self.servers, "members", "--no-wait", "--set", f"{self.servers[0]},{self.new}")
        command = self.advised(self.servers, "target_not_reached")
        self.assertIn(command, refusal)
        self.assertIn(command, self.say(self.servers, "members"))
        self.paste(command)
        self.assert_grown()

    @runs("client/admin/changes.py:_ask_newcomer")
    def test_a_learner_that_does_not_run(self):
        self.paste(self.command_in(self.say(self.servers, "add", "--learner", self.new)))
        wait_until(lambda: port_is_taken(self.new), WAIT_S, "the learner listens")
        self.say(self.servers, "add", "--learner", self.new)
        self.assert_grown()

    @runs("client/admin/changes.py:_replace_it")
    def test_a_node_with_data_of_its_own(self):
        node = self.start_other()
        self.say([self.new], "enqueue", "its own")
        self.replace(node, self.command_in(self.say(self.servers, "add", self.new)))

    @runs("report/findings/findings.py:heal")
    def test_a_damaged_node_of_the_cluster_before_a_restore(self):
        old = self.enterContext(LocalCluster(3)).start(WAIT_S)
        old.wait_settled(WAIT_S)
        old.stop(WAIT_S)
        node = old.nodes[0]
        self.new = node.address
        directory = old.data_of(node.address)
        Path(directory, "log").write_bytes(b"")
        node.arguments = [node.address, "--data", directory, "--join", self.servers[0]]
        node.start().wait_ready(WAIT_S)
        self.replace(node, self.advised([*self.servers, self.new], "not_taken_in"))

    @runs("report/findings/findings.py:outsiders")
    def test_a_node_that_is_added_removed_and_brought_back(self):
        node = self.start_other("--join", self.free_address())
        servers = [*self.servers, self.new]
        self.assertEqual(self.paste(self.advised(servers, "not_taken_in")).wait(WAIT_S), 0)
        self.assert_grown()
        with Client(self.servers, WAIT_S) as client:
            client.remove(self.new)
        command = self.advised(servers, "removed_runs")
        self.assertIn(command, self.say(self.servers, "add", self.new))
        self.replace(node, command)


if __name__ == "__main__":
    unittest.main()
