#!/usr/bin/env python3
"""Simulate whole clusters, one a seed: the real node code on a simulated network, disk and clock.

Each seed is a cluster of real Replicas in one process: for 30 simulated seconds things go wrong
(crashes, power losses, cut and slow links, slow, hung, full and failing disks, stopped processes,
clocks at other speeds; members that come, go, move, are stopped, set and removed; emptied, damaged
and restored directories; followers that are away until they need a snapshot, and interrupted
installs), and after every event what must never happen is looked for. Then
everything heals, and a leader must be there, every client be answered, every node be where it
belongs, and no acknowledged message be lost, doubled or out of order. The same seed gives the same
course, to the bit, everywhere: its hash says so.
"""

import argparse
import dataclasses
import os
import subprocess
import sys
import time
import traceback
from collections import Counter

sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.abspath(__file__))))

from raftnet.cli.arguments import wait
from raftnet.cli.exitstatus import PIPE_CLOSED
from raftnet.errors import MalformedError
from tools.simulation.cluster import DURATION_MS, SimulatedCluster
from tools.simulation.invariants import InvariantError
from tools.simulation.jobinvariants import FEATURES
from tools.simulation.network import NetworkProfile
from tools.simulation.pagefiles import READ
from tools.simulation.sharded.store import STORE_DURATION_MS, SimulatedStore

_SIZES = (3, 5, 3, 5, 7)        # drawn by the seed, where --nodes does not say
# One seed in 32 does not use groups, limits, results, topics or schedules. These seeds also cover
# clusters without workers, and include those that .ci/run replays because they once failed.
_PLAIN_EVERY, _PLAIN_REMAINDER = 32, 2
# One seed in 4 has no tiny pages. The seeds above are among them, so that their runs stay the same.
_UNPAGED_EVERY = 4
_PROGRESS_S = 2.0
_LAST_EVENTS = 40
_DESCRIPTION = """\
Run the real node code on a simulated network, disk and clock, inject faults,
and check that the cluster behaves correctly. Each seed simulates one cluster.

The faults include crashes, power losses, paused processes and clock drift;
wall clocks that jump, and time zones that differ between nodes or are missing;
cut and slow links; slow, hung, full and failing disks; membership changes;
wiped, damaged and restored data directories; followers that fall so far behind
that they need a snapshot; interrupted snapshot transfers; and damage to the
page files that hold a backlog, or failures to write, sync or read them.

Safety invariants are checked after every event. At the end, all faults are
repaired. The cluster must then have a leader, reply to every client and bring
every node up to date. No acknowledged message may be lost, duplicated or
reordered.

With --shards, each seed simulates a sharded store whose slots keep moving,
while its nodes, movers and commands fail. Members and clock speeds stay fixed.

A seed produces exactly the same run on every machine. The trace hash in the
output lets you verify that.
"""
_EPILOG = """\
examples:
  python3 tools/simulate.py --seeds 100
  python3 tools/simulate.py --seed 7 --verbose
  python3 tools/simulate.py --shards 3 --seeds 20

Exit status: 0 if all checks passed, 1 if one failed, 2 for invalid arguments.
"""


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="simulate.py", description=_DESCRIPTION, epilog=_EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seed", type=int, metavar="N", help="seed to run, or the first seed with "
                        "--seeds (default: taken from the clock and printed)")
    parser.add_argument("--seeds", type=int, default=1, metavar="COUNT",
                        help="number of consecutive seeds to run (default: 1)")
    parser.add_argument("--steps", type=int, metavar="COUNT",
                        help="stop injecting faults after this many events (default: unlimited)")
    parser.add_argument("--seconds", type=wait, metavar="TIME",
                        help="how long to inject faults, in simulated seconds (default: "
                        f"{DURATION_MS // 1000}, or {STORE_DURATION_MS // 1000} with --shards)")
    parser.add_argument("--shards", type=int, metavar="N", help="simulate a store of N shards, "
                        "2 to 9, of 3 nodes each unless --nodes is given (default: one cluster)")
    parser.add_argument("--nodes", type=int, metavar="N", help="number of initial members, 1 to 9 "
                        "(default: 3, 5 or 7, depending on the seed)")
    parser.add_argument("--clients", type=int, metavar="N", help="number of clients that use "
                        "plain queues (default: 2 or 3, depending on the seed)")
    parser.add_argument("--workers", type=int, metavar="N", help="number of additional clients "
                        "that use leases, retries, keys, transactions, groups, limits, results, "
                        "topics and schedules, and that cancel, promote and list messages "
                        "(default: depends on the seed)")
    parser.add_argument("--profile", metavar="WORDS", help="network profile in tc netem syntax, "
                        'such as "delay 1000ms 50ms reorder 8%% corrupt 5%% duplicate 2%% loss '
                        '5%%" (default: depends on the seed)')
    parser.add_argument("--tiny-pages", action="store_true", help="page message bodies to page "
                        "files in every seed (default: in three of four seeds)")
    parser.add_argument("--verbose", action="store_true", help="print every event")
    return parser


