#!/usr/bin/env python3
"""netem: run programs in an emulated network, with delay, loss, damage, cuts between its hosts.

The command only: hosts are made in emulatednetwork.py, packets meet their fate in networkrouter.py,
tc's words are read in linkprofile.py. `--tc` sets a real device's queue instead, through tc. What
this program says itself goes to stderr where a COMMAND runs: stdout is the COMMAND's then.
"""

import argparse
import contextlib
import os
import re
import select
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Callable

sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.abspath(__file__))))

from raftnet.errors import MalformedError, RaftnetError
from raftnet.termination import stop_signals
from tools.network.emulatednetwork import (HOSTS_MAX, MTU_DEFAULT, MTU_MAX, MTU_MIN, Host, Network,
                                           enter, unavailable)
from tools.network.linkprofile import LinkProfile, check_times
from tools.processes import HOST_PORT, NODE_PROGRAM, STOP_S, die_with_parent

__all__ = ["Host", "LinkProfile", "Network", "TrafficControl", "unavailable"]

HOSTS_DEFAULT = 3
_LOOK_S = 0.1               # between two looks at the processes and the router
_LINE_BYTES_MAX = 65_536
_SIGNAL_STATUS = 128        # plus the signal's number, as shells have it
_PLACE = re.compile(r"\{(\d+|host|hosts(?::\d+)?)\}", re.ASCII)

HELP = """\
set WORDS [from N] [to N]   set the profile, e.g. set delay 20ms 5ms loss 1%
set clean                   clear the profile
cut A B [one-way]           block traffic between two hosts, or only from A to B
isolate N                   block all traffic to and from a host
partition 1,2 3,4,5         block traffic between these groups of hosts
heal                        undo all cuts, isolations and partitions
counts [links]              print the packet counters, in total or per link
quit                        exit (or press Ctrl-D)"""
_DESCRIPTION = """\
Run programs on an emulated network that delays, drops, corrupts, duplicates
and reorders packets. Each host has its own network stack, with the addresses
10.77.0.1, 10.77.0.2, ... and fd77::1, ... This tool requires Linux and root.
"""
_EPILOG = """\
example:
  python3 tools/netem.py --hosts 2 --profile "delay 50ms" -- ping -c 1 {2}

When COMMAND exits, netem.py prints the packet counters and exits with the same
status. Without COMMAND, it prints how to enter each host and keeps running.

In COMMAND, {1} is replaced by the address of host 1, {host} by the address of
the host that runs the command, and {hosts} or {hosts:5001} by all addresses.
The addresses are also in the environment variables RAFTNET_HOST, RAFTNET_HOSTS
and RAFTNET_HOSTS6.

With --each, or without COMMAND, you can type these commands on stdin:

"""


class Console:
    """The lines that change a network while it runs."""

    def __init__(self, network: Network, say: Callable[[str], None]):
        self._network = network
        self._say = say
        self._forms = {"set": self._set, "cut": self._cut, "isolate": self._isolate,
                       "partition": self._partition, "heal": self._heal, "counts": self._counts}

    def obey(self, line: str) -> bool:
        """Do what a line says, a bad one with a line of complaint; False for `quit`."""
        words = line.split()
        if not words:
            return True
        name, *rest = words
        if name in ("quit", "exit"):
            return False
        try:
            if name == "help":
                self._say(HELP)
            elif name in self._forms:
                self._forms[name](rest)
            else:
                raise MalformedError(f"unknown command {name!r}; type `help` for a list")
        except MalformedError as error:
            self._say(f"netem: {error}")
        return True

    def _host(self, word: str) -> Host:
        hosts = self._network.hosts
        if not (word.isascii() and word.isdigit()) or not 1 <= int(word[:9]) <= len(hosts):
            raise MalformedError(f"expected a host number from 1 to {len(hosts)}, got {word!r}")
        return hosts[int(word[:9]) - 1]

    def _set(self, words: list[str]) -> None:
        ends: dict[str, Host] = {}
        while len(words) >= 2 and words[-2] in ("from", "to"):
            if words[-2] in ends:
                raise MalformedError(f"{words[-2]!r} was given twice")
            ends[words[-2]] = self._host(words[-1])
            words = words[:-2]
        if not words:
            raise MalformedError("usage: set WORDS [from N] [to N], or `set clean` to clear the "
                                 "profile")
        profile = "" if words == ["clean"] else " ".join(words)
        self._network.set(profile, ends.get("from"), ends.get("to"))
        where = "".join(f" {end} {ends[end].number}" for end in ("from", "to") if end in ends)
        self._say(f"netem: {describe(profile)} on {'links' + where if ends else 'every link'}")

    def _cut(self, words: list[str]) -> None:
        if len(words) != 2 and words[2:] != ["one-way"]:
            raise MalformedError("usage: cut A B [one-way]")
        one, other = self._host(words[0]), self._host(words[1])
        if one is other:
            raise MalformedError("cut needs two different hosts")
        self._network.cut(one, other, both=len(words) == 2)

    def _isolate(self, words: list[str]) -> None:
        if len(words) != 1:
            raise MalformedError("usage: isolate N")
        self._network.isolate(self._host(words[0]))

    def _partition(self, words: list[str]) -> None:
        groups = [[self._host(number) for number in word.split(",")] for word in words]
        named = [host for group in groups for host in group]
        if len(groups) < 2 or len(set(named)) < len(named):
            raise MalformedError("usage: partition 1,2 3,4,5 (at least two groups, and each host "
                                 "at most once)")
        self._network.partition(*groups)

    def _heal(self, words: list[str]) -> None:
        if words:
            raise MalformedError("heal takes no arguments; it undoes all cuts")
        self._network.heal()

    def _counts(self, words: list[str]) -> None:
        if words == ["links"]:
            for (source, target), counts in sorted(self._network.link_counts().items()):
                self._say(f"{source} -> {target}: {count_text(counts)}")
        elif words:
            raise MalformedError("usage: counts [links]")
        else:
            self._say(count_text(self._network.counts()))


