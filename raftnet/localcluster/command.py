"""localcluster: a cluster on this machine in one terminal, until Ctrl-C.

Starts nodes as equal founders, or lets them rejoin from the directories that are there, and shows
what matters of their logs; everything is in a file for each node. A node that dies is reported with
the command that starts it again, in any terminal. `restart`, in a second terminal, restarts the
nodes one after the other (rollingrestart.py). Starting and ending processes is processes.py's
affair. The web process beside the nodes (webprocess.py) is treated as one of them, but it is not
among those of the cluster.
"""

import argparse
import contextlib
import os
import re
import shlex
import signal
import sys
import time
from collections.abc import Sequence

from raftnet import CLIENT_COMMAND, CLUSTER_COMMAND, IS_CHECKOUT
from raftnet.client.core.endpoint import SERVERS_VARIABLE
from raftnet.client.core.routes import url_order
from raftnet.errors import MalformedError, RaftnetError
from raftnet.input.paths import read_path
from raftnet.input.redaction import hide_tokens
from raftnet.input.repeats import RepeatWarningParser
from raftnet.input.words import meant_words, names_of
from raftnet.localcluster import rollingrestart, shards
from raftnet.localcluster.processes import (
    HOST, ROOT, LocalCluster, NodeProcess, default_directory, port_is_taken)
from raftnet.localcluster.webprocess import DEFAULT_PORT, WebProcess, choose_port, secret_options
from raftnet.raft.membership import QUORUM_RULE_NAMES
from raftnet.security import SECRET_VARIABLE
from raftnet.security.credentials import is_url
from raftnet.storage.damage import readable_membership
from raftnet.storage.defaultpaths import relative_path_warning
from raftnet.storage.disk import Disk
from raftnet.storage.metafile import IDENTITY_NAME
from raftnet.termination import stop_signals
from raftnet.wire.address import PORT_MAX
from raftnet.wire.shards import SHARDS_MAX

_PROGRAM = CLUSTER_COMMAND.removeprefix("python3 tools/")
NODES_MAX = 100
LOOK_S = 0.1                # between two looks at the logs and processes
READY_HINT_S = 10.0         # without a leader for so long, say where to look
RESTART_S = 1.0             # before --restart starts a dead node again
ELSEWHERE_S = 0.5           # between two looks whether somebody else started a dead node
DEFAULT_PORTS = [5001, 5002, 5003]      # those that mqclient asks by itself
_DESCRIPTION = """\
Run a raftnet cluster on this machine, with the HTTP API and the dashboard.
Press Ctrl-C to stop it. The nodes keep their data between runs."""
_EPILOG = """\
examples:
  Run three nodes on ports 5001 to 5003:
    PROGRAM
  Run a separate cluster of five nodes:
    PROGRAM --nodes 5 --port 6001 --data second-cluster
  Restart the nodes of a running cluster one at a time:
    PROGRAM restart
"""

# [address] [time] role term N: text
_LINE = re.compile(r"\[[^ ]+\] \[[\d:. -]+\] ([a-z]+)(?: term \d+)?: (.*)")
# What is shown without --verbose, beside everything from WARNING on: roles, members, starts, ends.
_SHOWN = re.compile(r"^(WARNING|ERROR|raftnet |elected leader|starting an election|following "
                    r"|joined|created cluster|the leader \S+ is down|SIG\w+: stopping|stopped"
                    r"|\S+ has not responded|\S+ is reachable again)")
_WEB_IS_OPEN = "raftnet web: open "     # what it says first, and this program itself


