#!/usr/bin/env python3
"""Measure a cluster: one JSON line, acknowledged and synced operations only.

`--local N` starts N nodes on free ports with their files in a temporary directory, measures, and
stops them; `-s` measures running ones. The load comes from this one process (benchload.py).
Machines are noisy: compare figures of one run, quote medians. What an operation is stands in
benchworks.py; its latency is that of the request frame it travelled in. With `--delay` there is a
line for each delay (benchdelay.py), and with `--versus-plain` one for each load (benchsecured.py).
`--work workers`, `backlog` and `snapshots` are in benchworkers.py, benchbacklog.py and
benchsnapshots.py, `--work tasks` in benchtasks.py, and `--shards` in benchshards.py.
"""

import argparse
import json
import os
import signal
import socket
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator

sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.abspath(__file__))))

from raftnet.cli import arguments as kinds
from raftnet.client.core.endpoint import SECRET_VARIABLE, URL_VARIABLE, Endpoint, endpoint_of
from raftnet.errors import MalformedError, RaftnetError
from raftnet.input.repeats import RepeatWarningParser
from tools.benchmarks.loads import (
    benchbacklog, benchshards, benchsnapshots, benchtasks, benchworkers)
from tools.benchmarks.loads.benchcheckouts import compare_rates
from tools.benchmarks.loads.benchdelay import (
    CLIENTS, MTU, OUTSTANDING, RUNS, measure_delays, parse_delays)
from tools.benchmarks.loads.benchjobs import NUMBER_BYTES
from tools.benchmarks.loads.benchload import measure
from tools.benchmarks.loads.benchsecured import check_rights, compare, measure_local
from tools.benchmarks.loads.benchworks import WITHOUT_BATCH, WORKS
from tools.network.emulatednetwork import MTU_MAX, MTU_MIN

_PAYLOAD = 100
_FILL = 1_000_000
_SHARDS_MAX = 16
# The workloads that consist of whole runs on new clusters, and the kinds of each.
_KINDS = {"workers": benchworkers.KINDS, "backlog": benchbacklog.KINDS,
          "snapshots": benchsnapshots.KINDS, "tasks": benchtasks.KINDS}
_SCALED = "snapshots", "tasks"

_DESCRIPTION = """\
Measure the throughput and latency of a cluster, and print the result as one
line of JSON. Only operations that were synced and acknowledged are counted.
"""
_EPILOG = """\
workloads:
  enq         enqueue
  deq         dequeue
  enq-deq     enqueue and dequeue alternately
  lease-ack   lease a message and acknowledge it, counted as one operation
  put         set a key
  get         read a key (linearizable)
  cas         set a key with compare-and-swap
  execute     run a transaction that acknowledges a message, enqueues a
              message and sets a key; messages are leased 100 at a time
  job         acknowledge a job with a result; jobs are leased 100 at a time
  workers     drain a queue of jobs that do nothing with worker processes;
              the kinds are work, work-prefetch, consume and consume-async,
              and on request task, task-keep (which stores results), and
              celery, dramatiq and huey, which need Redis
  tasks       tasks and workflows with stored results; the kinds are empty,
              lone, blocking, threads, flows, steps, large-steps and fan-out;
              add :auto for --prefetch auto, or :celery, :dramatiq or :dbos
              for another system; `--kinds all` runs every combination
  backlog     fill one queue, restart a node and drain the queue; reports
              memory, disk space and times; the kinds are plain and ttl
  snapshots   fixed amounts of work, with the snapshots that they cause; the
              kinds are put, lease-ack, keys, plain, ttl, traffic, replay,
              groups and fork (see raftnet/docs/internals/benchmarks.md)

examples:
  python3 tools/bench.py --local 3
  python3 tools/bench.py --local 3 --shards 3
  python3 tools/bench.py -s 127.0.0.1:5001 --clients 1 --outstanding 1
  python3 tools/bench.py --local 3 --work workers --against ../older
  python3 tools/bench.py --local 3 --work backlog --fill 100000 --idle 0
  python3 tools/bench.py --local 1 --work snapshots --kinds ttl --scale 0.1
"""


def reference() -> dict:
    """What this machine's disk and loopback give, to hold the figures against."""
    record = b"r" * 256
    with tempfile.TemporaryFile(dir=".") as file:
        times = []
        for _ in range(300):
            began = time.perf_counter()
            os.write(file.fileno(), record)
            os.fdatasync(file.fileno())
            times.append(time.perf_counter() - began)
    listener = socket.create_server(("127.0.0.1", 0))
    pid = os.fork()
    if pid == 0:
        sock, _ = listener.accept()
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := sock.recv(65536):
            sock.sendall(data)
        os._exit(0)
    with socket.create_connection(listener.getsockname()) as sock:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        trips = []
        for _ in range(2000):
            began = time.perf_counter()
            sock.sendall(record)
            sock.recv(65536)
            trips.append(time.perf_counter() - began)
    listener.close()
    os.waitpid(pid, 0)
    return {"fdatasync_ms": round(statistics.median(times) * 1000, 3),
            "loopback_round_trip_ms": round(statistics.median(trips) * 1000, 3)}


