"""Measure SQS calls to `raftnet web` and to moto's server, under the same load from boto3.

In each round the clients send messages to a standard queue, one per call, and then receive and
delete each of them. The servers take turns, so that a busy machine affects both alike.
"""

import argparse
import contextlib
import functools
import importlib
import importlib.metadata
import os
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Executor, ProcessPoolExecutor, ThreadPoolExecutor
from typing import Any, NamedTuple

from raftnet.cli import arguments as kinds
from raftnet.errors import RaftnetError
from tests.support import launch
from tools.benchmarks.loads.benchusage import total_cpu_s
from tools.processes import HOST, LocalCluster, free_ports, port_is_taken, wait_until

CLIENTS = (1, 32)
_PROCESSES = 2  # boto3 needs so much CPU time that one process would limit the load
_START_S = 60.0
_PROGRAM = "python3 -m tests.web.sqs.long_beside_moto"
_MOTO = (
    "import logging, moto.server; logging.getLogger('werkzeug').setLevel('ERROR'); "
    "moto.server.main()"
)
_DESCRIPTION = """\
Compare `raftnet web` in front of three nodes with moto's server, using boto3.
Everything runs on this machine, which must run Linux. The exit status is 0 only
if raftnet is ahead in every figure. Needs: pip install boto3 'moto[server]'
"""


class Server(NamedTuple):
    """A server that is measured, with all of its processes."""

    name: str
    url: str
    pids: list[int]


class Figures(NamedTuple):
    """The results of a round. A pair is a ReceiveMessage and a DeleteMessage."""

    sends_per_s: float
    pairs_per_s: float
    send_cpu_ms: float  # of the server, for one call
    pair_cpu_ms: float  # the same: half of that for a pair


@contextlib.contextmanager
def _raftnet() -> Iterator[Server]:
    with LocalCluster(3).start() as cluster, launch.Web(cluster).start() as web:
        yield Server(
            "raftnet",
            f"http://{web.address}",
            [each.pid for each in (*cluster.nodes, web) if each.pid is not None],
        )


@contextlib.contextmanager
def _moto() -> Iterator[Server]:
    (port,) = free_ports(1)
    with subprocess.Popen(
        [sys.executable, "-c", _MOTO, "-H", HOST, "-p", str(port)],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
    ) as process:
        try:
            wait_until(lambda: port_is_taken(f"{HOST}:{port}"), _START_S, "moto listens")
            yield Server(
                f"moto {importlib.metadata.version('moto')}", f"http://{HOST}:{port}", [process.pid]
            )
        finally:
            process.kill()


# --- the clients, in processes of their own


def _end_on_signals() -> None:
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.SIG_DFL)


@functools.cache
def _client(url: str) -> Any:
    boto3, config = map(importlib.import_module, ("boto3", "botocore.config"))
    return boto3.Session("x", "y", region_name="us-east-1").client(
        "sqs", endpoint_url=url, config=config.Config(max_pool_connections=max(CLIENTS))
    )


def _create(url: str) -> str:
    return str(_client(url).create_queue(QueueName="bench")["QueueUrl"])


def _delete(url: str, queue: str) -> None:
    _client(url).delete_queue(QueueUrl=queue)


def _send(sqs: Any, queue: str, body: str) -> str:
    sqs.send_message(QueueUrl=queue, MessageBody=body)
    return body


def _take(sqs: Any, queue: str, _: str) -> str:
    """Receive and delete one message, and return its body."""
    (message,) = sqs.receive_message(QueueUrl=queue, WaitTimeSeconds=10)["Messages"]
    sqs.delete_message(QueueUrl=queue, ReceiptHandle=message["ReceiptHandle"])
    return str(message["Body"])


def _run_clients(
    step: Callable[..., str], url: str, queue: str, threads: int, bodies: list[str]
) -> list[str]:
    with ThreadPoolExecutor(threads) as pool:
        return list(pool.map(functools.partial(step, _client(url), queue), bodies))


# --- measuring