class Terminal:
    """What this program says, and the nodes' lines between it."""

    def __init__(self, verbose: bool, said: Sequence[str] = ()):
        self._verbose = verbose
        self._said = said                       # warnings that each process would repeat
        self._read_to: dict[str, int] = {}      # by node's address: how far its log was shown

    def say(self, text: str = "") -> None:
        """A line of this program's own."""
        print(text, flush=True)

    def skip(self, node: NodeProcess) -> None:
        """What is in its log already is of earlier runs."""
        if os.path.exists(node.log_path):
            self._read_to[node.address] = os.path.getsize(node.log_path)

    def show(self, node: NodeProcess) -> None:
        """The whole lines that are new in its log."""
        with open(node.log_path, "rb") as log:
            log.seek(self._read_to.get(node.address, 0))
            data = log.read()
        data = data[:data.rfind(b"\n") + 1]
        self._read_to[node.address] = self._read_to.get(node.address, 0) + len(data)
        lines = [line for line in data.decode("utf-8", "replace").splitlines()
                 if self._verbose or is_shown(line) and not line.endswith(tuple(self._said))]
        if lines:
            self.say("\n".join(lines))


def is_shown(line: str) -> bool:
    """Whether a line of a node's log is shown without --verbose; one of another form always is."""
    match = _LINE.match(line)
    if match is None:
        return not line.startswith(_WEB_IS_OPEN)
    role, text = match.groups()
    return _SHOWN.match(text) is not None or role == "leader" and text.startswith("members at")