def _parser() -> argparse.ArgumentParser:
    parser = RepeatWarningParser(
        prog="bench.py", description=_DESCRIPTION, epilog=_EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter)
    where = parser.add_mutually_exclusive_group(required=not os.environ.get(URL_VARIABLE))
    where.add_argument("-s", "--servers", metavar="ADDRESS,...", type=kinds.servers,
                       help="addresses of a running cluster, or its raftnet:// URL (default: "
                       f"${URL_VARIABLE})")
    where.add_argument("--local", type=int, metavar="N", help="start N nodes on this machine and "
                       "measure them")
    where.add_argument("--reference", action="store_true", help="measure only this machine: an "
                       "fdatasync of 256 bytes and a loopback round trip")
    parser.add_argument("--work", choices=[*WORKS, *_KINDS], default="enq", metavar="WORKLOAD",
                        help="workload to measure; see below (default: %(default)s)")
    parser.add_argument("--clients", type=int, metavar="C", help="number of client connections, "
                        f"each with its own session (default: {CLIENTS}; with --delay, enough to "
                        "saturate the link); with --work workers: number of processes (default: "
                        f"{benchworkers.PROCESSES})")
    parser.add_argument("--outstanding", type=int, metavar="M", help="requests in flight per "
                        f"client (default: {OUTSTANDING}; with --delay, enough to saturate the "
                        "link)")
    parser.add_argument("--batch", type=int, default=1, metavar="B",
                        help="messages per request (default: %(default)s)")
    parser.add_argument("--payload", type=kinds.size, metavar="SIZE", help="message size in bytes "
                        f"(default: {_PAYLOAD}; with --work backlog, {benchbacklog.PAYLOAD})")
    parser.add_argument("--seconds", type=kinds.wait, default=5.0, metavar="TIME",
                        help="duration of the measurement, in seconds (default: %(default)s)")
    parser.add_argument("--warmup", type=kinds.wait, default=1.0, metavar="TIME",
                        help="warm-up time before the measurement, in seconds (default: "
                        "%(default)s)")
    parser.add_argument("--fill", type=int, metavar="MESSAGES",
                        help="number of messages to enqueue before the deq, lease-ack, execute, "
                        f"job, backlog and workers workloads (default: {_FILL}; with --work "
                        "workers, a few thousand)")
    parser.add_argument("--groups", type=int, metavar="N", help="with --work lease-ack: spread the "
                        "messages over this many groups")
    parser.add_argument("--subscribers", type=int, metavar="N", help="with --work enq: enqueue to "
                        "a topic with this many subscribers, and count the copies")
    parser.add_argument("--shards", type=int, metavar="N", help="with --local: give each of N "
                        "shards the same fixed load of enqueues, and print each leader's CPU time "
                        "per operation beside a single cluster's, from alternating runs; each "
                        f"shard has {benchshards.CLIENTS} clients, which send "
                        f"{benchshards.OUTSTANDING} requests {benchshards.ROUNDS_PER_S} times a "
                        "second")
    parser.add_argument("--delay", metavar="TIMES", help="measure on an emulated network, first "
                        "without delay and then with each of these one-way delays, such as "
                        "1ms,20ms,100ms; prints one line per delay; requires --local and root")
    parser.add_argument("--runs", type=int, metavar="R", help="with --delay, --versus-plain, "
                        "--shards, --against or a workload with kinds: report the median of this "
                        f"many runs (default: {RUNS}; with --work backlog or snapshots, 1)")
    parser.add_argument("--kinds", metavar="KIND,...", help="with --work workers, tasks, backlog "
                        "or snapshots: the kinds to measure, one line each; see below (default: "
                        "all of raftnet's)")
    parser.add_argument("--scale", type=float, default=1.0, metavar="FACTOR", help="with --work "
                        "snapshots or tasks: multiply the amounts of work by this (default: 1)")
    parser.add_argument("--against", metavar="DIRECTORY", help="with --local: also measure this "
                        "other checkout of raftnet, in alternating runs")
    parser.add_argument("--idle", type=kinds.wait, metavar="TIME", help="with --work backlog: "
                        "measure this checkout's nodes again this long after the drain; 0 skips "
                        f"that step (default: {benchbacklog.IDLE_S:g})")
    parser.add_argument("--mtu", type=kinds.size, default=MTU, metavar="SIZE", help="with --delay: "
                        "maximum packet size (default: %(default)s, as on loopback)")
    parser.add_argument("--send-buffer", type=kinds.size, default=0, metavar="SIZE", help="with "
                        "--delay: maximum size of the kernel's send buffers, the last value of "
                        "net.ipv4.tcp_wmem (default: the system's setting)")
    parser.add_argument("--secret", metavar="FILE", type=kinds.secret_file, help="connect as root "
                        "with this secret file; with --local, the nodes use it too (default: none "
                        f"with --local, otherwise the credential in ${URL_VARIABLE} or "
                        f"${SECRET_VARIABLE})")
    parser.add_argument("--token", action="store_true", help="with --local and --secret: connect "
                        "with a write token that has a prefix, not as root")
    parser.add_argument("--versus-plain", action="store_true", help="with --local: compare an "
                        "unsecured cluster with a secured one, accessed as root and with a "
                        "prefixed token, in alternating runs; prints one line each for 1 client, "
                        "64 clients and pipelined requests; requires --secret or openssl")
    parser.add_argument("--json", action="store_true", help="print JSON (this is already the "
                        "default)")
    return parser


