"""The command line of node.py: arguments become a Server, which runs until it is stopped.

Exit status: 0 stopped; 1 cannot start or go on, with one clear line; 2 wrong arguments.
"""

import argparse
import contextlib
import ipaddress
import os
import random
import sys
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, NoReturn

from raftnet import IS_CHECKOUT, NODE_COMMAND, VERSION
from raftnet.config import Config, NetConfig, RaftConfig, SnapshotConfig
from raftnet.errors import MalformedError, PinError, RaftnetError, StorageError
from raftnet.input.addresses import is_loopback, read_address, read_addresses
from raftnet.input.paths import read_path
from raftnet.input.quantities import SIZE_FORMS, read_size, read_time
from raftnet.input.repeats import RepeatWarningParser
from raftnet.input.words import Names, meant_words, names_of
from raftnet.node.actionlog import FORMATS, LEVELS, WARNING, ActionLog
from raftnet.node.snapshots.restore import restore
from raftnet.node.state import Start
from raftnet.raft.membership import QUORUM_RULE_NAMES
from raftnet.server.clonecheck import runs_at
from raftnet.server.configfile import read_settings
from raftnet.server.foreignprotocol import Foreign
from raftnet.server.memory import limit_memory
from raftnet.server.secretoption import load_security, mark_secured, secret_paths
from raftnet.server.server import Server
from raftnet.storage.defaultpaths import (PARENT_NAME, directory_name, installed_parent,
                                          relative_path_warning)
from raftnet.storage.disk import Disk
from raftnet.storage.healing import open_store
from raftnet.storage.metafile import IDENTITY_NAME
from raftnet.storage.store import Store
from raftnet.wire.address import parse_address

if TYPE_CHECKING:
    from raftnet.server.security import Security

_PROGRAM = NODE_COMMAND.removeprefix("python3 ")
_SIZE_MIN = 4096
_MEMORY_MIN = 64 << 20          # an empty node has about half of it
_HEARTBEAT_S_MIN, _HEARTBEAT_S_MAX = 0.1, 10
_NO_MACHINE = ("{0} names no machine, and the others would be sent there: give the address at "
               "which they reach this node, and --bind {0}")
_FLAGS = ("insecure", "log_all", "no_healing")
_EPILOG = """\
on an empty data directory:
  node.py 127.0.0.1:5001                      found a new cluster and lead it
  node.py 127.0.0.1:5002 --join 127.0.0.1:5001
                                              ask to join: learner, then voter
  node.py 127.0.0.1:5001 --cluster 127.0.0.1:5001,127.0.0.1:5002,127.0.0.1:5003
                                              one of the equal founders
with a history in it, each of them rejoins the node's cluster from its own files.
The first two in separate words: node.py IP PORT [CONTACT_IP CONTACT_PORT]
"""


def _read(reader: Callable[[str], object], text: str):
    """What the reader makes of a text, with its reason as argparse shows it."""
    try:
        return reader(text)
    except MalformedError as error:
        raise argparse.ArgumentTypeError(str(error)) from error


def _address(text: str) -> str:
    return _read(read_address, text)


def _path(text: str) -> str:
    return _read(read_path, text)


def _addresses(text: str) -> list[str]:
    addresses = _read(read_addresses, text)
    if len(set(addresses)) != len(addresses):
        raise argparse.ArgumentTypeError("an address is given twice")
    return addresses


def _size(text: str) -> int:
    size = _read(read_size, text)
    if size < _SIZE_MIN:
        raise argparse.ArgumentTypeError(f"{text!r} is too little: give at least 4K, like "
                                         f"{SIZE_FORMS}")
    return size


def _memory(text: str) -> int:
    size = _size(text)
    if size < _MEMORY_MIN:
        raise argparse.ArgumentTypeError(f"{text!r} is too little: a node needs at least "
                                         f"{_MEMORY_MIN >> 20}M")
    return size