class Runner:
    """The nodes, from the start to the end."""

    def __init__(self, cluster: LocalCluster, terminal: Terminal, restart: bool,
                 web: WebProcess | None, others: Sequence[LocalCluster] = ()):
        self._cluster = cluster
        self._clusters = [cluster, *others]     # the shards
        self._nodes = [node for each in self._clusters for node in each.nodes]
        self._web = web
        self._processes = [*self._nodes, *([web] if web else [])]
        self._terminal = terminal
        self._restart = restart
        self._down: dict[str, float] = {}       # by address: when to look at it again
        self._elsewhere: set[str] = set()       # started again by somebody else
        self._rolling: rollingrestart.Rolling | None = None
        self.stopping = False
        self.restart_asked = False      # by SIGUSR1

    def check_ports(self) -> None:
        """Raises RaftnetError where somebody listens at a node's address."""
        for node in self._nodes:
            if port_is_taken(node.address):
                raise RaftnetError(f"{node.address} is already in use: stop the process that uses "
                                   "it, or choose other ports with --port")

    def start(self) -> None:
        """Start all, and say how to go on; raises RaftnetError where that cannot be."""
        for node in self._processes:
            self._terminal.skip(node)
            node.start()
        self._tell_nodes()
        self._wait_ready()

    def _tell_nodes(self) -> None:
        say, cluster = self._terminal.say, self._cluster
        each = f"{len(self._clusters)} shards of " if self._clusters[1:] else ""
        say(f"raftnet: starting {each}{len(cluster.nodes)} node{'s' * (len(cluster.nodes) > 1)} on "
            f"this machine. Data and full logs: {cluster.directory}")
        for node in self._nodes:
            say(f"  {node.address}  pid {node.pid}  log {os.path.basename(node.log_path)}")
            say(f"    {node.command_line}")
        if self._web:
            say(f"  http://{self._web.address}/  pid {self._web.pid}  log "
                f"{os.path.basename(self._web.log_path)}")
        say()

    def _wait_ready(self) -> None:
        hint = time.monotonic() + READY_HINT_S
        while not self.stopping:
            self._look()
            leaders = [cluster.find_leader() for cluster in self._clusters]
            if all(leaders):
                self._form_store()
                self._tell_use(leaders[0])
                return
            if not self._restart and not all(any(node.running for node in cluster.nodes)
                                             for cluster in self._clusters):
                whose = " of a shard" if self._clusters[1:] else ""
                raise RaftnetError(f"all nodes{whose} have exited; see their messages above")
            if time.monotonic() >= hint:
                hint = time.monotonic() + READY_HINT_S
                self._terminal.say("raftnet: there is no leader yet; see the node logs for the "
                                   "reason")
            time.sleep(LOOK_S)

    def _form_store(self) -> None:
        """Make the clusters one store, or warn if shards of their store are missing."""
        count = shards.count_shards(self._cluster)
        if count > len(self._clusters):
            self._terminal.say(f"raftnet: this store has {count} shards: start the others too, or "
                               f"pass --shards {count} if they were started by this command")
        elif self._clusters[1:]:
            for row in shards.form_store(self._clusters):
                self._terminal.say(f"raftnet: shard {row['number']} has {row['slots']} slots: "
                                   f"{','.join(row['addresses'])}")

    def _tell_use(self, leader: NodeProcess) -> None:
        say, cluster = self._terminal.say, self._cluster
        client = ("python3 " + os.path.join(ROOT, "mqclient.py") if IS_CHECKOUT
                  else CLIENT_COMMAND)
        addresses = url_order([each.addresses for each in self._clusters])
        ports = [int(address.rpartition(":")[2]) for address in addresses]
        if ports != DEFAULT_PORTS:
            client += f" -s {','.join(addresses)}"
        if secrets := secret_options(cluster):
            client += f" {shlex.join(secrets)}"
        say()
        say(f"raftnet: ready, {leader.address} is the leader. Try this in a second terminal:")
        say(f"  {client} enqueue hello world")
        say(f"  {client} dequeue -n 2")
        say(f"  {client} {'shards' if self._clusters[1:] else 'status'}")
        if self._web and secrets:
            say(f"  {client} token create me")
            say("That prints a URL for RAFTNET_URL (raftnet://TOKEN@...). Use its TOKEN for HTTP:")
            say(f"  curl -u :TOKEN -d hello {self._web.address}/queues/jobs")
            say(f"Dashboard: http://{self._web.address}/ (any user name, TOKEN as the password)")
        elif self._web:
            say(f"  curl -d hello {self._web.address}/queues/jobs")
            say(f"Dashboard: http://{self._web.address}/")
        if ports != DEFAULT_PORTS:
            say("For your own programs, and to omit -s:")
            say(f"  export {SERVERS_VARIABLE}={','.join(addresses)}")
        say("To test a failure, kill the leader and repeat the commands:")
        say(f"  kill -9 {leader.pid}")
        say("Press Ctrl-C here to stop all nodes.")
        say()

    def run(self) -> None:
        """Watch until `stopping`."""
        while not self.stopping:
            self._look()
            if self.restart_asked:
                self._roll()
            time.sleep(LOOK_S)

    def _roll(self) -> None:
        """Restart all nodes, one after the other."""
        self.restart_asked = False      # asked again from here on: once more
        self._rolling = rollingrestart.Rolling(self._cluster, self._terminal.say, self._meanwhile,
                                               self._clusters[1:])
        self._rolling.run()
        self._rolling = None

    def _meanwhile(self) -> None:
        if self.stopping:
            raise RaftnetError("the local cluster was stopped")
        self._look()

    def _look(self) -> None:
        for node in self._processes:
            running = node.running      # before its log, so that its last words come first
            self._terminal.show(node)
            if not running and (self._rolling is None or self._rolling.resting != node.address):
                self._look_at_dead(node)

    def _look_at_dead(self, node: NodeProcess) -> None:
        now, address = time.monotonic(), node.address
        if address not in self._down:
            self._down[address] = now + RESTART_S
            self._terminal.say(f"raftnet: {address} (pid {node.pid}) {_ending(node)}. "
                               + ("Restarting it" if self._restart else "Restart it")
                               + f" with:\n    {node.command_line}")
        elif now >= self._down[address] and not self.stopping:
            self._down[address] = now + ELSEWHERE_S
            taken = port_is_taken(address)
            if taken != (address in self._elsewhere):
                self._elsewhere ^= {address}
                self._terminal.say(
                    f"raftnet: {address} was started elsewhere, so its log is not shown here"
                    if taken else f"raftnet: {address}, which was started elsewhere, has stopped")
            elif self._restart and not taken:
                node.start()
                del self._down[address]
                self._terminal.say(f"raftnet: restarted {address}, pid {node.pid}")

    def stop(self) -> None:
        """Stop what this program started; raises RaftnetError where a node did not end well."""
        try:
            self._terminal.say("\nraftnet: stopping all nodes")     # behind the terminal's ^C
        finally:                        # also where nobody reads this terminal any more
            try:
                if self._web:           # first: it gives back what its clients were to get
                    self._web.stop()
            finally:
                with contextlib.ExitStack() as stack:
                    for cluster in self._clusters:
                        stack.callback(cluster.stop)
        for node in self._processes:
            self._terminal.show(node)
        self._terminal.say("raftnet: all nodes have stopped; run the same command to restart them "
                           "with their data")
        for address in sorted(self._elsewhere):
            self._terminal.say(f"raftnet: {address} was started elsewhere and is still running")


