"""The command line of node.py: arguments become a Server, which runs until it is stopped.

Exit status: 0 stopped; 1 cannot start or go on, with one clear line; 2 wrong arguments.
"""

import argparse
import contextlib
import gc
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
from raftnet.manual import page_path
from raftnet.node.logs.actionlog import FORMATS, LEVELS, WARNING, ActionLog
from raftnet.node.repair.alone import is_alone, repair_alone
from raftnet.node.snapshots.restore import restore
from raftnet.node.state import Start
from raftnet.raft.membership import QUORUM_RULE_NAMES
from raftnet.server.auth.secretoption import load_security, mark_secured, secret_paths
from raftnet.server.configfile import read_settings
from raftnet.server.network.clonecheck import runs_at
from raftnet.server.network.foreignprotocol import Foreign
from raftnet.server.server import Server
from raftnet.server.system.memory import limit_memory
from raftnet.storage.defaultpaths import (PARENT_NAME, directory_name, installed_parent,
                                          relative_path_warning)
from raftnet.storage.disk import Disk
from raftnet.storage.healing import open_store
from raftnet.storage.metafile import IDENTITY_NAME
from raftnet.storage.pagefiles import PageFiles
from raftnet.storage.store import Store
from raftnet.wire.address import parse_address

if TYPE_CHECKING:
    from raftnet.server.network.security import Security

_PROGRAM = NODE_COMMAND.removeprefix("python3 ")
_SIZE_MIN = 4096
_MEMORY_MIN = 64 << 20          # an empty node has about half of it
_HEARTBEAT_S_MIN, _HEARTBEAT_S_MAX = 0.1, 10
_NO_MACHINE = ("{0} is a wildcard address, which other nodes cannot connect to: use this node's "
               "real address as ADDRESS, and add --bind {0}")