def describe(profile: str) -> str:
    """A profile in tc's words, `clean` where it has none."""
    return LinkProfile.parse(profile).words() or "clean"


def count_text(counts: dict[str, int]) -> str:
    """Counts as one line; what did not happen is left out."""
    always = ("packets", "bytes", "delivered")
    return ", ".join(f"{name} {value}" for name, value in counts.items()
                     if value or name in always)


class TrafficControl:
    """The netem qdisc of a device of this machine, by tc, with tc's own words: set while in the
    block and removed at its end. Raises RaftnetError where there is no tc or no netem, or where
    tc refuses (another qdisc is set already: that one stays); MalformedError for a time without a
    unit."""

    def __init__(self, device: str, words: str):
        check_times(words)
        self._device = device
        self._words = words.split()

    def __enter__(self) -> "TrafficControl":
        self._tc("qdisc", "add", "dev", self._device, "root", "netem", *self._words)
        return self

    def __exit__(self, *_) -> None:
        self._tc("qdisc", "del", "dev", self._device, "root")

    def counts(self) -> str:
        """What tc counted: bytes and packets sent, dropped, requeued."""
        shown = self._tc("-s", "qdisc", "show", "dev", self._device)
        return next((line.strip() for line in shown.splitlines() if "Sent" in line), "no counts")

    def _tc(self, *words: str) -> str:
        instead = "; use the emulated network: netem.py --hosts N --profile WORDS -- COMMAND"
        try:
            # A session of its own: Ctrl-C must not end it halfway.
            done = subprocess.run(["tc", *words], capture_output=True, text=True, check=False,
                                  start_new_session=True)
        except FileNotFoundError:
            raise RaftnetError(f"tc (from iproute2) is not installed{instead}") from None
        if done.returncode == 0:
            return done.stdout
        text = " ".join(done.stderr.split()) or f"status {done.returncode}"
        if "kind is unknown" in text:
            raise RaftnetError(f"tc reports that this kernel has no netem qdisc{instead}")
        raise RaftnetError(f"{shlex.join(['tc', *words])}: {text}")


