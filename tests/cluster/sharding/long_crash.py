"""Two shards of three nodes under load, while names move and processes are killed with SIGKILL.

    python3 -m tests.cluster.sharding.long_crash [--seed N] [--seconds S]

Each round moves all names to the other shard. Between PACK and DROP it kills the command, the mover
or one or both leaders. A slow machine makes the run longer, but leaves out no kill. Needs Linux.
"""

import argparse
import asyncio
import contextlib
import itertools
import os
import random
import re
import signal
import subprocess
import threading
import time
from collections import Counter
from pathlib import Path

from raftnet import shards
from raftnet.client import AsyncClient, Client, StateRefusedError
from tests.support import launch
from tests.support.load import LoadThread
from tests.support.stores import WAIT_S, store_of
from tools.processes import ROOT, wait_until

QUEUES = ("single", "stream", "task0", "task1", "task2")
NAMES = [name.encode() for name in (*QUEUES, "jobs", "counter", "lock", "ballast")]
VICTIMS = ("command", "mover", "source leader", "target leader", "both leaders")
MOVES_MIN = 2 * len(VICTIMS)
_PAUSE_S = 0.02


def square(message):
    """The job of the pool."""
    return message.json() ** 2


def _movers(cluster):
    return {
        pid
        for node in cluster.nodes
        for pid in re.findall(r"started the mover, process (\d+)", node.log_text())
    }


class Load(LoadThread):
    """A thread that calls a function of its client until it is stopped."""

    def __init__(self, name, function, addresses, stop):
        super().__init__(name, stop)
        self._function, self._addresses = function, addresses

    def work(self):
        with Client(self._addresses, WAIT_S) as client:
            self._function(client)


