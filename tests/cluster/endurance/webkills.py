"""Leaders, followers and web processes are killed, while clients put in, take, lease, acknowledge,
set and delete over HTTP. Those that have a key repeat each request after any fault, through any web
process. Nothing that was acknowledged is lost, nothing with a key happens twice, and what a client
took that died comes back.
"""

import random
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

from raftnet.client import Client
from tests.cluster.endurance.webclient import LOST, Answer, WebClient, WebFailure, Worker
from tests.support import launch
from tools.processes import LocalCluster, NodeProcess

_CREATED, _OK, _NOTHING, _STALE = 201, 200, 204, 410
_QUEUE, _PAIRS = "jobs", "pairs"
_LEASE_S = 3
_HANDING_S = 30.0  # of the web process, for a `take` without a key (web/api/delivery.py)
_DRAIN_S = 60.0  # for emptying the queue, after the last lease has ended
_BETWEEN_S = 1.0  # a killed process stays away so long, and then all run so long
_WITHOUT_KEY = 0.25  # of all requests
_DIES = 0.1  # of consumers that have leased something


class _Ledger:
    """What the clients know of the messages, whose texts all differ."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.had_key: dict[str, bool] = {}  # by text
        self.ids: dict[str, set[int]] = defaultdict(set)  # by text: all that were ever seen
        self.acknowledged: dict[int, str] = {}  # by id: its enqueue was answered
        self.done: Counter[int] = Counter()  # taken, or its lease acknowledged
        self.perhaps_done: set[int] = set()  # nobody knows

    def seen(self, text: str, message_id: int) -> None:
        """Somebody got it."""
        with self.lock:
            self.ids[text].add(message_id)

    def end(self, message_id: int) -> None:
        """Nobody may get it any more."""
        with self.lock:
            self.done[message_id] += 1

    def judge(self, left: dict[int, str]) -> None:
        """`left`: what is in the queue at the end. Raises WebFailure."""
        for message_id, text in left.items():
            self.ids[text].add(message_id)
        for text, ids in self.ids.items():
            if len(ids) > 1 and self.had_key[text]:
                raise WebFailure(f"{text} was enqueued with a key, and is there as {sorted(ids)}")
        for message_id, text in self.acknowledged.items():
            if not (message_id in left or self.done[message_id] or message_id in self.perhaps_done):
                raise WebFailure(f"{text}, message {message_id}, was acknowledged, and is lost")
        for message_id, times in self.done.items():
            if times + (message_id in left) > 1:
                raise WebFailure(
                    f"message {message_id} was done with {times} times, and is "
                    f"{'still' if message_id in left else 'not'} there"
                )


class _Producer(Worker):
    def __init__(
        self, name: str, client: WebClient, stop: threading.Event, ledger: _Ledger
    ) -> None:
        super().__init__(name, client, stop)
        self._ledger = ledger
        self._number = 0

    def step(self) -> None:
        """One message."""
        self._number += 1
        text = f"{self.name}-{self._number}"
        has_key = self.client.chance.random() >= _WITHOUT_KEY
        self._ledger.had_key[text] = has_key
        answer = self.client.ask("POST", f"/queues/{_QUEUE}", text.encode(), has_key)
        if answer is LOST:
            return
        _expect(answer, _CREATED, text)
        self._ledger.seen(text, int(answer.body))
        self._ledger.acknowledged[int(answer.body)] = text


class _Consumer(Worker):
    """Once it is `late`, it takes nothing without a key: what a web process has in hand when it
    dies comes back only after _HANDING_S."""

    def __init__(
        self,
        name: str,
        client: WebClient,
        stop: threading.Event,
        ledger: _Ledger,
        late: threading.Event,
    ) -> None:
        super().__init__(name, client, stop)
        self._ledger = ledger
        self._late = late

    def step(self) -> None:
        """One message, for good or for a time."""
        chance, ledger = self.client.chance, self._ledger
        has_key, leases = chance.random() >= _WITHOUT_KEY, chance.random() < 0.5
        has_key = has_key or not leases and self._late.is_set()
        how = f"lease?seconds={_LEASE_S}&" if leases else "take?"
        answer = self.client.ask("POST", f"/queues/{_QUEUE}/{how}wait=0.5", None, has_key)
        if answer is LOST or answer.status == _NOTHING:
            return
        _expect(answer, _OK, how)
        ledger.seen(answer.body.decode(), answer.message_id)
        if leases:
            if chance.random() >= _DIES:
                self._end(answer)
        elif has_key:
            ledger.end(answer.message_id)
        else:  # it comes again where the web process died before it said so
            ledger.perhaps_done.add(answer.message_id)

    def _end(self, leased: Answer) -> None:
        has_key = self.client.chance.random() >= _WITHOUT_KEY
        answer = self.client.ask("POST", f"/ack/{leased.receipt}", None, has_key)
        if answer.status == _NOTHING:
            self._ledger.end(leased.message_id)
        elif answer is LOST:
            self._ledger.perhaps_done.add(leased.message_id)
        else:  # too late: others have it
            _expect(answer, _STALE, leased.receipt)


class _Writer(Worker):
    """The only one who changes its key: each change asks for the version that the last one gave."""

    def __init__(self, name: str, client: WebClient, stop: threading.Event) -> None:
        super().__init__(name, client, stop)
        self._tag = ""  # of the value; "": it is absent
        self._number = 0

    def step(self) -> None:
        """Set it or delete it."""
        path = f"/kv/{self.name}"
        condition = {"If-Match": self._tag} if self._tag else {"If-None-Match": "*"}
        if self._tag and self.client.chance.random() < 0.3:
            _expect(self.client.ask("DELETE", path, condition=condition), _NOTHING, path)
            self._tag = ""
            return
        self._number += 1
        answer = self.client.ask("PUT", path, b"%d" % self._number, condition=condition)
        _expect(answer, _OK, f"{path} {self._number}")
        self._tag = f'"{int(answer.body)}"'
        found = self.client.ask("GET", path)
        if found.body != b"%d" % self._number:
            raise WebFailure(f"{path} was set to {self._number}, and is {found}")


class _Pair(Worker):
    """Makes each request twice at the same moment, through two web processes."""

    def __init__(
        self,
        name: str,
        clients: Sequence[WebClient],
        addresses: Sequence[str],
        stop: threading.Event,
    ) -> None:
        super().__init__(name, clients[0], stop)
        self._clients = clients
        self._addresses = addresses
        self._number = 0

    def step(self) -> None:
        """One message in, and out: nobody else uses the queue."""
        self._number += 1
        text = b"%d" % self._number
        _expect(self._both("in", f"/queues/{_PAIRS}", text), _CREATED, text)
        taken = self._both("out", f"/queues/{_PAIRS}/take", None)
        if taken.body != text:
            raise WebFailure(
                f"{text!r} was put in twice at once with one key, and then came {taken}"
            )

    def _both(self, which: str, path: str, body: bytes | None) -> Answer:
        key, together = f"{self.name}-{which}-{self._number}", threading.Barrier(2)

        def ask(client: WebClient, address: str) -> Answer:
            together.wait()
            return client.ask_as(key, "POST", path, body, first=address)

        with ThreadPoolExecutor(2) as threads:
            first, second = threads.map(ask, self._clients, self._addresses)
        if first != second:
            raise WebFailure(
                f"POST {path} with the key {key}, twice at once, was answered by "
                f"{first} and {second}"
            )
        return first


def _expect(answer: Answer, status: int, what: object) -> None:
    if answer.status != status:
        raise WebFailure(f"{what}: {status} was expected, and {answer} came")


class WebKillsRun:
    """So many kills, in an order that the seed makes. Raises WebFailure, RaftnetError."""

    def __init__(self, seed: int, kills: int, say: Callable[[str], None] = lambda text: None):
        self._seed = seed
        self._kills = kills
        self._say = say
        self._chance = random.Random(seed)
        self._counts: Counter[str] = Counter()

    def run(self) -> None:
        """Everything."""
        with LocalCluster(3).start() as cluster:
            webs = [launch.Web(cluster), launch.Web(cluster)]
            try:
                for web in webs:
                    web.start()
                self._load(cluster, webs)
            except WebFailure as error:
                raise WebFailure(f"seed {self._seed}: {error} (logs: {cluster.keep()})") from error
            finally:
                for web in webs:
                    web.kill()

    def _load(self, cluster: LocalCluster, webs: list[launch.Web]) -> None:
        stop, late, ledger = threading.Event(), threading.Event(), _Ledger()
        addresses = [web.address for web in webs]

        def client(name: str) -> WebClient:
            return WebClient(addresses, f"{self._seed}-{name}", self._counts)

        workers = [
            *[_Producer(name, client(name), stop, ledger) for name in ("in1", "in2")],
            *[
                _Consumer(name, client(name), stop, ledger, late)
                for name in ("out1", "out2", "out3")
            ],
            *[_Writer(name, client(name), stop) for name in ("key1", "key2")],
            _Pair("pair", [client("pair1"), client("pair2")], addresses, stop),
        ]
        for worker in workers:
            worker.start()
        try:
            for share in (self._kills // 2, self._kills - self._kills // 2):
                self._kill(share, cluster, webs, stop)
                late.set()
        finally:
            stop.set()
            for worker in workers:
                worker.join()
        for worker in workers:
            if worker.error is not None:
                raise worker.error
        ledger.judge(self._drain(cluster))
        self._say(
            f"{dict(self._counts)}; {len(ledger.acknowledged)} messages acknowledged, none "
            "lost; nothing with a key happened twice"
        )

    def _kill(
        self, count: int, cluster: LocalCluster, webs: list[launch.Web], stop: threading.Event
    ) -> None:
        """One of each kind, then again in another order."""
        kinds: list[str] = []
        for _ in range(count):
            kinds = kinds or self._chance.sample(["leader", "follower", "web 1", "web 2"], 4)
            kind = kinds.pop()
            self._counts[kind] += 1
            victim: NodeProcess
            if kind.startswith("web"):
                victim = webs[int(kind[-1]) - 1]
            else:
                leader = cluster.leader()
                victim = (
                    leader
                    if kind == "leader"
                    else self._chance.choice([node for node in cluster.nodes if node is not leader])
                )
            victim.kill()
            stop.wait(_BETWEEN_S)
            victim.start()
            if victim not in webs:
                victim.wait_ready()
            stop.wait(_BETWEEN_S)
            if stop.is_set():
                return

    def _drain(self, cluster: LocalCluster) -> dict[int, str]:
        """All that is left, when the leases of those that died are over."""
        with Client(cluster.addresses) as client:
            queue, left = client.queue(_QUEUE), {}
            end = time.monotonic() + _HANDING_S + _LEASE_S + _DRAIN_S
            while time.monotonic() < end:
                messages = queue.dequeue_many(10_000, wait_s=0.5)
                left |= {message.id: message.text for message in messages}
                found = queue.describe()  # a lease may have expired since the dequeue
                if not (found.ready or found.delayed or found.leased):
                    return left
            raise WebFailure(f"some neither come back nor are done: {queue.leases()}")