def _set_defaults(arguments: argparse.Namespace) -> None:
    """Set the defaults that depend on the workload."""
    defaults = {"payload": _PAYLOAD, "fill": _FILL, "runs": RUNS} | {
        "workers": {"fill": None, "clients": benchworkers.PROCESSES,
                    "kinds": ",".join(benchworkers.OWN)},
        "tasks": {"kinds": ",".join(benchtasks.LOADS)},
        "backlog": {"payload": benchbacklog.PAYLOAD, "runs": 1, "idle": benchbacklog.IDLE_S,
                    "kinds": ",".join(benchbacklog.KINDS)},
        "snapshots": {"runs": 1, "kinds": ",".join(benchsnapshots.KINDS)}}.get(arguments.work, {})
    for name, default in defaults.items():
        if getattr(arguments, name) is None:
            setattr(arguments, name, default)


def _check_kinds(parser: argparse.ArgumentParser, arguments: argparse.Namespace) -> None:
    """Check the options of a workload with kinds, and split --kinds."""
    work = arguments.work
    if not arguments.local or sys.platform != "linux":
        parser.error(f"--work {work} needs --local N, and runs on Linux only")
    for name in ("outstanding", "batch", "seconds", "warmup", "delay", "secret", "versus_plain",
                 *{"workers": ["idle"], "backlog": ["clients"], "tasks": ["idle", "clients"],
                   "snapshots": ["idle", "clients"]}[work]):
        if getattr(arguments, name) != parser.get_default(name):
            parser.error(f"--{name.replace('_', '-')} cannot be used with --work {work}")
    arguments.kinds = list(_KINDS[work]) if arguments.kinds == "all" else arguments.kinds.split(",")
    for kind in arguments.kinds:
        if kind not in _KINDS[work]:
            parser.error(f"--kinds: unknown kind {kind!r}; choose from {', '.join(_KINDS[work])}")
    if work in _SCALED:
        if (arguments.fill, arguments.payload) != (_FILL, _PAYLOAD):
            parser.error(f"--fill and --payload cannot be used with --work {work}; use --scale")
        return
    least = (benchbacklog.MESSAGES_MIN if work == "backlog"
             else benchworkers.JOBS_PER_PROCESS_MIN * arguments.clients)
    if (arguments.fill or least) < least or arguments.payload < NUMBER_BYTES:
        parser.error(f"--work {work} needs a --fill of at least {least} messages, and a --payload "
                     f"of at least {NUMBER_BYTES} bytes")


def _check_against(parser: argparse.ArgumentParser, arguments: argparse.Namespace) -> None:
    """Check the options that go with --against."""
    if not arguments.local or (arguments.delay or arguments.secret or arguments.versus_plain
                               or arguments.shards):
        parser.error("--against needs --local N, and cannot be used with --delay, --secret, "
                     "--versus-plain or --shards")
    if not os.path.isfile(f"{arguments.against}/node.py"):
        parser.error(f"--against: {arguments.against!r} has no node.py; name the top directory of "
                     "a checkout")


def _check_shards(parser: argparse.ArgumentParser, arguments: argparse.Namespace) -> None:
    """Check the options of --shards, and set its default load."""
    if not 2 <= arguments.shards <= _SHARDS_MAX or not arguments.local or sys.platform != "linux":
        parser.error(f"--shards must be 2 to {_SHARDS_MAX}, needs --local N, and runs only on "
                     "Linux")
    for name in ("work", "subscribers", "delay", "token", "versus_plain"):
        if getattr(arguments, name) != parser.get_default(name):
            parser.error(f"--{name.replace('_', '-')} cannot be used with --shards")
    arguments.clients = arguments.clients or benchshards.CLIENTS
    arguments.outstanding = arguments.outstanding or benchshards.OUTSTANDING