class Run:
    """One run on a formed store."""

    def __init__(self, clusters, client, chance):
        self.counts = Counter()
        self._clusters, self._client, self._chance = clusters, client, chance
        self._stop = threading.Event()
        self._sent = {name: [] for name in QUEUES}  # (id, number)
        self._taken = []  # from the queue "single"
        self._jobs, self._increments, self._fences = {}, [], []

    # --- the load

    def _numbers(self):
        for number in itertools.count():
            if self._stop.wait(_PAUSE_S):
                return
            yield number

    def _single(self, client):
        queue = client.queue("single")
        for number in self._numbers():
            self._sent["single"].append((queue.enqueue(json=number), number))
            if number % 2:
                message = queue.dequeue(lease_s=600)
                self._taken.append((message.id, message.json()))
                assert not message.ack()

    def _stream(self, client):
        lines = (
            str(10 * number + each) if each < 10 else None  # None sends what there is
            for number in self._numbers()
            for each in range(11)
        )
        ids = client.queue("stream").enqueue_stream(lines)
        self._sent["stream"] += zip(filter(None, ids), itertools.count())

    def _tasks(self, client):
        async def task(queue, sent):
            while not self._stop.is_set():
                sent.append((await queue.enqueue(json=len(sent)), len(sent)))
                await asyncio.sleep(2 * _PAUSE_S)

        async def run():
            async with AsyncClient(client.servers, WAIT_S) as shared:
                await asyncio.gather(
                    *(task(shared.queue(name), self._sent[name]) for name in QUEUES[2:])
                )

        asyncio.run(run())

    def _submit(self, client):
        for number in self._numbers():
            job = client.queue("jobs").submit(json=number)
            assert job.result(WAIT_S) == number**2
            self._jobs[job.id] = number

    def _count(self, client):
        for _ in self._numbers():
            item = client.kv_get("counter")
            with contextlib.suppress(StateRefusedError):
                client.kv_cas("counter", item.value, str(int(item.value) + 1))
                self._increments.append(int(item.value) + 1)

    def _lock(self, client):
        for _ in self._numbers():
            with client.lock("lock", ttl_s=WAIT_S) as held:
                self._fences += held.number, held.number  # another holder would come between
                time.sleep(_PAUSE_S)
                assert self._fences[-1] == held.number

    # --- the faults

    def run(self, seconds):
        client, addresses = self._client, [cluster.addresses for cluster in self._clusters]
        client.kv_put("counter", "0")
        client.queue("ballast").enqueue_many([bytes([each]) * 100_000 for each in range(20)])
        shards.move(client, NAMES, 1)
        functions = (
            self._single,
            self._stream,
            self._tasks,
            self._submit,
            self._count,
            self._count,
            self._lock,
            self._lock,
        )
        with contextlib.ExitStack() as stack:
            pool = stack.enter_context(
                subprocess.Popen(
                    launch.command(
                        self._clusters[1].addresses,
                        "work",
                        "-q",
                        "jobs",
                        "tests.cluster.sharding.long_crash:square",
                        "--processes=2",
                        "--quiet",
                        f"--lease={WAIT_S}",
                    ),
                    cwd=ROOT,
                )
            )
            stack.callback(pool.terminate)
            threads = [
                Load(function.__name__, function, addresses[place % 2], self._stop)
                for place, function in enumerate(functions)
            ]
            for thread in threads:
                thread.start()
                stack.callback(thread.end)
            end = time.monotonic() + seconds
            while not self._stop.is_set() and (
                time.monotonic() < end or self.counts["moves"] < MOVES_MIN
            ):
                self._round(self.counts["moves"])
                self._stop.wait(self._chance.uniform(0.5, 2.0))
            assert pool.poll() is None, "the pool has exited"
        for thread in threads:
            if thread.error:
                raise thread.error
        self._judge()

    def _round(self, number):
        source, target = self._clusters[::-1] if number % 2 else self._clusters
        victim, seen = VICTIMS[number % len(VICTIMS)], _movers(source)
        words = "shards", "move", *map(os.fsdecode, NAMES), "--to", (number + 1) % 2 + 1
        with subprocess.Popen(
            launch.command(target.addresses, f"--timeout={WAIT_S}", *words),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
        ) as process:
            started = wait_until(lambda: _movers(source) - seen, WAIT_S, "the mover starts")
            self._kill(victim, process, int(started.pop()), source, target)
            _, err = process.communicate(timeout=WAIT_S)
            assert process.returncode in (0, -signal.SIGKILL), err
        for cluster in self._clusters:
            cluster.start(WAIT_S)
        wait_until(
            lambda: not any(row["moving"] for row in shards.table(self._client)),
            WAIT_S,
            "the move completes",
        )
        assert set(shards.where(self._client, NAMES)) == {words[-1]}
        self.counts["moves"] += 1

    def _kill(self, victim, process, mover, source, target):
        """Stop the mover at a random point, so that the kill comes before its DROP."""
        time.sleep(self._chance.uniform(0, 0.15))
        with contextlib.suppress(ProcessLookupError):
            os.kill(mover, signal.SIGSTOP)
        is_moving = any(row["moving"] for row in shards.table(self._client))
        self.counts["kills between PACK and DROP"] += is_moving
        self.counts[f"kills of {victim}"] += 1
        if victim == "command":
            process.kill()
        for cluster, name in ((source, "source leader"), (target, "target leader")):
            if victim in (name, "both leaders"):
                cluster.leader(WAIT_S).kill()
        with contextlib.suppress(ProcessLookupError):
            os.kill(mover, signal.SIGKILL if victim == "mover" else signal.SIGCONT)

    # --- the verdict

    def _judge(self):
        client = self._client
        for name, sent in self._sent.items():
            found = [
                (message.id, message.json())
                for piece in client.queue(name).dequeue_pieces()
                for message in piece
            ]
            assert sent and (self._taken if name == "single" else []) + found == sent, name
            assert sent == sorted(sent), f"the ids of {name} do not rise"
            self.counts["messages"] += len(sent)
        assert self._jobs and not client.queue("jobs").describe().held_bytes
        total = int(client.kv_get("counter").value)
        assert total and sorted(self._increments) == list(range(1, total + 1))
        assert self._fences and self._fences[::2] == sorted(set(self._fences))
        assert [each.data[0] for each in client.queue("ballast").dequeue_many(99)] == [*range(20)]
        assert self.counts["kills between PACK and DROP"] >= len(VICTIMS), self.counts
        self.counts.update(jobs=len(self._jobs), increments=total, locks=len(self._fences) // 2)
        for cluster in self._clusters:
            assert len(cluster.wait_settled(WAIT_S)) == 3  # it compares the digests
            for path in Path(cluster.directory).glob("*.log"):
                assert "Traceback" not in path.read_text("utf-8", "replace"), path


def main():
    """Run the test once."""
    parser = argparse.ArgumentParser(
        prog="python3 -m tests.cluster.sharding.long_crash", description=__doc__.split("\n")[0]
    )
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    parser.add_argument("--seconds", type=float, default=60)
    arguments = parser.parse_args()
    print(f"seed {arguments.seed}", flush=True)
    with (
        store_of(2, 3, arguments=("--snapshot-after", "4M")) as clusters,
        Client(clusters[0].addresses, WAIT_S) as client,
    ):
        run = Run(clusters, client, random.Random(arguments.seed))
        try:
            run.run(arguments.seconds)
        except Exception:
            print("FAILED; the logs are in", *(cluster.keep() for cluster in clusters), flush=True)
            raise
    print("passed; " + ", ".join(f"{name}: {count}" for name, count in sorted(run.counts.items())))


if __name__ == "__main__":
    main()
