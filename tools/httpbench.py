#!/usr/bin/env python3
"""Measure `raftnet web`: requests a second and answer times, beside the HTTP API of RabbitMQ.

Each client puts messages of 100 bytes into a durable queue, one request after the other, and then
all are taken out again. raftnet has three nodes and syncs each message on two disks; RabbitMQ has a
quorum queue on one node. They take turns, so that a busy machine harms both alike. Compare the
figures of one run only. The load comes from this process (httpbenchload.py).
"""

import argparse
import contextlib
import json
import os
import signal
import statistics
import sys
from collections.abc import Iterator
from typing import NamedTuple

sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.abspath(__file__))))

from raftnet import VERSION
from raftnet.cli import arguments as kinds
from raftnet.errors import RaftnetError
from raftnet.localcluster.webprocess import WebProcess
from tools.measure import httpbenchrabbitmq
from tools.measure.httpbenchload import Asking, Load, Measured
from tools.processes import READY_S, LocalCluster, free_ports, port_is_taken, wait_until

NODES = 3
ROUNDS = 5
SECONDS = 2.0
CLIENTS = [1, 32]
_QUEUE = "bench"
_MESSAGE = b"m" * 100
_OPERATIONS = {"put": "enqueue", "take": "dequeue"}
_OTHERS = ("rabbitmq",)
_DESCRIPTION = """\
Measure the throughput and latency of `raftnet web` in front of three nodes.
The nodes, the web process and the clients all run on this machine.
"""
_EPILOG = """\
Comparing with RabbitMQ requires rabbitmq-server with its management plugin.
RabbitMQ is skipped if it is not installed.

example:
  python3 tools/httpbench.py --clients 1,8,64
"""


class Server(NamedTuple):
    """One that is measured: how a message gets in, and how one gets out, acknowledged."""

    name: str
    address: str
    pids: list[int]
    put: Asking
    take: Asking


def _asking(path: str, body: bytes, proof: bytes, headers: str = "") -> Asking:
    head = (
        f"POST {path} HTTP/1.1\r\nHost: localhost\r\n{headers}Content-Length: {len(body)}\r\n\r\n"
    )
    return Asking(head.encode("ascii") + body, proof)


@contextlib.contextmanager
def _raftnet() -> Iterator[Server]:
    with LocalCluster(NODES).start() as cluster:
        (port,) = free_ports(1)
        web = WebProcess(cluster, port)
        with web.start():

            def answers() -> bool:
                if not web.running:
                    raise RaftnetError(f"the web process exited: {web.last_line()}")
                return port_is_taken(web.address)

            wait_until(answers, READY_S, "the web process accepts connections")
            pids = [each.pid for each in (*cluster.nodes, web) if each.pid is not None]
            yield Server(
                f"raftnet {VERSION}",
                web.address,
                pids,
                _asking(f"/queues/{_QUEUE}", _MESSAGE, b" 201 "),
                _asking(f"/queues/{_QUEUE}/take", b"", _MESSAGE),
            )


@contextlib.contextmanager
def _rabbitmq() -> Iterator[Server]:
    headers = (
        f"Authorization: {httpbenchrabbitmq.AUTHORIZATION}\r\nContent-Type: application/json\r\n"
    )
    put = {
        "properties": {"delivery_mode": 2},
        "routing_key": _QUEUE,
        "payload": _MESSAGE.decode(),
        "payload_encoding": "string",
    }
    take = {"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"}
    with httpbenchrabbitmq.rabbitmq(_QUEUE) as found:
        yield Server(
            f"RabbitMQ {found.version}",
            found.address,
            [found.pid],
            _asking(
                "/api/exchanges/%2F/amq.default/publish",
                json.dumps(put).encode(),
                b'"routed":true',
                headers,
            ),
            _asking(f"/api/queues/%2F/{_QUEUE}/get", json.dumps(take).encode(), _MESSAGE, headers),
        )


