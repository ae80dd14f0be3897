"""Measure the CPU time of HTTP and SQS requests beside release 9d3394ca (0.3.0).

    python3 -m tests.web.long_cost [--loads sqs-send,...] [--clients 1,128] [--rounds 15]

It needs Linux and `wrk`. The web processes of both versions serve one cluster of this checkout, and
take turns. The CPU time is that of the web process and three nodes, per request, without the child
processes that write snapshots. costloads.lua has the loads. `.ci/measure web` judges the ratios.
"""

import argparse
import contextlib
import json
import statistics
import tempfile
import urllib.request
import uuid
from pathlib import Path
from typing import NamedTuple

from tests.support import launch, releases
from tests.support.timelimits import at_most
from tools.benchmarks.loads.wrk import run_wrk
from tools.processes import LocalCluster

RELEASE = next(each for each in releases.RELEASES if each.commit.startswith("9d3394c"))
SCRIPT = str(Path(__file__).with_name("costloads.lua"))
WAIT_S = 120.0  # only a guard against hanging
# The highest ratio of CPU times, by load and number of clients.
LIMITS = {
    "http-enqueue": {1: 1.05, 8: 1.05, 32: 1.0, 128: 0.80},
    "http-take": {1: 1.05, 128: 0.85},
    "http-lease": {1: 1.05, 128: 0.85},
    "sqs-send": {1: 1.05, 8: 1.05, 32: 0.65, 128: 0.55},
    "sqs-cycle": {1: 1.05, 128: 0.85},
    "sqs-long-poll": {1: 1.05, 128: 0.85},
}


class Run(NamedTuple):
    per_s: float
    cpu_us: float


def cpu_us(pids):
    """Return the CPU time of all threads of these processes."""
    total_ns = 0
    for pid in pids:
        for path in Path(f"/proc/{pid}/task").glob("*/schedstat"):
            with contextlib.suppress(OSError):  # the thread has ended
                total_ns += int(path.read_text().split()[0])
    return total_ns / 1000


def create_queue(web, name):
    request = urllib.request.Request(
        f"http://{web.address}/",
        json.dumps({"QueueName": name}).encode(),
        {"Content-Type": "application/x-amz-json-1.0", "X-Amz-Target": "AmazonSQS.CreateQueue"},
    )
    urllib.request.urlopen(request, timeout=WAIT_S).close()


def run_once(cluster, web, load, clients, seconds):
    pids = [web.pid, *(node.pid for node in cluster.nodes)]
    before = cpu_us(pids)
    report = run_wrk(
        f"http://{web.address}/", SCRIPT, clients, seconds, [load, load, str(uuid.uuid4())[:-12]]
    )
    return Run(report.per_s, (cpu_us(pids) - before) / report.requests)


def compare(release, load, clients, rounds):
    """Return the runs of this checkout and of the release, on a new cluster."""
    # With few clients the ratio is near its limit. Many short turns cancel more of the noise.
    seconds, rounds = (0.15, 5 * rounds) if clients <= 8 else (1, rounds)
    with (
        LocalCluster(3) as cluster,
        launch.Web(cluster) as new,
        launch.Web(cluster, root=release) as old,
    ):
        cluster.start(WAIT_S)
        runs = {new.start(): [], old.start(): []}
        if load.startswith("sqs"):
            create_queue(new, load)
        for number in range(rounds + 1):
            for web in list(runs)[:: 1 if number % 2 else -1]:
                runs[web].append(run_once(cluster, web, load, clients, seconds))
        return runs[new][1:], runs[old][1:]  # the first round warms up


def report(load, clients, ours, theirs):
    pairs = list(zip(ours, theirs, strict=True))
    rate_ratio = statistics.median(new.per_s / old.per_s for new, old in pairs)
    cpu_ratio = statistics.median(new.cpu_us / old.cpu_us for new, old in pairs)
    print(
        f"{load:14}{clients:4} clients: "
        f"{statistics.median(run.per_s for run in ours):7,.0f} requests/s (x{rate_ratio:.2f}), "
        f"{statistics.median(run.cpu_us for run in ours):5.0f} us each (x{cpu_ratio:.2f})",
        flush=True,
    )
    if clients in LIMITS[load]:
        at_most(
            f"{load} with {clients} clients, CPU time beside {RELEASE.commit}",
            cpu_ratio,
            LIMITS[load][clients],
            "times",
        )


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--loads", default=",".join(LIMITS), help="default: %(default)s")
    parser.add_argument("--clients", help="default: the numbers that have a limit")
    parser.add_argument("--rounds", type=int, default=15)
    options = parser.parse_args()
    loads = options.loads.split(",")
    if not LIMITS.keys() >= set(loads):
        parser.error(f"--loads: choose from {', '.join(LIMITS)}")
    with tempfile.TemporaryDirectory(prefix="raftnet-") as release:
        releases.unpack(RELEASE, release)
        for load in loads:
            counts = map(int, options.clients.split(",")) if options.clients else LIMITS[load]
            for clients in counts:
                report(load, clients, *compare(release, load, clients, options.rounds))


if __name__ == "__main__":
    main()
