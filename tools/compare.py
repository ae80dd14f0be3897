#!/usr/bin/env python3
"""Compare raftnet with etcd, RabbitMQ's quorum queues and NATS JetStream: `compare.py --help`."""

import argparse
import contextlib
import functools
import os
import signal
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.abspath(__file__))))

from raftnet.errors import RaftnetError
from tools.benchmarks.comparison.etcdpeer import ETCD
from tools.benchmarks.comparison.loads import LOADS, build_generator, run_load
from tools.benchmarks.comparison.natspeer import NATS
from tools.benchmarks.comparison.peer import Cluster, Peer, find_program
from tools.benchmarks.comparison.rabbitmqpeer import RABBITMQ
from tools.benchmarks.comparison.raftnetpeer import RAFTNET, other_raftnet
from tools.benchmarks.comparison.report import Results, report_lines
from tools.benchmarks.experiments.machine import describe
from tools.benchmarks.loads.arguments import checkout, names_of, positive

PEERS = {peer.name.lower(): peer for peer in (RAFTNET, ETCD, RABBITMQ, NATS)}
_DESCRIPTION = """\
Compare raftnet with etcd, RabbitMQ's quorum queues and NATS JetStream.
Each run starts a new cluster of three nodes on loopback, and the systems take
turns. The result is printed as Markdown, and each run's figures on stderr.
"""
_EPILOG = """\
It needs Linux, a C compiler, libnghttp2-dev, zlib1g-dev, wrk and the systems'
servers. `.ci/measure peers` installs them, and runs the whole comparison.

example:
  python3 tools/compare.py --systems raftnet,etcd --loads lone,http --rounds 3
"""


def compare(options: argparse.Namespace, stack: contextlib.ExitStack) -> list[Results]:
    """Run each load on each system once per round. `stack` removes what outlasts a run."""
    results = [Results(peer) for peer in _peers(options)]
    kept: dict[tuple[str, Peer], Cluster] = {}

    @functools.cache
    def generator_of(directory: str) -> Path:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="raftnet-"))
        return build_generator(folder, directory)

    def cluster_for(load: str, peer: Peer) -> contextlib.AbstractContextManager[Cluster]:
        if not options.keep_clusters:
            return peer.start()
        if (load, peer) not in kept:
            kept[load, peer] = stack.enter_context(peer.start())
        return contextlib.nullcontext(kept[load, peer])

    for number in range(1, options.rounds + 1):
        for name in options.loads:
            for each in results if number % 2 else reversed(results):
                if not LOADS[name].suits(each.peer):
                    continue
                generator = generator_of(each.peer.checkout)
                with cluster_for(name, each.peer) as cluster:
                    figures = run_load(LOADS[name], each.peer, cluster, generator, options.seconds)
                each.version = cluster.version
                each.runs.setdefault(name, []).append(figures)
                print(
                    f"round {number}, {name}, {each.peer.name}: {figures['per_s']:,.0f}/s",
                    file=sys.stderr,
                    flush=True,
                )
    return results


def _peers(options: argparse.Namespace) -> list[Peer]:
    peers = [PEERS[name] for name in options.systems]
    if options.against:
        peers.append(other_raftnet(options.against))
    return peers


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="compare.py",
        description=_DESCRIPTION,
        epilog=_EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "--systems",
        type=names_of(PEERS),
        default=list(PEERS),
        metavar="NAME,...",
        help=f"default: {','.join(PEERS)}",
    )
    parser.add_argument(
        "--loads",
        type=names_of(LOADS),
        default=list(LOADS),
        metavar="NAME,...",
        help=f"default: {','.join(LOADS)}",
    )
    parser.add_argument(
        "--rounds",
        type=positive,
        default=5,
        metavar="N",
        help="runs of each load on each system (default: %(default)s)",
    )
    parser.add_argument(
        "--seconds",
        type=positive,
        default=3,
        metavar="N",
        help="length of a run, after its warm-up (default: %(default)s)",
    )
    parser.add_argument(
        "--against",
        type=checkout,
        metavar="DIRECTORY",
        help="add a column for that checkout's nodes, with its own load generator",
    )
    parser.add_argument(
        "--keep-clusters",
        action="store_true",
        help="save time by using one cluster for all runs of a load on a system",
    )
    return parser


def _check(options: argparse.Namespace) -> None:
    """Raise RaftnetError now if something is missing, and not minutes later."""
    if sys.platform != "linux":
        raise RaftnetError("the load generator needs Linux")
    pairs = [(LOADS[load], PEERS[system]) for load in options.loads for system in options.systems]
    if not any(load.suits(peer) for load, peer in pairs):
        raise RaftnetError("none of these systems can take these loads: add raftnet to --systems")
    for load, peer in pairs:
        for program in (*peer.programs, "wrk") if load.is_http else peer.programs:
            find_program(program)


def main() -> int:
    """Run the comparison, and return the exit status."""
    options = _parser().parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # removes the clusters' files
    try:
        _check(options)
        with contextlib.ExitStack() as stack:
            results = compare(options, stack)
        print(*report_lines(results), "", sep="\n")
        for name, text in describe().items():
            print(f"- {name}: {text}")
    except (RaftnetError, OSError) as error:
        print(f"compare.py: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