def _round(pools: list[Executor], server: Server, clients: int, count: int) -> Figures:
    bodies, pools = [f"{number:0100}" for number in range(count)], pools[:clients]
    queue = pools[0].submit(_create, server.url).result()
    rates, cpu_ms = [], []
    for step, calls in ((_send, count), (_take, 2 * count)):
        began, cpu_s = time.perf_counter(), total_cpu_s(server.pids)
        parts = [
            pool.submit(
                _run_clients,
                step,
                server.url,
                queue,
                clients // len(pools),
                bodies[at :: len(pools)],
            )
            for at, pool in enumerate(pools)
        ]
        found = [body for part in parts for body in part.result()]
        rates.append(count / (time.perf_counter() - began))
        cpu_ms.append(1000 * (total_cpu_s(server.pids) - cpu_s) / calls)
        # moto sometimes delivers one message to two clients at once.
        if server.name == "raftnet" and sorted(found) != bodies:
            raise RaftnetError("raftnet has lost or repeated a message")
    pools[0].submit(_delete, server.url, queue).result()
    return Figures(rates[0], rates[1], cpu_ms[0], cpu_ms[1])


def measure(
    pools: list[Executor], servers: list[Server], clients: int, rounds: int, count: int
) -> list[Figures]:
    """Return the medians of each server. An additional first round warms everything up."""
    found: dict[str, list[Figures]] = {server.name: [] for server in servers}
    for number in range(rounds + 1):
        for server in servers[:: 1 if number % 2 else -1]:
            found[server.name].append(_round(pools, server, clients, count))
    return [
        Figures(*map(statistics.median, zip(*each[1:], strict=True))) for each in found.values()
    ]


def is_ahead(ours: Figures, theirs: Figures) -> bool:
    """Return whether the first server is better in every figure."""
    return (
        ours.sends_per_s > theirs.sends_per_s
        and ours.pairs_per_s > theirs.pairs_per_s
        and ours.send_cpu_ms < theirs.send_cpu_ms
        and ours.pair_cpu_ms < theirs.pair_cpu_ms
    )


def _compare(rounds: int, count: int) -> bool:
    """Print the table, and return whether raftnet is ahead in all of it."""
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(_raftnet()), stack.enter_context(_moto())]
        pools: list[Executor] = [
            stack.enter_context(ProcessPoolExecutor(1, initializer=_end_on_signals))
            for _ in range(_PROCESSES)
        ]
        print(
            "| clients | server | sends/s | receive-and-delete pairs/s | CPU time per send "
            "| per receive or delete |\n|---|---|---|---|---|---|",
            flush=True,
        )
        verdicts = []
        for clients in CLIENTS:
            found = measure(pools, servers, clients, rounds, count)
            for server, each in zip(servers, found, strict=True):
                print(
                    f"| {clients} | {server.name} | {each.sends_per_s:,.0f} | "
                    f"{each.pairs_per_s:,.0f} | {each.send_cpu_ms:.2f} ms | "
                    f"{each.pair_cpu_ms:.2f} ms |",
                    flush=True,
                )
            verdicts.append(is_ahead(*found))
    return all(verdicts)


def main() -> int:
    """Return 0 if raftnet is ahead, 1 if it is not or a server fails, 2 for wrong arguments."""
    parser = argparse.ArgumentParser(
        prog=_PROGRAM,
        description=_DESCRIPTION,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "--rounds",
        type=kinds.positive,
        default=5,
        metavar="N",
        help="report the median of this many rounds (default: %(default)s)",
    )
    parser.add_argument(
        "--messages",
        type=kinds.positive,
        default=128,
        metavar="N",
        help="messages in each round; moto is slower with a longer queue (default: %(default)s)",
    )
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # cleans up as Ctrl-C does
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    try:
        for package in ("boto3", "moto", "flask"):
            importlib.metadata.version(package)
        if _compare(arguments.rounds, arguments.messages):
            return 0
        problem = "raftnet is not ahead in every figure"
    except importlib.metadata.PackageNotFoundError as error:
        problem = f"{error.name} is not installed: run pip install boto3 'moto[server]'"
    except (RaftnetError, OSError) as error:
        problem = str(error)
    except KeyboardInterrupt:
        return 130
    print(f"{_PROGRAM}: {problem}", file=sys.stderr)
    return 1


if __name__ == "__main__":
    sys.exit(main())