def _commit() -> str:
    """The commit that a failure belongs to."""
    here = os.path.dirname(os.path.abspath(__file__))
    try:
        found = subprocess.run(["git", "-C", here, "rev-parse", "--short", "HEAD"],
                               capture_output=True, text=True, check=False)
    except OSError:
        return "unknown"
    return found.stdout.strip() or "unknown"


class Campaign:
    """Many seeds: what they did, and which failed."""

    def __init__(self, arguments: argparse.Namespace, network: NetworkProfile | None):
        self._arguments = arguments
        self._network = network
        self._began = time.monotonic()
        self._told = self._began
        self.failed: list[int] = []
        self.done = 0
        self.simulated_ms = 0
        self.events = 0
        self.elections = 0
        self.entries = 0
        self.faults: Counter[str] = Counter()
        self.used: Counter[str] = Counter()
        self.used_all = 0           # runs that used each of the FEATURES
        self.paging: Counter[str] = Counter()
        self.paged = 0              # runs that wrote pages and read them back
        self.memory: Counter[str] = Counter()
        self.short = 0              # runs that were short of memory
        self.stuck = 0              # runs that left no quorum of whole nodes: liveness not asked

    def run(self, seed: int) -> None:
        """One seed, and a line where it failed or is the only one."""
        arguments = self._arguments
        network = self._network and NetworkProfile(**{
            name: getattr(self._network, name) for name in NetworkProfile.__slots__})
        count = arguments.nodes or _SIZES[seed % len(_SIZES)]
        with_jobs = seed % _PLAIN_EVERY != _PLAIN_REMAINDER and arguments.workers != 0
        clients = arguments.clients or (2 if with_jobs else 3)      # jobs bring more workers
        tiny_pages = arguments.tiny_pages or seed % _UNPAGED_EVERY != _PLAIN_REMAINDER
        cluster = SimulatedCluster(seed, count, clients, network=network,
                                   echo=print if arguments.verbose else None,
                                   workers=arguments.workers, with_jobs=with_jobs,
                                   tiny_pages=tiny_pages, with_memory=True, with_bad_sectors=True)
        violation = self._violation(cluster, DURATION_MS)
        self._count(cluster)
        self.used.update(cluster.job_invariants.used)
        self.used_all += all(cluster.job_invariants.used[name] for name in FEATURES)
        self.paged += cluster.paging_counts[READ] > 0
        self.memory.update(cluster.memory.counts)
        self.short += bool(cluster.memory.counts)
        self.stuck += cluster.is_stuck
        if violation:
            self._tell_failure(seed, cluster, violation,
                               f"{count} nodes, faults: {_counted(cluster.faults.counts)}")
        elif arguments.seeds == 1:
            print(f"seed {seed}: clean. {count} nodes, {cluster.scheduler.now_ms / 1000:.1f} "
                  f"simulated seconds, {cluster.scheduler.happened} events, "
                  f"{cluster.invariants.elections} elections, "
                  f"{cluster.invariants.highest_commit} entries, "
                  f"trace {cluster.trace.hash:08x}")
            self._tell_course(cluster)

    def run_store(self, seed: int) -> None:
        """Run one seed of a sharded store, and print its result if it fails or is the only one."""
        arguments = self._arguments
        store = SimulatedStore(seed, arguments.shards, arguments.nodes or 3,
                               network=self._network and dataclasses.replace(self._network),
                               echo=print if arguments.verbose else None,
                               tiny_pages=arguments.tiny_pages or seed % 2 == 1,
                               loses_shards=seed % 4 < 2)
        violation = self._violation(store, STORE_DURATION_MS)
        for shard in store.shards:
            self._count(shard)
        self.used.update(store.used)
        if violation:
            self._tell_failure(seed, store, violation, _counted(store.used))
        elif arguments.seeds == 1:
            print(f"seed {seed}: clean. {arguments.shards} shards, "
                  f"{store.scheduler.now_ms / 1000:.1f} simulated seconds, {self.events} events, "
                  f"trace {store.trace.hash:08x}\n  faults: {_counted(self.faults) or 'none'}\n"
                  f"  used: {_counted(store.used)}")

    def _violation(self, simulated, default_ms: int) -> str:
        """Run a cluster or a store; "" where nothing is wrong."""
        arguments, violation = self._arguments, ""
        try:
            simulated.run(int(arguments.seconds * 1000) if arguments.seconds else default_ms,
                          arguments.steps)
        except BrokenPipeError:
            raise                       # who reads --verbose has seen enough
        except Exception as error:      # whatever it is: the program may not do that
            violation = _describe(error)
            if arguments.verbose:
                traceback.print_exception(error)
        self.done += 1
        self.simulated_ms += simulated.scheduler.now_ms
        self.events += simulated.scheduler.happened
        return violation

    def _count(self, cluster: SimulatedCluster) -> None:
        self.elections += cluster.invariants.elections
        self.entries += cluster.invariants.highest_commit
        self.faults.update(cluster.faults.counts)
        self.paging.update(cluster.paging_counts)

    def _tell_course(self, cluster: SimulatedCluster) -> None:
        network = cluster.profile.network
        print(f"  faults: {_counted(cluster.faults.counts) or 'none'}")
        print(f"  used: {_counted(cluster.job_invariants.used) or 'only plain queues and keys'}")
        print(f"  paging: {_counted(cluster.paging_counts) or 'none'}")
        print(f"  network: delay {network.delay_ms} ms +- {network.jitter_ms} ms at the end of the "
              f"run; frames: {_counted(cluster.network.counts)}")

    def _tell_failure(self, seed: int, cluster, violation: str, course: str):
        self.failed.append(seed)
        print(f"seed {seed}: VIOLATION after {cluster.scheduler.now_ms / 1000:.3f} simulated "
              f"seconds, commit {_commit()}: {violation}")
        print(f"  {course}; the last events:")
        for line in cluster.trace.last(_LAST_EVENTS):
            print(f"  {line}")
        again = " ".join([f"--seed {seed}", *_options(self._arguments)])
        print(f"  to replay with every event: python3 tools/simulate.py {again} --verbose")

    def tell_progress(self) -> None:
        """A line now and then while many seeds run."""
        now = time.monotonic()
        if now - self._told >= _PROGRESS_S and sys.stderr.isatty():
            self._told = now
            print(f"\r{self.done} of {self._arguments.seeds} seeds, "
                  f"{self.simulated_ms / 3_600_000:.2f} simulated hours, {self.elections} "
                  f"elections, {len(self.failed)} failed ", end="", file=sys.stderr, flush=True)

    def tell_sum(self) -> None:
        """The last line."""
        seconds = time.monotonic() - self._began
        if sys.stderr.isatty():
            print(file=sys.stderr)
        hours = self.simulated_ms / 3_600_000
        print(f"{self.done} seeds in {seconds:.0f} s: {hours:.2f} simulated hours, "
              f"{self.events} events, {self.elections} elections, {self.entries} entries; "
              f"faults: {_counted(self.faults)}")
        if self._arguments.shards:
            print(f"in all: {_counted(self.used + self.paging)}")
        else:
            print(f"{self.used_all} seeds used all of groups, limits, results, topics and "
                  f"schedules; in all: {_counted(self.used) or 'none'}")
            print(f"{self.paged} seeds read paged messages; in all: "
                  f"{_counted(self.paging) or 'none'}")
            print(f"{self.short} seeds ran short of memory; in all: "
                  f"{_counted(self.memory) or 'none'}")
        verdict = (f"{len(self.failed)} FAILED: {' '.join(map(str, self.failed))}" if self.failed
                   else "no violation")
        if self.stuck:
            print(f"{self.stuck} seeds left no quorum of intact nodes or no copy of a message, so "
                  "only safety was checked for them")
        print(f"{verdict}; {seconds / max(1, self.done):.2f} s per seed")