def _ending(node: NodeProcess) -> str:
    status = node.exit_status
    if status is not None and status < 0:
        return f"was killed by {signal.Signals(-status).name}"
    return f"exited with status {status}"


def build_cluster(arguments: argparse.Namespace, place: int = 0) -> LocalCluster:
    """The nodes of the shard at this place, from 0; one without a directory joins a cluster that
    exists without it."""
    port = arguments.port + place * arguments.nodes
    cluster = LocalCluster(arguments.nodes, port, arguments.data,
                           ["--quorum", arguments.quorum] if arguments.quorum else [], False,
                           secret=arguments.secret)
    existing = {}
    for address in cluster.addresses:
        if os.path.exists(os.path.join(cluster.data_of(address), IDENTITY_NAME)):
            membership = readable_membership(Disk(cluster.data_of(address)))
            existing[address] = {m.address for m in membership.members} if membership else set()
    known = set().union(*existing.values()) | set(existing)
    others = {f"{HOST}:{arguments.port + each}"
              for each in range(arguments.nodes * arguments.shards)}
    if mixed := known & (others - set(cluster.addresses)):
        raise RaftnetError(f"{min(existing)} and {min(mixed)} are one cluster in {arguments.data}, "
                           "but would be different shards: use the same --nodes as before, or "
                           "another --data")
    for address in cluster.addresses:
        start = ["--cluster", ",".join(cluster.addresses)] if len(cluster.addresses) > 1 else []
        if existing and address not in known:
            start = ["--join", min(existing)]
        cluster.add(address, [address, *start])
    return cluster


def main(argv: list[str]) -> int:
    """Run until Ctrl-C; gives the exit status."""
    parser = _parser()
    arguments = parser.parse_args(meant_words(argv, lambda: names_of(parser)))
    if arguments.port + arguments.nodes * arguments.shards - 1 > PORT_MAX:
        _parser().error(f"the nodes would need ports above {PORT_MAX}: use a lower --port or fewer "
                        "--nodes")
    arguments.data = arguments.data or default_directory(
        [f"{HOST}:{arguments.port + place}" for place in range(arguments.nodes)],
        lambda data: print(f"{_PROGRAM}: {relative_path_warning(data)}", file=sys.stderr))
    arguments.secret = [os.path.abspath(path) for path in
                        arguments.secret or [os.environ.get(SECRET_VARIABLE)] if path]
    try:
        if arguments.command == "restart":
            rollingrestart.ask(arguments.data, lambda line: print(line, flush=True))
            return 0
        warnings = _check_secrets(arguments.secret)
        with contextlib.ExitStack() as stack:
            cluster, *others = [stack.enter_context(build_cluster(arguments, place))
                                for place in range(arguments.shards)]
            web = None if arguments.no_web else stack.enter_context(
                WebProcess(cluster, choose_port(arguments.web_port)))
            runner = Runner(cluster, Terminal(arguments.verbose, warnings), arguments.restart, web,
                            others)

            def on_signal(number, frame):
                runner.stopping = True
            for number in stop_signals():
                signal.signal(number, on_signal)

            def on_restart(number, frame):
                runner.restart_asked = True
            signal.signal(signal.SIGUSR1, on_restart)       # before `claim` tells our pid
            stack.enter_context(rollingrestart.claim(cluster.directory))
            runner.check_ports()
            try:
                runner.start()
                runner.run()
            finally:
                runner.stop()
    except (RaftnetError, OSError) as error:
        print(f"{_PROGRAM}: {hide_tokens(str(error))}", file=sys.stderr)
        return 1
    return 0