def _heartbeat(text: str) -> int:
    """Milliseconds."""
    seconds = _read(lambda text: read_time(text, lambda _: None), text)     # 1.000 can only be 1 s
    if not _HEARTBEAT_S_MIN <= seconds <= _HEARTBEAT_S_MAX:
        raise argparse.ArgumentTypeError(f"{text!r} is {seconds:g} s: a time from 100ms to "
                                         f"{_HEARTBEAT_S_MAX}s is needed")
    return round(seconds * 1000)


def _choice(name: str, words: Iterable[str]) -> Callable[[str], str]:
    def read(text: str) -> str:
        text = text.strip().lower()
        if text not in words:
            raise MalformedError(f"{name} {text!r} is unknown: it is one of {', '.join(words)}")
        return text
    return read


# What reads a setting of --config: the functions of the options.
_KINDS = {"data": _path, "restore": _path, "bind": _address, "join": _address, "memory": _memory,
          "secret": _path, "snapshot_after": _size, "keep_log": _size, "heartbeat": _heartbeat,
          "quorum": _choice("quorum", QUORUM_RULE_NAMES.values()),
          "log_level": _choice("log_level", LEVELS), "log_format": _choice("log_format", FORMATS)}


def _raft_config(heartbeat_ms: int) -> RaftConfig:
    """The election timeout follows the heartbeat."""
    usual = RaftConfig()
    timeout_ms = heartbeat_ms * usual.election_timeout_ms // usual.heartbeat_ms
    return RaftConfig(heartbeat_ms=heartbeat_ms, election_timeout_ms=timeout_ms,
                      heartbeat_ms_max=max(heartbeat_ms, usual.heartbeat_ms_max),
                      election_timeout_ms_max=max(2 * timeout_ms, usual.election_timeout_ms_max))