def measure(servers: list[Server], clients: int, rounds: int, seconds: float) -> list[dict]:
    """The medians, a row for each operation and server."""
    found: dict[tuple[str, str], list[Measured]] = {
        (operation, server.name): [] for operation in _OPERATIONS for server in servers
    }
    for number in range(rounds + 1):
        for server in servers if number % 2 else reversed(servers):
            # New connections for each turn, because RabbitMQ closes idle ones.
            with Load(server.address, server.pids, clients) as load:
                put = load.run(server.put, seconds)
                take = load.run(server.take, count=put.answers)
            if number:  # the first time, much is new to it
                found["put", server.name].append(put)
                found["take", server.name].append(take)
    return [
        {
            "clients": clients,
            "operation": operation,
            "server": name,
            "requests_per_s": round(statistics.median([each.answers / each.took for each in all_])),
            "p50_ms": round(statistics.median([each.p50 for each in all_]) * 1e3, 2),
            "p99_ms": round(statistics.median([each.p99 for each in all_]) * 1e3, 2),
            "cpu_us": round(statistics.median([each.cpu / each.answers for each in all_]) * 1e6),
        }
        for (operation, name), all_ in found.items()
    ]


def _line(row: dict) -> str:
    """For people."""
    clients = f"{row['clients']} client" + "s" * (row["clients"] > 1)
    return (
        f"{clients:11} {_OPERATIONS[row['operation']]:13} {row['server']:16}"
        f"{row['requests_per_s']:9,}/s {row['p50_ms']:8.2f} {row['p99_ms']:8.2f} ms"
        f"{row['cpu_us']:8,} us"
    )


# --- the command line


def _counts(text: str) -> list[int]:
    counts = text.split(",")
    if not all(each.isascii() and each.isdigit() and int(each) for each in counts):
        raise argparse.ArgumentTypeError(f"expected positive numbers such as 1,32, got {text!r}")
    return list(map(int, counts))


def _others(text: str) -> list[str]:
    names = text.split(",")
    for name in names:
        if name not in _OTHERS:
            raise argparse.ArgumentTypeError(f"expected {' or '.join(_OTHERS)}, got {name!r}")
    return names


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="httpbench.py",
        description=_DESCRIPTION,
        epilog=_EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "--beside",
        type=_others,
        default=[],
        metavar="NAME,...",
        help=f"other servers to measure for comparison: {','.join(_OTHERS)}",
    )
    parser.add_argument(
        "--clients",
        type=_counts,
        default=CLIENTS,
        metavar="N,...",
        help="numbers of concurrent clients; each number is measured separately "
        f"(default: {','.join(map(str, CLIENTS))})",
    )
    parser.add_argument(
        "--rounds",
        type=int,
        default=ROUNDS,
        metavar="N",
        help="report the median of this many rounds (default: %(default)s)",
    )
    parser.add_argument(
        "--seconds",
        type=kinds.wait,
        default=SECONDS,
        metavar="TIME",
        help="how long to enqueue in each round, in seconds (default: %(default)s)",
    )
    parser.add_argument(
        "--json", action="store_true", help="print one JSON object per line instead of the table"
    )
    return parser


def main() -> int:
    """Exit 0 with the figures, 1 where a server fails, 2 for wrong arguments."""
    parser = _parser()
    arguments = parser.parse_args()
    if arguments.rounds < 1 or arguments.seconds <= 0:
        parser.error("--rounds must be 1 or more, and --seconds must be above 0")
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # it cleans up as Ctrl-C does
    begins = [_raftnet()]
    if arguments.beside:
        why = httpbenchrabbitmq.missing()
        if why:
            print(f"skipping rabbitmq: {why}", file=sys.stderr)
        else:
            begins.append(_rabbitmq())
    try:
        with contextlib.ExitStack() as stack:
            servers = [stack.enter_context(each) for each in begins]
            if not arguments.json:
                print(
                    f"load average at the start: {os.getloadavg()[0]:.1f}\n{'':43}requests      "
                    "p50      p99   CPU/req.",
                    flush=True,
                )
            for clients in arguments.clients:
                for row in measure(servers, clients, arguments.rounds, arguments.seconds):
                    print(json.dumps(row) if arguments.json else _line(row), flush=True)
    except (RaftnetError, OSError) as error:
        print(f"httpbench.py: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