def _check_secrets(paths: list[str]) -> list[str]:
    """Print the warnings about these secret files, and return them. Raises MalformedError."""
    if not paths:
        return []
    import logging

    from raftnet.security.secret import read_secret     # importing hashlib is slow
    warnings = [secret.warning for secret in map(read_secret, paths) if secret.warning]
    for warning in warnings:
        print(f"{_PROGRAM}: {warning}", file=sys.stderr)
    logging.getLogger("raftnet").addFilter(lambda record: record.getMessage() not in warnings)
    return warnings


def _parser() -> argparse.ArgumentParser:
    parser = RepeatWarningParser(
        prog=_PROGRAM, description=_DESCRIPTION,
        epilog=_EPILOG.replace("PROGRAM", CLUSTER_COMMAND),
        formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("command", nargs="?", choices=["restart"],
                        help="run this in a second terminal to restart the nodes of the running "
                        "local cluster (see --data) one at a time, the leader last; waits for each "
                        "node to catch up and shows the progress")
    parser.add_argument("--nodes", metavar="N", type=_whole(1, NODES_MAX), default=3,
                        help="number of nodes (default: 3)")
    parser.add_argument("--shards", metavar="N", type=_whole(1, SHARDS_MAX), default=1,
                        help="number of shards, each a cluster of --nodes nodes (default: 1)")
    parser.add_argument("--port", metavar="PORT", type=_whole(1, PORT_MAX), default=5001,
                        help=f"port of the first node on {HOST}; the other nodes use the next "
                        "ports (default: 5001)")
    parser.add_argument("--data", metavar="DIR", type=_path,
                        help="directory for data and logs (default: "
                        + ("raftnet-data next to node.py)" if IS_CHECKOUT else "./raftnet-data if "
                           "it has this cluster's data, otherwise ~/.local/share/raftnet)"))
    parser.add_argument("--quorum", choices=list(QUORUM_RULE_NAMES.values()),
                        help="how many nodes form a quorum; only used when the cluster is created "
                        "(default: majority)")
    parser.add_argument("--restart", action="store_true",
                        help="automatically restart a node that exits")
    parser.add_argument("--secret", metavar="FILE", type=_secret_path, action="append",
                        help="require TLS and tokens, using this file from `raftnet secret new`; "
                        "to rotate the secret, pass the option twice, new file first (default: "
                        f"${SECRET_VARIABLE})")
    web = parser.add_mutually_exclusive_group()
    web.add_argument("--web-port", metavar="PORT", type=_whole(1, PORT_MAX),
                     help=f"port of the HTTP API and the dashboard (default: {DEFAULT_PORT}, or "
                     "the next free port)")
    web.add_argument("--no-web", action="store_true",
                     help="run without the HTTP API and the dashboard")
    parser.add_argument("--verbose", action="store_true", help="show all log lines of all nodes")
    return parser


def _path(text: str) -> str:
    try:
        return read_path(text)
    except MalformedError as error:
        raise argparse.ArgumentTypeError(str(error)) from error


def _secret_path(text: str) -> str:
    if not text or is_url(text):
        raise argparse.ArgumentTypeError("expected the path of a secret file")
    return _path(text)


def _whole(low: int, high: int):
    def parse(text: str) -> int:
        if not (text.isascii() and text.isdigit()) or not low <= int(text[:9]) <= high:
            raise argparse.ArgumentTypeError(f"expected a number from {low} to {high}, got "
                                             f"{text!r}")
        return int(text[:9])
    return parse