def _check(parser: argparse.ArgumentParser, arguments: argparse.Namespace) -> None:
    """Exit 2 with a line for what makes no sense."""
    for name in ("local", "clients", "outstanding", "batch", "fill", "runs", "groups",
                 "subscribers"):
        if getattr(arguments, name) is not None and getattr(arguments, name) < 1:
            parser.error(f"--{name} must be 1 or more")
    if not 0 <= arguments.payload <= 1 << 20 or arguments.seconds <= 0 or arguments.warmup < 0:
        parser.error("--payload must be 0 to 1048576 bytes, --seconds must be above 0, and "
                     "--warmup must not be negative")
    if arguments.batch > 1 and arguments.work in WITHOUT_BATCH:
        parser.error(f"--batch cannot be used with --work {arguments.work}")
    if arguments.groups and (arguments.work != "lease-ack" or arguments.groups > arguments.fill):
        parser.error("--groups needs --work lease-ack, and must not be above --fill")
    if arguments.subscribers and (arguments.work != "enq" or arguments.delay):
        parser.error("--subscribers needs --work enq, and cannot be used with --delay")
    if arguments.token and not (arguments.local and arguments.secret and not arguments.delay):
        parser.error("--token needs --local N and --secret FILE, and cannot be used with --delay")
    if arguments.versus_plain and (not arguments.local or arguments.delay or arguments.token
                                   or arguments.clients or arguments.outstanding):
        parser.error("--versus-plain needs --local N and chooses its own loads: leave out "
                     "--clients, --outstanding, --token and --delay")
    if arguments.shards is not None:
        _check_shards(parser, arguments)
    if arguments.against is not None:
        _check_against(parser, arguments)
    if arguments.scale != 1 and (arguments.work not in _SCALED or not 0 < arguments.scale <= 10):
        parser.error(f"--scale {arguments.scale:g} needs --work snapshots or tasks, and must be "
                     "above 0 and at most 10")
    if arguments.work in _KINDS:
        _check_kinds(parser, arguments)
        return
    if (arguments.kinds, arguments.idle) != (None, None):
        parser.error("--kinds and --idle need --work workers or --work backlog; --kinds also goes "
                     "with --work snapshots or tasks")
    if not arguments.delay:
        arguments.clients = arguments.clients or CLIENTS
        arguments.outstanding = arguments.outstanding or OUTSTANDING
        return
    if not arguments.local or arguments.work != "enq":
        parser.error("--delay needs --local N, and measures --work enq only")
    if not MTU_MIN <= arguments.mtu <= MTU_MAX or arguments.send_buffer < 0:
        parser.error(f"--mtu must be {MTU_MIN} to {MTU_MAX} bytes, and --send-buffer must not be "
                     "negative")
    try:
        arguments.delay = parse_delays(arguments.delay)
    except MalformedError as error:
        parser.error(f"--delay: {error}")


def _results(arguments: argparse.Namespace) -> Iterator[dict]:
    endpoint_of(Endpoint(()), secret=arguments.secret)  # report a bad file before any node starts
    if arguments.reference:
        yield reference()
    elif arguments.work == "workers":
        yield from benchworkers.measure_workers(arguments)
    elif arguments.work == "tasks":
        yield from benchtasks.measure_tasks(arguments)
    elif arguments.work == "backlog":
        yield from benchbacklog.measure_backlog(arguments)
    elif arguments.work == "snapshots":
        yield from benchsnapshots.measure_snapshots(arguments)
    elif arguments.against:
        yield from compare_rates(arguments)
    elif arguments.delay:
        yield from measure_delays(arguments)
    elif arguments.versus_plain:
        yield from compare(arguments)
    elif arguments.shards:
        yield from benchshards.measure_shards(arguments)
    elif arguments.local:
        yield measure_local(arguments, arguments.secret, arguments.token)
    else:
        endpoint = endpoint_of(arguments.servers, secret=arguments.secret)
        check_rights(endpoint)
        yield measure(endpoint, [], arguments)


def main() -> int:
    """Exit 0 with a JSON line, or several; 1 where the cluster does not answer or there can be no
    emulated network; 2 wrong arguments."""
    parser = _parser()
    arguments = parser.parse_args()
    _set_defaults(arguments)
    _check(parser, arguments)
    try:
        for result in _results(arguments):
            print(json.dumps(result), flush=True)
    except (RaftnetError, OSError) as error:
        print(f"bench.py: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    return 0


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))     # clean up first
    sys.exit(main())