def _parser() -> argparse.ArgumentParser:
    parser = RepeatWarningParser(
        prog=_PROGRAM, description="Run one node of a raftnet cluster until Ctrl-C.",
        epilog=_EPILOG.replace("node.py", _PROGRAM),
        formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("address", metavar="ADDRESS", nargs="+",
                        help="host:port of this node, [::1]:5001 for IPv6; or IP PORT "
                        "[CONTACT_IP CONTACT_PORT]")
    start = parser.add_mutually_exclusive_group()
    start.add_argument("--join", metavar="ADDRESS", type=_address,
                       help="any node of the cluster to join")
    start.add_argument("--cluster", metavar="ADDRESS,...", type=_addresses,
                       help="all founders of a new cluster, this node included")
    start.add_argument("--config", metavar="FILE", type=_path,
                       help='JSON: {"cluster": "127.0.0.1:5001,...", "memory": "2G"} and any other '
                       'long option by name; founders also as {"0": ["127.0.0.1", 5001], ...}')
    parser.add_argument("--data", metavar="DIR", type=_path, help="data directory; default "
                        + ("raftnet-data/HOST-PORT beside node.py" if IS_CHECKOUT else
                           "~/.local/share/raftnet/HOST-PORT, or raftnet-data/HOST-PORT in the "
                           "current folder where that has a history"))
    parser.add_argument("--quorum", type=str.lower, choices=list(QUORUM_RULE_NAMES.values()),
                        default="majority", help="how many must agree; used at founding only "
                        "(default: %(default)s)")
    parser.add_argument("--bind", metavar="ADDRESS", type=_address,
                        help="where to listen, if not at ADDRESS; 0.0.0.0:PORT: at all of this "
                        "machine's")
    parser.add_argument("--heartbeat", metavar="TIME", type=_heartbeat, default=100,
                        help="how often a leader speaks: 1s or 2s for people who watch, the same "
                        "on all nodes; elections take as much longer (default: 100ms)")
    parser.add_argument("--snapshot-after", metavar="SIZE", type=_size, default=64 << 20,
                        help="make a snapshot when the log has grown by this much, and by twice "
                        "the last snapshot (64M, 1.5G; default: 64M)")
    parser.add_argument("--keep-log", metavar="SIZE", type=_size, default=16 << 20,
                        help="how much of the log to keep below a snapshot, for slow followers "
                        "(default: 16M)")
    parser.add_argument("--memory", metavar="SIZE", type=_memory,
                        help="how much memory this node may use: near it, enqueues and puts are "
                        "refused (default: half of what the machine, its container or ulimit "
                        "gives; a snapshot in the making needs as much again)")
    parser.add_argument("--restore", metavar="PATH", type=_path,
                        help="begin a new cluster of this node alone with a backup, or with the "
                        "data directory of a node that is stopped; needs an empty --data")
    parser.add_argument("--no-healing", action="store_true",
                        help="refuse to start when files are damaged, instead of setting "
                        "them aside and rejoining as a new node")
    parser.add_argument("--secret", metavar="FILE", type=_path, action="append",
                        help="the cluster's secret file, from `raftnet secret new`: require TLS "
                        "and a token; twice (new, then old) while the secret is being changed "
                        "(default: $RAFTNET_SECRET_FILE)")
    parser.add_argument("--insecure", action="store_true",
                        help="trust everybody who can reach this node: allows an address other "
                        "than loopback without --secret, and connections without TLS with it")
    parser.add_argument("--log-level", type=str.lower, choices=list(LEVELS), default="info",
                        help="(default: %(default)s)")
    parser.add_argument("--log-format", type=str.lower, choices=FORMATS, default=None,
                        help="terminal: heartbeats, entries and reads too; file: dates, and none "
                        "of these; json: as file, an object a line (default: by where it goes)")
    parser.add_argument("--log-all", action="store_true",
                        help="write every action, without counting repeated kinds")
    parser.add_argument("--version", action="version", version=f"raftnet {VERSION}")
    return parser


def option_names() -> Names:
    """All that node.py has, for whoever starts a node with them."""
    return names_of(_parser())


def _read_config(parser: argparse.ArgumentParser, arguments: argparse.Namespace,
                 words: list[str]) -> None:
    """Take from the file every option that is not typed in `words`."""
    def say(text: str) -> None:
        print(f"{_PROGRAM}: {arguments.config}: {text}", file=sys.stderr)

    try:
        settings = read_settings(arguments.config, _KINDS, _FLAGS, say)
        typed_secrets = arguments.secret
        vars(arguments).update(settings)
        parser.parse_args(words, arguments)     # sets the typed options again, and no defaults
        arguments.secret = typed_secrets or arguments.secret        # not added to the file's
        if arguments.join and arguments.cluster:
            raise MalformedError("either join or cluster")
    except OSError as error:
        parser.error(f"{arguments.config}: {error.strerror}")
    except (MalformedError, argparse.ArgumentTypeError) as error:
        parser.error(f"{arguments.config}: {error}")


def _positional(parser: argparse.ArgumentParser, arguments: argparse.Namespace) -> str:
    """The node's address, from either form; CONTACT_IP and CONTACT_PORT become --join."""
    words = arguments.address
    try:
        if len(words) == 1:
            return _address(words[0])
        if len(words) in (2, 4):
            if len(words) == 4:
                if arguments.join or arguments.cluster or arguments.config:
                    parser.error("a contact is given twice")
                arguments.join = _address(_of_words(words[2], words[3]))
            return _address(_of_words(words[0], words[1]))
    except argparse.ArgumentTypeError as error:
        parser.error(str(error))
    parser.error("one address is needed, or IP PORT [CONTACT_IP CONTACT_PORT]")


def _of_words(host: str, port: str) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _is_loopback(address: str) -> bool:
    return is_loopback(parse_address(address)[0])


def _is_everywhere(address: str) -> bool:
    """Whether it is 0.0.0.0 or [::], where one may listen and which names no machine."""
    try:
        return ipaddress.ip_address(parse_address(address)[0]).is_unspecified
    except ValueError:
        return False


def _data_directory(address: str, installed: bool) -> str:
    """Where nobody names one."""
    def warn(parent: str) -> None:
        data = os.path.join(parent, directory_name(address))
        print(f"{_PROGRAM}: {relative_path_warning(data)}", file=sys.stderr)

    parent = installed_parent([address], warn) if installed else os.path.join(
        os.path.dirname(os.path.abspath(sys.argv[0])), PARENT_NAME)
    return os.path.join(parent, directory_name(address))


def main(argv: list[str] | None = None, installed: bool = False,
         foreign: Foreign | None = None) -> NoReturn:
    """Run a node; exits the process. `installed`: it was started as `raftnet node`; `foreign`:
    another protocol that its port serves."""
    if not __debug__:
        sys.exit(f"{_PROGRAM}: assertions keep the data safe: start without -O")
    _open_standard_descriptors()
    parser = _parser()
    words = meant_words(sys.argv[1:] if argv is None else argv, lambda: names_of(parser))
    arguments = parser.parse_args(words)
    address = _positional(parser, arguments)
    if arguments.config:
        _read_config(parser, arguments, words)
    if arguments.cluster and address not in arguments.cluster:
        parser.error(f"{address} is not among the founders {','.join(arguments.cluster)}")
    if arguments.restore and (arguments.join or arguments.cluster):
        parser.error("--restore begins a new cluster of this node alone: the others --join it")
    if arguments.join == address:
        parser.error("a node cannot join itself: name another node, or none to found a cluster")
    arguments.data = os.path.abspath(arguments.data or _data_directory(address, installed))
    is_new = not os.path.exists(os.path.join(arguments.data, IDENTITY_NAME))
    for each in (address, *(arguments.cluster or [])):
        if is_new and _is_everywhere(each):
            parser.error(_NO_MACHINE.format(each))
    secrets = secret_paths(arguments.secret)
    for each in (address, arguments.bind or address):
        if not (_is_loopback(each) or arguments.insecure or secrets):
            parser.error(f"{each} is not a loopback address, so this node needs a secret: run "
                         "`raftnet secret new FILE` once and add --secret FILE on every node, or "
                         "add --insecure if you trust everybody who can reach it")
    try:
        security = load_security(secrets, arguments.insecure, arguments.data)
    except RaftnetError as error:
        sys.exit(f"{_PROGRAM}: {error}")
    _run(address, arguments, foreign, security)


def _open_standard_descriptors() -> None:
    """Where one is closed, a data file would get its number, and what is meant for a terminal
    would be written into that file."""
    while (descriptor := os.open(os.devnull, os.O_RDWR)) <= 2:
        pass
    os.close(descriptor)


def _run(address: str, arguments: argparse.Namespace, foreign: Foreign | None,
         security: "Security | None") -> NoReturn:
    config = Config(raft=_raft_config(arguments.heartbeat),
                    snapshot=SnapshotConfig(log_bytes_min=arguments.snapshot_after,
                                            tail_bytes=arguments.keep_log))
    limit_memory(config, arguments.memory)
    actions = ActionLog(address, LEVELS[arguments.log_level], config.log_lines_per_second,
                        arguments.log_all, form=arguments.log_format)
    actions.say("start", "raftnet %s, data directory %s", VERSION,
                arguments.data)
    rule = next(r for r, name in QUORUM_RULE_NAMES.items() if name == arguments.quorum)
    start = Start(address, arguments.cluster or [], arguments.join or "", rule,
                  is_secured=security is not None)
    server = None
    try:
        store = _open(Disk(arguments.data), address, arguments, config, actions)
        if security is not None:
            mark_secured(store.disk)
            _log_security(security, foreign, actions)
        _check_original(store, start, config.net, security, actions)
        server = Server(config, store, start, actions, arguments.bind or "", foreign, security)
        if _is_everywhere(address) and not server.is_known_at(address):
            raise RaftnetError(_NO_MACHINE.format(address))
        listening = server.listening()
        actions.say("start", "node %016x, start %d of this directory, listening at %s",
                    store.node_id, store.start_count, " and ".join(listening))
        if not _is_loopback(arguments.bind or address) and all(map(_is_loopback, listening)):
            actions.say("address", "no other machine can reach this node: %s is %s here (/etc/hosts"
                        "?). Add --bind with an address of this machine's network",
                        arguments.bind or address, " and ".join(listening), level=WARNING)
        server.run_until_signal()
        server.close()
    except StorageError as error:
        # Nothing more is synced or promised: the process ends as it is.
        _end(actions, 1, str(error))
    except MemoryError:
        _end(actions, 1, "this process got no more memory; what was acknowledged is safe. Start it "
             "with more: see --memory, ulimit and the limit of its container")
    except RaftnetError as error:
        if server is not None:
            with contextlib.suppress(StorageError):     # the first reason is told
                server.close()
        _end(actions, 1, str(error))
    _end(actions, 0)


def _open(disk: Disk, address: str, arguments: argparse.Namespace, config: Config,
          actions: ActionLog) -> Store:
    """The data directory, restored first where that is asked for."""
    def make_node_id() -> int:
        return random.SystemRandom().randint(1, 2**64 - 1)

    def report(text: str) -> None:
        actions.say("storage", "%s", text)

    if arguments.restore:
        restore(disk, arguments.restore, address, make_node_id, config, report,
                lambda text: actions.say("restore", "%s", text, level=WARNING))
    contacts = [arguments.join or "", *(arguments.cluster or [])]
    return open_store(disk, contacts, address, make_node_id, report,
                      config.raft.log_memory_bytes_max, arguments.no_healing)


def _log_security(security: "Security", foreign: Foreign | None, actions: ActionLog) -> None:
    for secret in security.secrets:
        if secret.warning:
            actions.say("permissions", "%s", secret.warning, level=WARNING)
    pins = " and ".join(secret.pin for secret in security.secrets)
    if security.allows_plain:
        actions.say("security", "TLS is on (pin %s), but --insecure still lets everybody in "
                    "without it", pins, level=WARNING)
    else:
        actions.say("security", "TLS and a token are required (pin %s)%s", pins,
                    f"; {foreign.name}'s own protocol has no credentials and needs --insecure"
                    if foreign else "")


def _check_original(store: Store, start: Start, config: NetConfig, security: "Security | None",
                    actions: ActionLog) -> None:
    """Refuse to run a copy of the directory of a node that runs where it always did."""
    membership = store.membership
    member = membership.member(store.node_id) if membership is not None else None
    if member is None or member.address == start.address:
        return
    for place in dict.fromkeys(filter(None, (member.address, start.join))):
        try:
            is_copy = runs_at(place, store.node_id, config.dial_timeout_ms / 1000, security)
        except PinError as error:
            actions.say("clone", "cannot check whether this directory is a copy of the one at %s: "
                        "%s; if it is, stop this node", place, error, level=WARNING)
            continue
        if is_copy:
            raise RaftnetError(
                f"{store.disk.directory} is a copy of the directory of the node at {place}, which "
                "runs: to add another node, empty this directory and start with --join; to move "
                "that node here, stop it first")


def _end(actions: ActionLog, status: int, text: str = "") -> NoReturn:
    """End the process. A terminal that is gone or stuck must not change how: the interpreter's own
    end would wait for it, or end with another status."""
    if actions.stop() and sys.stderr is not None:
        with contextlib.suppress(OSError):      # nobody is left to be told
            if text:
                print(f"{_PROGRAM}: {text}", file=sys.stderr)
            sys.stderr.flush()
    os._exit(status)