def _describe(error: Exception) -> str:
    """The invariant's own words; else what the program stumbled over, and where."""
    if isinstance(error, InvariantError):
        return str(error)
    where = traceback.extract_tb(error.__traceback__)[-1]
    text = f": {error}" if str(error) else ""
    return (f"{type(error).__name__} in {os.path.relpath(where.filename)}, line "
            f"{where.lineno}{text}")


def _counted(counts: dict[str, int]) -> str:
    return ", ".join(f"{name} {count}" for name, count in sorted(counts.items()) if count)


def _options(arguments: argparse.Namespace) -> list[str]:
    """What must be said again for the same course."""
    words = []
    for name in ("steps", "nodes", "clients", "workers", "shards", "seconds"):
        if getattr(arguments, name) is not None:
            words.append(f"--{name} {getattr(arguments, name)}")
    if arguments.tiny_pages:
        words.append("--tiny-pages")
    if arguments.profile:
        words.append(f"--profile '{arguments.profile}'")
    return words


def main() -> int:
    """Exit 0 without a violation, 1 with one, 2 for wrong arguments, 141 for a closed pipe."""
    parser = _parser()
    arguments = parser.parse_args()
    if (arguments.seeds < 1 or arguments.seconds is not None and arguments.seconds <= 0
            or arguments.clients is not None and arguments.clients < 1):
        parser.error("--seeds, --clients and --seconds must be above 0")
    if arguments.nodes is not None and not 1 <= arguments.nodes <= 9:
        parser.error(f"--nodes must be 1 to 9, not {arguments.nodes}")
    if arguments.shards is not None and not 2 <= arguments.shards <= 9:
        parser.error(f"--shards must be 2 to 9, not {arguments.shards}")
    if arguments.shards and (arguments.clients, arguments.workers) != (None, None):
        parser.error("a sharded store has its own clients: omit --clients and --workers")
    try:
        network = NetworkProfile.parse(arguments.profile) if arguments.profile else None
    except MalformedError as error:
        parser.error(f"--profile: {error}")
    first = arguments.seed if arguments.seed is not None else time.time_ns() // 1000 % 1_000_000_000
    if arguments.seeds > 1:
        print(f"seeds {first} to {first + arguments.seeds - 1}", flush=True)
    campaign = Campaign(arguments, network)
    try:
        for seed in range(first, first + arguments.seeds):
            (campaign.run_store if arguments.shards else campaign.run)(seed)
            campaign.tell_progress()
    except KeyboardInterrupt:
        print(file=sys.stderr)
    except BrokenPipeError:
        # The interpreter would complain once more at its end.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return PIPE_CLOSED
    if arguments.seeds > 1:
        campaign.tell_sum()
    return 1 if campaign.failed else 0


if __name__ == "__main__":
    sys.exit(main())