_FLAGS = ("insecure", "log_all", "no_healing", "accept_loss")
_DESCRIPTION = """\
Run one node of a raftnet cluster. Press Ctrl-C to stop it.

With a new data directory, the node creates or joins a cluster. With existing
data, it rejoins its cluster, so the same command also restarts it."""
_EPILOG = """\
examples:
  Create a single-node cluster:
    node.py 127.0.0.1:5001
  Add a node to it (a learner at first, a voter once it has caught up):
    node.py 127.0.0.1:5002 --join 127.0.0.1:5001
  Create a three-node cluster (run this once for each of the addresses):
    node.py 127.0.0.1:5001 \\
        --cluster 127.0.0.1:5001,127.0.0.1:5002,127.0.0.1:5003
  Write the first two examples as IP PORT [CONTACT_IP CONTACT_PORT]:
    node.py 127.0.0.1 5001
    node.py 127.0.0.1 5002 127.0.0.1 5001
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
        raise argparse.ArgumentTypeError("an address is listed twice")
    return addresses


def _size(text: str) -> int:
    size = _read(read_size, text)
    if size < _SIZE_MIN:
        raise argparse.ArgumentTypeError(f"{text!r} is too small: the minimum is 4K; use a size "
                                         f"such as {SIZE_FORMS}")
    return size


def _memory(text: str) -> int:
    size = _size(text)
    if size < _MEMORY_MIN:
        raise argparse.ArgumentTypeError(f"{text!r} is too small: a node needs at least "
                                         f"{_MEMORY_MIN >> 20}M")
    return size


def _heartbeat(text: str) -> int:
    """Milliseconds."""
    seconds = _read(lambda text: read_time(text, lambda _: None), text)     # 1.000 can only be 1 s
    if not _HEARTBEAT_S_MIN <= seconds <= _HEARTBEAT_S_MAX:
        raise argparse.ArgumentTypeError(f"expected a time from 100ms to {_HEARTBEAT_S_MAX}s, got "
                                         f"{text!r} ({seconds:g} s)")
    return round(seconds * 1000)


def _choice(name: str, words: Iterable[str]) -> Callable[[str], str]:
    def read(text: str) -> str:
        text = text.strip().lower()
        if text not in words:
            raise MalformedError(f"{name} must be one of {', '.join(words)}, not {text!r}")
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
        prog=_PROGRAM, description=_DESCRIPTION,
        epilog=_EPILOG.replace("node.py", NODE_COMMAND),
        formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("address", metavar="ADDRESS", nargs="+",
                        help="this node's address as HOST:PORT ([::1]:5001 for IPv6), or as IP "
                        "PORT [CONTACT_IP CONTACT_PORT]")
    start = parser.add_mutually_exclusive_group()
    start.add_argument("--join", metavar="ADDRESS", type=_address,
                       help="join the cluster that the node at ADDRESS belongs to")
    start.add_argument("--cluster", metavar="ADDRESS,...", type=_addresses,
                       help="create a cluster with these initial members, including this node")
    start.add_argument("--config", metavar="FILE", type=_path,
                       help='read options from a JSON file, such as {"cluster": '
                       '"127.0.0.1:5001,...", "memory": "2G"}; "cluster" also accepts {"0": '
                       '["127.0.0.1", 5001], ...}')
    parser.add_argument("--data", metavar="DIR", type=_path, help="data directory (default: "
                        + ("raftnet-data/HOST-PORT next to node.py)" if IS_CHECKOUT else
                           "./raftnet-data/HOST-PORT if it has this node's data, otherwise "
                           "~/.local/share/raftnet/HOST-PORT)"))
    parser.add_argument("--quorum", type=str.lower, choices=list(QUORUM_RULE_NAMES.values()),
                        default="majority", help="how many nodes form a quorum; only used when the "
                        "cluster is created (default: %(default)s)")
    parser.add_argument("--bind", metavar="ADDRESS", type=_address,
                        help="address to listen on; 0.0.0.0:PORT listens on all interfaces "
                        "(default: the node's address)")
    parser.add_argument("--heartbeat", metavar="TIME", type=_heartbeat, default=100,
                        help="heartbeat interval, from 100ms to 10s; use the same value on all "
                        "nodes. The election timeout grows with it, so 1s makes elections slow "
                        "enough to watch (default: 100ms)")
    parser.add_argument("--snapshot-after", metavar="SIZE", type=_size, default=64 << 20,
                        help="take a snapshot when the log has grown by SIZE and by at least twice "
                        "the size of the last snapshot file, or earlier to keep a restart short "
                        "(default: 64M)")
    parser.add_argument("--keep-log", metavar="SIZE", type=_size, default=16 << 20,
                        help="amount of log to keep after compaction, so that slow followers can "
                        "catch up (default: 16M)")
    parser.add_argument("--memory", metavar="SIZE", type=_memory,
                        help="memory limit, such as 2G; enqueues and puts are refused near the "
                        "limit. Taking a snapshot needs the same amount again (default: half of "
                        "the memory that the machine, container or ulimit allows)")
    parser.add_argument("--restore", metavar="PATH", type=_path,
                        help="create a single-node cluster from a backup file or from a stopped "
                        "node's data directory; requires a new data directory, so omit it when you "
                        "restart the node")
    parser.add_argument("--accept-loss", action="store_true",
                        help="with --restore DIR: leave out the messages in damaged pages, and the "
                        "log from its first damaged entry on, and report what was lost")
    parser.add_argument("--no-healing", action="store_true",
                        help="refuse to start if files are damaged (default: recover the data "
                        "from the other members)")
    parser.add_argument("--secret", metavar="FILE", type=_path, action="append",
                        help="require TLS and tokens, using this file from `raftnet secret new`; "
                        "to rotate the secret, pass the option twice, new file first (default: "
                        "$RAFTNET_SECRET_FILE)")
    parser.add_argument("--insecure", action="store_true",
                        help="trust everyone who can reach this node: without --secret, allow a "
                        "non-loopback address; with --secret, also accept connections without TLS")
    parser.add_argument("--log-level", type=str.lower, choices=list(LEVELS), default="info",
                        help="lowest level to log (default: %(default)s)")
    parser.add_argument("--log-format", type=str.lower, choices=FORMATS, default=None,
                        help="terminal also shows heartbeats, entries and reads; file omits them "
                        "and adds the date; json is like file, with one object per line (default: "
                        "terminal on a terminal, otherwise file)")
    parser.add_argument("--log-all", action="store_true",
                        help="log every event, and do not suppress repeated lines")
    parser.add_argument("--version", action="version", version=f"raftnet {VERSION}")
    return parser


def option_names() -> Names:
    """All that node.py has, for whoever starts a node with them."""
    return names_of(_parser())


def _read_config(parser: argparse.ArgumentParser, arguments: argparse.Namespace,
                 words: list[str]) -> None:
    """Take from the file every option that is not typed in `words`."""
    try:
        settings = read_settings(arguments.config, _KINDS, _FLAGS)
        typed_secrets = arguments.secret
        vars(arguments).update(settings)
        parser.parse_args(words, arguments)     # sets the typed options again, and no defaults
        arguments.secret = typed_secrets or arguments.secret        # not added to the file's
        if arguments.join and arguments.cluster:
            raise MalformedError("join and cluster cannot be used together")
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
                    parser.error("CONTACT_IP CONTACT_PORT cannot be combined with --join, "
                                 "--cluster or --config")
                arguments.join = _address(_of_words(words[2], words[3]))
            return _address(_of_words(words[0], words[1]))
    except argparse.ArgumentTypeError as error:
        parser.error(str(error))
    parser.error("expected one address: HOST:PORT, or IP PORT [CONTACT_IP CONTACT_PORT]")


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
        sys.exit(f"{_PROGRAM}: start Python without -O: a node relies on assertions to protect its "
                 "data")
    _open_standard_descriptors()
    parser = _parser()
    words = meant_words(sys.argv[1:] if argv is None else argv, lambda: names_of(parser))
    arguments = parser.parse_args(words)
    address = _positional(parser, arguments)
    if arguments.config:
        _read_config(parser, arguments, words)
    if arguments.cluster and address not in arguments.cluster:
        parser.error(f"this node's address {address} must be one of the initial members "
                     f"({','.join(arguments.cluster)})")
    if arguments.restore and (arguments.join or arguments.cluster):
        parser.error("--restore creates a single-node cluster and cannot be combined with --join "
                     "or --cluster: start the other nodes with --join afterwards")
    if arguments.accept_loss and not arguments.restore:
        parser.error("--accept-loss needs --restore: to restart a restored node, omit both; to "
                     "restore, pass the damaged directory to --restore and a new one to --data")
    if arguments.join == address:
        parser.error("a node cannot join itself: pass another node's address to --join, or omit "
                     "--join to create a cluster")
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
                         "add --insecure if you trust everyone who can reach it")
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
    gc.disable()        # collections would take half of the time to load a snapshot
    actions = ActionLog(address, LEVELS[arguments.log_level], config.log_lines_per_second,
                        arguments.log_all, form=arguments.log_format)
    actions.say("start", "raftnet %s, data directory %s", VERSION,
                arguments.data)
    rule = next(r for r, name in QUORUM_RULE_NAMES.items() if name == arguments.quorum)
    start = Start(address, arguments.cluster or [], arguments.join or "", rule,
                  is_secured=security is not None, heals=not arguments.no_healing)
    server = None
    try:
        store, repaired = _open(Disk(arguments.data), address, arguments, config, actions)
        # A restore or repair leaves a whole state machine as garbage. A later collection would
        # also walk all the data that the server loads.
        gc.collect()
        if security is not None:
            mark_secured(store.disk)
            _log_security(security, foreign, actions)
        _check_original(store, start, config.net, security, actions)
        server = Server(config, store, start, actions, arguments.bind or "", foreign, security)
        server.replica.state.damage.found = repaired
        if _is_everywhere(address) and not server.is_known_at(address):
            raise RaftnetError(_NO_MACHINE.format(address))
        listening = server.listening()
        actions.say("start", "node %016x, start number %d, listening on %s",
                    store.node_id, store.start_count, " and ".join(listening))
        if not _is_loopback(arguments.bind or address) and all(map(_is_loopback, listening)):
            actions.say("address", "other machines cannot reach this node, because %s resolves to "
                        "%s (check /etc/hosts): add --bind with one of this machine's network "
                        "addresses",
                        arguments.bind or address, " and ".join(listening), level=WARNING)
        server.run_until_signal()
        server.close()
    except StorageError as error:
        # Nothing more is synced or promised: the process ends as it is.
        _end(actions, 1, str(error))
    except MemoryError:
        _end(actions, 1, "out of memory; all acknowledged data is safe. To start the node again, "
             "keep its data directory and raise ulimit -v or the container's limit, not --memory. "
             "Then purge the largest queues that `raftnet why` names. "
             f"See {page_path('troubleshooting/recovery.md')}")
    except RaftnetError as error:
        if server is not None:
            with contextlib.suppress(StorageError):     # the first reason is told
                server.close()
        _end(actions, 1, str(error))
    _end(actions, 0)


def _open(disk: Disk, address: str, arguments: argparse.Namespace, config: Config,
          actions: ActionLog) -> tuple[Store, int]:
    """Open the data directory, after a restore if one is asked for. Also returns the number of
    pages that were repaired."""
    def make_node_id() -> int:
        return random.SystemRandom().randint(1, 2**64 - 1)

    def report(text: str) -> None:
        actions.say("storage", "%s", text)

    def warn(text: str) -> None:
        actions.say("restore", "%s", text, level=WARNING)

    def warn_of_damage(text: str) -> None:
        actions.say("storage", "%s", text, level=WARNING)

    def open_files() -> Store:
        return open_store(disk, [arguments.join or "", *(arguments.cluster or [])], address,
                          make_node_id, report, config.raft.log_memory_bytes_max,
                          arguments.no_healing, warn_of_damage)

    if arguments.restore:
        restore(disk, arguments.restore, address, make_node_id, config, report, warn,
                arguments.accept_loss)
    store = open_files()
    if not (store.damaged_pages and is_alone(store)):
        return store, 0
    repair_alone(store, config, PageFiles(disk), os.urandom(16), warn)
    return open_files(), len(store.damaged_pages)


def _log_security(security: "Security", foreign: Foreign | None, actions: ActionLog) -> None:
    for secret in security.secrets:
        if secret.warning:
            actions.say("permissions", "%s", secret.warning, level=WARNING)
    pins = " and ".join(secret.pin for secret in security.secrets)
    if security.allows_plain:
        actions.say("security", "TLS is on (pin %s), but --insecure still allows connections "
                    "without TLS or a token", pins, level=WARNING)
    else:
        actions.say("security", "TLS and a token are required (pin %s)%s", pins,
                    f"; the {foreign.name} protocol has no authentication and needs --insecure"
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
            actions.say("clone", "cannot check whether this data directory is a copy of the one "
                        "used by %s: %s; if it is a copy, stop this node",
                        place, error, level=WARNING)
            continue
        if is_copy:
            raise RaftnetError(
                f"{store.disk.directory} is a copy of the data directory of the running node "
                f"{place}: to add a node, start with a new data directory and --join; to move that "
                "node here, stop it first")


def _end(actions: ActionLog, status: int, text: str = "") -> NoReturn:
    """End the process. A terminal that is gone or stuck must not change how: the interpreter's own
    end would wait for it, or end with another status."""
    if actions.stop() and sys.stderr is not None:
        with contextlib.suppress(OSError):      # nobody is left to be told
            if text:
                print(f"{_PROGRAM}: {text}", file=sys.stderr)
            sys.stderr.flush()
    os._exit(status)
