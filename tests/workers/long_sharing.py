"""One client for everybody: threads of this process and of forked children, while leaders die.

Producers enqueue one by one, in batches, as streams and in transactions; consumers dequeue, lease
and acknowledge, and move messages in transactions; watchers follow the keys that producers set. In
the end every message was taken exactly once, and every watcher was told of every key.
`python3 -m tests.workers.long_sharing` is the long form.
"""

import argparse
import collections
import itertools
import os
import sys
import tempfile
import threading
import time
import traceback
import warnings
from concurrent.futures import ThreadPoolExecutor

from raftnet.client import Client
from raftnet.client.watching import PREFIX, watch
from tools.processes import LocalCluster, NodeProcess

WAIT_S = 1.0
LIMIT_S = 120.0


class Users:
    """The threads of one process. In the end `path` has what they took, a line a message."""

    def __init__(self, client: Client, number: int, count: int, path: str):
        self._client = client
        self._number = number
        self._count = count  # messages of each producer
        self._path = path
        self._taken: list[str] = []
        self._done = threading.Event()

    def run(self) -> None:
        """All at once; raises what any of them raised."""
        produce = [self._one_by_one, self._batches, self._stream, self._transactions]
        consume = [self._dequeue, self._lease, self._move]
        with ThreadPoolExecutor(32) as threads:
            producers = [
                threads.submit(work, f"{self._number}.{place}")
                for place, work in enumerate(produce * 3)
            ]
            others = [threads.submit(work) for work in consume * 6 + [self._watch] * 2]
            for future in producers:
                future.result(LIMIT_S)
            self._client.kv_put(f"end {self._number}", "x")
            self._done.set()
            for future in others:
                future.result(LIMIT_S)
        with open(self._path, "w", encoding="utf-8") as file:
            file.writelines(f"{text}\n" for text in self._taken)

    def _texts(self, name: str) -> list[str]:
        return [f"{name}.{number}" for number in range(self._count)]

    # --- producers

    def _one_by_one(self, name: str) -> None:
        for text in self._texts(name):
            self._client.queue("in").enqueue(text)

    def _batches(self, name: str) -> None:
        for batch in itertools.batched(self._texts(name), 10):
            self._client.queue("in").enqueue_batch(batch)

    def _stream(self, name: str) -> None:
        assert len(self._client.queue("in").enqueue_many(self._texts(name))) == self._count

    def _transactions(self, name: str) -> None:
        for text in self._texts(name):
            self._client.execute(
                [
                    {"enqueue": "in", "messages": [text]},
                    {"put": f"key {self._number} {text}", "value": text},
                ]
            )

    # --- consumers: until the producers are done and nothing comes any more

    def _take(self, messages: list) -> bool:
        self._taken += [message.text for message in messages]
        return bool(messages) or not self._done.is_set()

    def _dequeue(self) -> None:
        while self._take(self._client.queue("in").dequeue_many(3, WAIT_S)):
            pass

    def _lease(self) -> None:
        messages = None
        while messages is None or self._take(messages):
            messages = self._client.queue("in").lease(LIMIT_S, 3, WAIT_S)
            if messages:
                self._client.ack([message.receipt for message in messages])

    def _move(self) -> None:
        messages = None
        while messages or not self._done.is_set():
            messages = self._client.queue("in").lease(LIMIT_S, 3, WAIT_S)
            if messages:
                self._client.execute(
                    [
                        {"ack": [message.receipt for message in messages]},
                        {"enqueue": "out", "messages": [message.text for message in messages]},
                    ]
                )

    def _watch(self) -> None:
        seen, version = set(), 0
        with watch(self._client, PREFIX, b"", 1) as events:
            for event in events:
                assert event.version > version, "a change was told twice, or late"
                version = event.version
                if event.name == b"end %d" % self._number:
                    break
                seen.add(event.name)
        mine = {name for name in seen if name.startswith(b"key %d " % self._number)}
        assert len(mine) == 3 * self._count, f"{len(mine)} of {3 * self._count} keys were told"


def run(children: int, count: int, kills: int) -> str:
    """Raises where something is lost, doubled or fails; else what happened, in a line."""
    with LocalCluster(3) as cluster, tempfile.TemporaryDirectory() as folder:
        cluster.start()
        with Client(cluster.addresses, timeout_s=60) as client:
            client.kv_put("first", "x")  # the parent's session, which no child may continue
            users = [
                Users(client, number, count, f"{folder}/{number}") for number in range(children + 1)
            ]
            killer = threading.Thread(target=_kill, args=[cluster, kills])
            with ThreadPoolExecutor(1) as threads:
                own = threads.submit(users[0].run)
                pids = [_fork(each.run) for each in users[1:]]  # its threads run already
                killer.start()
                statuses = [os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) for pid in pids]
                own.result(LIMIT_S)
            killer.join()
            assert not any(statuses), f"children ended with {statuses}"
            left = [
                message.text
                for name in ("in", "out")
                for message in iter(client.queue(name).dequeue, None)
            ]
        taken = collections.Counter(left)
        for number in range(children + 1):
            with open(f"{folder}/{number}", encoding="utf-8") as file:
                taken.update(file.read().split())
    wanted = {
        f"{number}.{place}.{each}"
        for number in range(children + 1)
        for place in range(12)
        for each in range(count)
    }
    doubled = [text for text, times in taken.items() if times > 1]
    lost = sorted(wanted - set(taken))
    assert set(taken) == wanted, f"{len(lost)} messages reached nobody, as {lost[:3]}"
    assert not doubled, f"{len(doubled)} were delivered twice, as {doubled[0]}"
    return (
        f"{len(wanted)} messages, {32 * (children + 1)} threads in {children + 1} processes, "
        f"{kills} leaders killed: each message once"
    )


def _kill(cluster: LocalCluster, kills: int) -> None:
    for _ in range(kills):
        leader: NodeProcess = cluster.leader()
        leader.kill()
        cluster.leader()
        leader.start().wait_ready()


def _fork(work) -> int:
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)  # of a fork beside threads
        pid = os.fork()
    if pid:
        return pid
    status = 1
    try:
        work()
        status = 0
    finally:
        if status:
            traceback.print_exc()
        sys.stderr.flush()
        os._exit(status)


def main() -> None:
    """The long form."""
    parser = argparse.ArgumentParser(
        prog="python3 -m tests.workers.long_sharing", description=__doc__.split("\n")[0]
    )
    parser.add_argument("--children", type=int, default=3)
    parser.add_argument("--count", type=int, default=200, help="messages of each producer")
    parser.add_argument("--kills", type=int, default=5)
    arguments = parser.parse_args()
    began = time.monotonic()
    print(
        run(arguments.children, arguments.count, arguments.kills),
        f"({time.monotonic() - began:.1f} s)",
    )


if __name__ == "__main__":
    main()