class Runner:
    """The processes in a network, and the end of it all."""

    def __init__(self, network: Network | None, say: Callable[[str], None]):
        self._network = network
        self._say = say
        self._children: list[subprocess.Popen] = []
        self._apart = False         # in sessions of their own: Ctrl-C does not reach them
        self._signals: list[int] = []

    def catch_signals(self) -> None:
        """From now on they end what runs, and then this program."""
        for number in stop_signals():
            signal.signal(number, lambda number, frame: self._signals.append(number))

    def start(self, command: list[str], host: Host | None, apart: bool) -> None:
        """Start it inside a host; `apart`: one of several, without stdin."""
        self._apart = apart
        environment = dict(os.environ)
        if host is not None:
            command = [fill(word, host) for word in command]
            hosts = host.network.hosts
            environment |= {"RAFTNET_HOST": host.address,
                            "RAFTNET_HOSTS": ",".join(each.address for each in hosts),
                            "RAFTNET_HOSTS6": ",".join(each.address6 for each in hosts)}
        try:
            with contextlib.nullcontext() if host is None else host.inside():
                self._children.append(subprocess.Popen(
                    command, env=environment, start_new_session=apart,
                    stdin=subprocess.DEVNULL if apart else None, preexec_fn=die_with_parent))
        except OSError as error:
            raise RaftnetError(f"{command[0]}: {error.strerror}") from None

    def watch(self, console: Console | None) -> int:
        """Until all processes have ended, or somebody wants it; the first status that is not 0."""
        reading, rest = console is not None, b""
        while not self._children or any(child.poll() is None for child in self._children):
            if self._network is not None:
                self._network.check()
            if self._signals and self._stop(self._signals.pop()):
                break
            if not reading:
                self._wait()
                continue
            if not select.select([0], [], [], _LOOK_S)[0]:
                continue
            data = os.read(0, _LINE_BYTES_MAX)
            *lines, rest = (rest + data).split(b"\n")
            going = all(console.obey(line.decode("utf-8", "replace")) for line in lines)
            reading = bool(data)
            if not going or not reading and not self._children:
                self._stop(signal.SIGINT)
                break
        statuses = [child.returncode for child in self._children]
        failed = next((status for status in statuses if status), 0)
        return failed if failed >= 0 else _SIGNAL_STATUS - failed

    def _wait(self) -> None:
        """For the first process that runs, a moment."""
        child = next((child for child in self._children if child.poll() is None), None)
        if child is None:
            time.sleep(_LOOK_S)
            return
        with contextlib.suppress(subprocess.TimeoutExpired):
            child.wait(_LOOK_S)

    def _stop(self, number: int) -> bool:
        """What a signal to this program means; whether it is the end."""
        if self._children and not self._apart:
            # A terminal's Ctrl-C has reached the COMMAND already, and it may go on after it.
            if number != signal.SIGINT:
                self._children[0].send_signal(number)
            return False
        for child in self._children:
            if child.poll() is None:
                child.send_signal(number)
        deadline = time.monotonic() + STOP_S
        for child in self._children:
            with contextlib.suppress(subprocess.TimeoutExpired):
                child.wait(max(0.0, deadline - time.monotonic()))
        self.kill()
        return True

    def kill(self) -> None:
        """What is left."""
        for child in self._children:
            if child.poll() is None:
                child.kill()
                child.wait()


def fill(word: str, host: Host) -> str:
    """A word of a COMMAND with {N}, {host}, {hosts} and {hosts:PORT} replaced by addresses."""
    hosts = host.network.hosts

    def address(match: re.Match) -> str:
        name, _, port = match[1].partition(":")
        if name == "host":
            return host.address
        if name == "hosts":
            return ",".join(each.address + (f":{port}" if port else "") for each in hosts)
        return hosts[int(name) - 1].address if 1 <= int(name) <= len(hosts) else match[0]
    return _PLACE.sub(address, word)


def introduce(network: Network, say: Callable[[str], None]) -> None:
    """Say how to come into each host from another terminal."""
    hosts = network.hosts
    cluster = ",".join(f"{host.address}:{HOST_PORT}" for host in hosts)
    for host in hosts:
        say(f"  host {host.number}  {host.address}  {host.address6}   {entry(host)} COMMAND")
    say("Run these as root in another terminal; omit COMMAND to get a shell. To start a node:")
    say(f"  {entry(hosts[0])} python3 {NODE_PROGRAM} {hosts[0].address}:{HOST_PORT} "
        f"--cluster {cluster} --insecure")
    say("Type `help` here to see how to change the network. Ctrl-C or `quit` exits.")


def entry(host: Host) -> str:
    """The command that runs others inside the host."""
    return (f"python3 {os.path.abspath(__file__)} --enter {os.getpid()}:{host.descriptor} --")


def run_network(arguments: argparse.Namespace, command: list[str]) -> int:
    """The emulated network, until COMMAND has ended or stdin says so."""
    stream = sys.stderr if command else sys.stdout

    def say(line: str) -> None:
        print(line, file=stream, flush=True)
    with Network(arguments.hosts, arguments.profile, arguments.seed, arguments.mtu) as network:
        runner = Runner(network, say)
        runner.catch_signals()
        say(f"netem: {arguments.hosts} hosts, every link: {describe(arguments.profile)}")
        console = None if command and not arguments.each else Console(network, say)
        try:
            if not command:
                introduce(network, say)
            elif arguments.each:
                for host in network.hosts:
                    runner.start(command, host, apart=True)
            else:
                runner.start(command, network.hosts[arguments.on - 1], apart=False)
            status = runner.watch(console)
        finally:
            runner.kill()
        say(f"netem: {count_text(network.counts())}")
    return status


