"""`why`, the headline and the health check beside real writes, with random faults of real nodes.

    python3 -m unittest tests.report.long_health      # the gate's seeds
    python3 -m tests.report.long_health [--seed N] [--clusters N] [--worlds N]

This also checks the oracle of worlds.py. `--worlds` runs that many more of test_health.py's cases.
"""

import argparse
import asyncio
import contextlib
import io
import json
import random
import sys
import unittest

from raftnet import AsyncClient, Client
from raftnet.cli.commandline import main
from raftnet.client.core.unreachable import stay_silent
from raftnet.errors import RaftnetError
from raftnet.web.dashboard.headlines import finding_objects
from raftnet.web.observer.observer import Observer
from tests.report.test_health import WorldsCase
from tests.report.worlds import Fate, World
from tests.support import forks
from tools.processes import LocalCluster, free_ports, wait_until

setUpModule = forks.instead_of_starts

WAIT_S = 60.0
FAILING_WRITE_S = 2.0  # the time that a write gets if the oracle says that it fails
VOTERS = 3
# A leader without followers; a new leader; only a foreign node; a minority and a joining node.
CLUSTER_SEEDS = (12, 22, 19, 29)
WORLD_SEEDS = ()


def planned_world(seed: int) -> World:
    """Return the world in which a cluster ends up, once it has had time for an election. The first
    node is the leader before the faults."""
    chance = random.Random(seed)
    fates = chance.choices((Fate.FOLLOWING, Fate.SILENT, Fate.DEAD), (2, 1, 1), k=VOTERS)
    if Fate.FOLLOWING in fates:
        fates[fates.index(Fate.FOLLOWING)] = Fate.LEADING
    fates += chance.sample((Fate.JOINING, Fate.FOREIGN, Fate.DEAD), chance.randint(0, 2))
    listed = chance.sample(range(len(fates)), chance.randint(1, len(fates)))
    return World(fates, VOTERS, VOTERS, listed)


def why_is_green(servers: list[str]) -> bool:
    """Run `why`, whose exit status and findings must agree."""
    out = io.TextIOWrapper(io.BytesIO(), write_through=True)
    with contextlib.redirect_stdout(out), contextlib.redirect_stderr(io.StringIO()):
        status = main(["-s", ",".join(servers), "--json", "--timeout", "3", "why"])
    kinds = [finding["kind"] for finding in json.loads(out.buffer.getvalue())]
    assert ("all_well" in kinds) == (status == 0), (status, kinds)
    return status == 0


def write_succeeds(servers: list[str], timeout_s: float) -> bool:
    try:
        with Client(servers, timeout_s, nobody=stay_silent) as client:
            client.queue("probe").enqueue("written")
    except RaftnetError:
        return False
    return True


async def web_verdicts(servers: list[str]) -> tuple[bool, bool]:
    """Return whether a web process's headline and its health check say that the cluster serves."""
    async with AsyncClient(servers, WAIT_S) as client:
        observer = Observer(client)
        headline = finding_objects(await observer.look())[0]
        return headline["level"] != "now", (await observer.health()).serves


class RealNodesTest(WorldsCase):
    def test_real_clusters(self):
        for seed in CLUSTER_SEEDS:
            world = planned_world(seed)
            with self.subTest(seed=seed, world=world), LocalCluster(VOTERS) as cluster:
                self.check_cluster(cluster, world)

    def test_more_constructed_worlds(self):
        if WORLD_SEEDS:
            self.check_seeds(WORLD_SEEDS)

    def check_cluster(self, cluster, world):
        cluster.start(WAIT_S)
        wait_until(lambda: why_is_green(cluster.addresses), WAIT_S, "a healthy cluster is green")
        leader = cluster.leader(WAIT_S)
        members = sorted(cluster.nodes, key=lambda node: node is not leader)
        addresses = [node.address for node in members]
        addresses += [self.start_outsider(cluster, fate) for fate in world.fates[VOTERS:]]
        servers = [addresses[node] for node in world.listed]
        for node, fate in zip(members, world.fates):
            if fate is Fate.DEAD:
                node.kill()
            elif fate is Fate.SILENT:
                node.suspend()

        # At first the other nodes have not noticed the faults.
        is_serving, _ = asyncio.run(web_verdicts(servers))
        is_green = why_is_green(servers)
        expected = world.write_succeeds()
        if expected is not None:
            timeout_s = WAIT_S if expected else FAILING_WRITE_S
            self.assertEqual(write_succeeds(servers, timeout_s), expected)
        if not expected:
            self.assertEqual((is_green, is_serving), (False, False))
        wait_until(
            lambda: asyncio.run(web_verdicts(servers)) == (bool(expected),) * 2,
            WAIT_S,
            "the headline and the health check agree with the write",
        )

    def start_outsider(self, cluster, fate):
        address, nobody = (f"127.0.0.1:{port}" for port in free_ports(2))
        if fate is Fate.JOINING:
            cluster.add(address, [address, "--join", nobody]).start().wait_ready(WAIT_S)
        elif fate is Fate.FOREIGN:
            cluster.add(address, [address]).start().wait_ready(WAIT_S)
            self.assertTrue(write_succeeds([address], WAIT_S))  # clients pass over an empty node
        return address


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=random.randrange(10**9))
    parser.add_argument("--clusters", type=int, default=40)
    parser.add_argument("--worlds", type=int, default=50_000)
    options = parser.parse_args()
    print(f"seed {options.seed}", flush=True)
    CLUSTER_SEEDS = range(options.seed, options.seed + options.clusters)
    WORLD_SEEDS = range(options.seed, options.seed + options.worlds)
    unittest.main(argv=sys.argv[:1])