def run_tc(arguments: argparse.Namespace, command: list[str]) -> int:
    """tc's netem on a device, until COMMAND has ended, or Ctrl-C."""
    runner = Runner(None, print)
    runner.catch_signals()
    with TrafficControl(arguments.tc, arguments.profile) as control:
        print(f"netem: {arguments.tc}: {arguments.profile}"
              + ("" if command else "; press Ctrl-C to remove the "
                 "profile"), file=sys.stderr, flush=True)
        try:
            if command:
                runner.start(command, None, apart=False)
            status = runner.watch(None)
        finally:
            runner.kill()
        print(f"netem: {control.counts()}", file=sys.stderr)
    return status


def run_inside(place: str, command: list[str]) -> int:
    """Become COMMAND, or a shell, in a host of another netem.py."""
    pid, _, descriptor = place.partition(":")
    path = f"/proc/{pid}/fd/{descriptor}"
    command = command or [os.environ.get("SHELL", "/bin/sh")]
    try:
        if not (pid.isdigit() and descriptor.isdigit() and os.readlink(path).startswith("net:")):
            raise RaftnetError(f"{place!r} is not a host: expected PID:N, as printed by the "
                               "running netem.py")
        namespace = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        enter(namespace)
        os.execvp(command[0], command)
    except OSError as error:
        raise RaftnetError(f"{place} -- {command[0]}: {error.strerror}; check that the other "
                           "netem.py is still running and that you are root") from None


def main(argv: list[str]) -> int:
    """Gives the exit status: COMMAND's, or 1 with a line why, or 2 for bad arguments."""
    parser = _parser()
    split = argv.index("--") if "--" in argv else len(argv)
    arguments, command = parser.parse_args(argv[:split]), argv[split + 1:]
    try:
        if arguments.enter:
            return run_inside(arguments.enter, command)
        if arguments.tc:
            return run_tc(arguments, command)
        LinkProfile.parse(arguments.profile)
        if arguments.on > arguments.hosts:
            parser.error(f"--on {arguments.on}: there are only {arguments.hosts} hosts")
        if arguments.each and not command:
            parser.error("--each needs -- COMMAND")
        return run_network(arguments, command)
    except MalformedError as error:
        parser.error(f"--profile: {error}")
    except (RaftnetError, OSError) as error:
        print(f"netem.py: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:       # before anything ran
        return _SIGNAL_STATUS + signal.SIGINT


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="netem.py", formatter_class=argparse.RawDescriptionHelpFormatter,
        usage="netem.py [--hosts N] [--profile WORDS] [options] [-- COMMAND ...]",
        description=_DESCRIPTION, epilog=_EPILOG + HELP)
    parser.add_argument("--hosts", metavar="N", type=_whole(1, HOSTS_MAX), default=HOSTS_DEFAULT,
                        help=f"number of hosts (default: {HOSTS_DEFAULT})")
    parser.add_argument("--profile", metavar="WORDS", default="",
                        help='profile of every link in tc netem syntax, such as "delay 100ms 10ms '
                        "reorder 8%% corrupt 5%% duplicate 2%% 5%% loss 5%% rate 10mbit limit "
                        '1000" (default: no delay or faults)')
    parser.add_argument("--on", metavar="N", type=_whole(1, HOSTS_MAX), default=1,
                        help="host on which to run COMMAND (default: 1)")
    parser.add_argument("--each", action="store_true", help="run COMMAND on all hosts at once")
    parser.add_argument("--seed", metavar="N", type=_whole(0, 2**63),
                        help="seed for the random faults; with the same seed, the same packets are "
                        "affected (default: random)")
    parser.add_argument("--mtu", metavar="BYTES", type=_whole(MTU_MIN, MTU_MAX),
                        default=MTU_DEFAULT, help="MTU of the network devices (default: "
                        f"{MTU_DEFAULT})")
    parser.add_argument("--enter", metavar="PID:N",
                        help="run COMMAND, or a shell, on a host of a netem.py that is already "
                        "running")
    parser.add_argument("--tc", metavar="DEV", help="instead of emulating hosts, use tc to apply "
                        "the profile to a real device, such as lo; the profile is removed on exit")
    return parser


def _whole(low: int, high: int):
    def parse(text: str) -> int:
        if not (text.isascii() and text.isdigit()) or not low <= int(text[:20]) <= high:
            raise argparse.ArgumentTypeError(f"expected a number from {low} to {high}, got "
                                             f"{text!r}")
        return int(text[:20])
    return parse


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
