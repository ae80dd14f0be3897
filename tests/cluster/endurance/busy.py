"""One busy client never stops the others: no turn of a node's loop takes longer than TURN_MS_MAX
of CPU time, whatever clients send within the limits, and the leader stays. These limits depend on
the machine, so they are reported to .ci/measure.

Each load costs much for its bytes, or comes from very many clients at once. Told are the longest
turn of any node, and how long the puts of another client take meanwhile.
"""

import os
import random
import tempfile
import time
from collections.abc import Callable
from unittest import mock

from raftnet.client import Client
from raftnet.localcluster import processes
from raftnet.wire import commands, kvcommands, queuecommands
from raftnet.wire.frames import Kind, encode_frame
from raftnet.wire.queueresults import decode_lease_result
from raftnet.wire.watches import WatchWhat, encode_watch
from tests.cluster.endurance import puts, stalled, timednode
from tests.cluster.endurance.beside import Beside
from tests.cluster.endurance.talk import Talk, read, request, results, waits
from tests.support import timelimits
from tools.processes import LocalCluster

TURN_MS_MAX = 100.0  # twice the goal
_PUT_MS_MAX = 50.0  # more than without the load, for 99 of 100
_LIMIT_S = 60.0  # of any load
_ALONE_S = 1.5  # puts without a load
_STALLED_S = 5.0
_HOUR_MS = 3_600_000
_LINE = b"0123456789"


def _within_ms(client: Beside) -> float:
    """Within how many milliseconds 99 of 100 of its puts were done."""
    took_ms = sorted(map(float, client.end().split()))
    return took_ms[len(took_ms) * 99 // 100]


class BusyRun:
    """Every load whose name has `only` in it, on a cluster of three; `share`: of its size.
    `say(text)` hears the figures. With `judges_puts`, the puts of the other client are reported
    against their goal too. Raises RaftnetError."""

    def __init__(
        self,
        seed: int,
        share: float = 1.0,
        say: Callable[[str], None] = lambda text: None,
        only: str = "",
        judges_puts: bool = False,
    ):
        self._share = share
        self._say = say
        self._only = only
        self._judges_puts = judges_puts
        self._killed = 0  # leaders, by the load that runs
        self._chance = random.Random(seed)

    def run(self) -> None:
        """Everything."""
        loads: list[tuple[str, Callable[[LocalCluster], None]]] = [
            ("short lines with a time to live", self._lines(ttl_s=3_600)),
            ("short lines with a delay", self._lines(delay_s=3_600)),
            ("short lines with a priority", self._lines(priority=3)),
            ("short lines into a queue with a time to live", self._configured({"ttl_s": 3_600})),
            (
                "short lines into a queue with a maximum",
                self._configured({"messages_max": 10_000_000}),
            ),
            ("64 clients with lists of 1,000 commands", self._lists),
            ("one request of 2 MB", self._large_request),
            ("one request of 2 MB that inspects", self._inspecting_request),
            ("a list of 1,000 KV_LIST", self._listings),
            ("10,000 reads at once", self._reads),
            ("1,000 INSPECT of 1,000", self._inspections),
            ("300 PEEK of 1,000", self._peeks),
            ("10,000 receipts in mixed order", self._receipts),
            ("a list of 12 NACK of 10,000", self._many_receipts),
            ("a queue is deleted that knows a million ids", self._dedup),
            ("10,000 consumers that wait leave at once", self._leaving),
            ("clients come and go while 90,000 wait", self._passing),
            ("90,000 waits begin, and their leader is killed", self._waits),
            ("48,000 watches begin and are told", self._watches),
            ("300 clients ask for much and take nothing", self._stalled),
            ("a million messages are dequeued, 10,000 at once", self._dequeues),
            ("300,000 keys are listed, 10,000 at once", self._listed),
        ]
        with (
            tempfile.TemporaryDirectory() as folder,
            mock.patch.dict(os.environ, {timednode.VARIABLE: os.path.join(folder, "turns")}),
            mock.patch.object(processes, "NODE_PROGRAM", timednode.__file__),
        ):
            for name, load in loads:
                if self._only in name:
                    with LocalCluster(3).start() as cluster:
                        self._one(name, load, cluster, folder)

    def _one(
        self, name: str, load: Callable[[LocalCluster], None], cluster: LocalCluster, folder: str
    ) -> None:
        term, self._killed = cluster.leader().wait_ready().term, 0
        before = Beside(puts, cluster.addresses)
        time.sleep(_ALONE_S)
        alone_ms = _within_ms(before)
        beside = Beside(puts, cluster.addresses)
        began_s = time.monotonic()
        load(cluster)
        took_s = time.monotonic() - began_s
        slow_ms = _within_ms(beside)
        terms = cluster.leader().wait_ready().term - term
        cluster.wait_settled(_LIMIT_S)
        longest = 0.0
        for file_name in os.listdir(folder):
            path = os.path.join(folder, file_name)
            with open(path, encoding="ascii") as file:
                longest = max([longest, *map(float, file)])
            os.remove(path)
        shown = f"{longest:.0f}" if longest else f"under {timednode.LONG_S * 1000:.0f}"
        self._say(
            f"{name}: {took_s:.1f} s, the longest turn {shown} ms, "
            f"{terms} changes of term; puts of another client: 99 % within {slow_ms:.0f} ms, "
            f"without the load {alone_ms:.0f} ms"
        )
        timelimits.at_most(f"busy, {name}: longest turn", longest, TURN_MS_MAX, "ms")
        if self._killed:
            return  # puts wait for the next leader
        timelimits.at_most(f"busy, {name}: elections", terms, 0)
        if self._judges_puts:
            timelimits.at_most(
                f"busy, {name}: added p99 of another client's puts",
                slow_ms - alone_ms,
                _PUT_MS_MAX,
                "ms",
            )

    def _count(self, whole: int) -> int:
        return max(1, round(whole * self._share))

    # --- loads

    def _lines(self, **options: float) -> Callable[[LocalCluster], None]:
        def load(cluster: LocalCluster) -> None:
            with Client(cluster.addresses, _LIMIT_S) as client:
                for _ in client.queue("lines").enqueue_stream(
                    iter([_LINE] * self._count(300_000)), **options
                ):
                    pass

        return load

    def _configured(self, settings: dict[str, int]) -> Callable[[LocalCluster], None]:
        def load(cluster: LocalCluster) -> None:
            with Client(cluster.addresses, _LIMIT_S) as client:
                client.queue("lines").configure(**settings)
            self._lines()(cluster)

        return load

    def _lists(self, cluster: LocalCluster) -> None:
        talk = Talk(cluster.leader().address, 64)
        for again in range(5):
            frames = []
            for number in range(64):
                puts = [
                    kvcommands.encode_kv_put(b"%d %d" % (number, each), b"x")
                    for each in range(self._count(1_000))
                ]
                frames.append(request(commands.encode_execute(puts)))
            for status, _ in results(talk.ask(frames)):
                assert not status, (again, status)
        talk.close()

    def _large_request(self, cluster: LocalCluster) -> None:
        talk = Talk(cluster.leader().address)
        talk.ask(
            [
                request(
                    *[
                        kvcommands.encode_kv_put(b"%07d" % number, b"x")
                        for number in range(self._count(60_000))
                    ]
                )
            ]
        )
        talk.ask(
            [
                request(
                    *[
                        commands.encode_enqueue(b"%d" % (number % 2), [b""])
                        for number in range(self._count(130_000))
                    ]
                )
            ]
        )
        talk.close()

    def _inspecting_request(self, cluster: LocalCluster) -> None:
        talk = Talk(cluster.leader().address)
        self._fill(talk, 10_000)
        talk.ask([request(*[queuecommands.encode_inspect(b"q", 1_000)] * self._count(180_000))])
        talk.close()

    def _listings(self, cluster: LocalCluster) -> None:
        talk = Talk(cluster.leader().address)
        talk.ask(
            [request(*[kvcommands.encode_kv_put(b"%d" % number, b"") for number in range(20_000)])]
        )
        talk.ask(
            [
                request(
                    commands.encode_execute(
                        [kvcommands.encode_kv_list(b"", b"", 200)] * self._count(1_000)
                    )
                )
            ]
        )
        talk.close()

    def _fill(self, talk: Talk, count: int) -> None:
        for status, _ in results(
            talk.ask([request(commands.encode_enqueue(b"q", [_LINE] * 10_000))] * (count // 10_000))
        ):
            assert not status

    def _reads(self, cluster: LocalCluster) -> None:
        talk = Talk(cluster.leader().address)
        self._fill(talk, 10_000)
        talk.ask([read(commands.encode_size(b"q"))] * self._count(10_000))
        talk.ask([read(commands.encode_peek(b"q", 10))] * self._count(10_000))
        talk.close()

    def _inspections(self, cluster: LocalCluster) -> None:
        talk = Talk(cluster.leader().address, 100)
        self._fill(talk, 10_000)
        talk.ask([read(queuecommands.encode_inspect(b"q", 1_000))] * self._count(1_000))
        talk.close()

    def _peeks(self, cluster: LocalCluster) -> None:
        talk = Talk(cluster.leader().address)
        self._fill(talk, 10_000)
        talk.ask([read(commands.encode_peek(b"q", 1_000))] * self._count(300))
        talk.close()

    def _lease(self, talk: Talk, count: int) -> list[tuple[int, int]]:
        """Receipts of so many leased messages, in mixed order."""
        self._fill(talk, count)
        receipts = []
        for _ in range(count // 10_000):
            for _, payload in results(
                talk.ask([request(queuecommands.encode_lease(b"q", _HOUR_MS, 10_000))])
            ):
                receipts += [tuple(row[:2]) for row in decode_lease_result(payload)]
        self._chance.shuffle(receipts)
        return receipts  # type: ignore[return-value]

    def _receipts(self, cluster: LocalCluster) -> None:
        talk = Talk(cluster.leader().address)
        receipts = self._lease(talk, 200_000)
        for start in range(0, len(receipts), 10_000):
            some = receipts[start : start + 10_000]
            talk.ask(
                [
                    request(
                        (queuecommands.encode_nack if start % 20_000 else queuecommands.encode_ack)(
                            some
                        )
                    )
                ]
            )
        talk.close()

    def _many_receipts(self, cluster: LocalCluster) -> None:
        talk = Talk(cluster.leader().address)
        receipts = self._lease(talk, 120_000)
        nacks = [
            queuecommands.encode_nack(receipts[start : start + 10_000])
            for start in range(0, len(receipts), 10_000)
        ]
        talk.ask([request(commands.encode_execute(nacks))])
        talk.close()

    def _dedup(self, cluster: LocalCluster) -> None:
        talk = Talk(cluster.leader().address)
        count = self._count(1_000_000)
        for start in range(0, count, 10_000):
            ids = [b"%d" % number for number in range(start, start + 10_000)]
            talk.ask(
                [request(queuecommands.encode_enqueue_with(b"q", [b""] * 10_000, dedup_ids=ids))]
            )
            talk.ask([request(queuecommands.encode_purge(b"q", 10_000))])
        talk.ask([request(queuecommands.encode_delete_queue(b"q"))])
        talk.close()

    def _leaving(self, cluster: LocalCluster) -> None:
        talk = Talk(cluster.leader().address, self._count(10_000))
        talk.ask(waits(b"w", self._count(10_000)), 0)
        self._until_waiting(cluster, self._count(10_000))
        talk.close()
        self._until_waiting(cluster, 0)

    def _passing(self, cluster: LocalCluster) -> None:
        """A connection that ends must not cost more because others wait."""
        count, leader = self._count(90_000), cluster.leader()
        talk = Talk(leader.address, 100)
        talk.ask(waits(b"w", count), 0)
        self._until_waiting(cluster, count)
        for _ in range(10):
            passing = Talk(leader.address, 300)
            passing.ask([request(kvcommands.encode_kv_put(b"k", b""))] * 300)
            passing.close()
        talk.close()
        self._until_waiting(cluster, 0)

    def _waits(self, cluster: LocalCluster) -> None:
        count, leader = self._count(90_000), cluster.leader()
        frames = waits(b"w", count)
        talk = Talk(leader.address, 100)
        talk.ask(frames, 0)
        self._until_waiting(cluster, count)
        leader.kill()
        self._killed += 1
        talk.close()
        talk = Talk(cluster.leader().address, 100)
        talk.ask(frames, 0)
        with Client(cluster.addresses, _LIMIT_S) as client:
            client.queue("w").enqueue_batch([b""] * (count // 2))
        talk.ask([], count // 2)
        talk.close()
        leader.start()
        self._until_waiting(cluster, 0)

    def _until_waiting(self, cluster: LocalCluster, count: int) -> None:
        with Client(cluster.addresses, _LIMIT_S) as client:
            processes.wait_until(
                lambda: client.queue("w").describe().waiting == count, _LIMIT_S, f"{count} wait"
            )

    def _watches(self, cluster: LocalCluster) -> None:
        count = self._count(48_000)
        talk = Talk(cluster.leader().address, 100)
        body = encode_watch(False, WatchWhat.KEY, 0, b"k")
        for start in range(0, count, 8_000):  # so many reads may wait
            talk.ask(
                [
                    encode_frame(Kind.WATCH, number, body)
                    for number in range(start, min(start + 8_000, count))
                ]
            )
        with Client(cluster.addresses, _LIMIT_S) as client:
            client.kv_put("k", "v")
        talk.ask([], count)
        talk.close()

    def _stalled(self, cluster: LocalCluster) -> None:
        with Client(cluster.addresses, _LIMIT_S) as client:
            for _ in range(20):
                client.queue(stalled.QUEUE.decode()).enqueue(bytes(1_000_000))
        with Beside(stalled, cluster.addresses, "300") as clients:
            time.sleep(_STALLED_S)
            clients.end()

    def _dequeues(self, cluster: LocalCluster) -> None:
        talk = Talk(cluster.leader().address)
        count = self._count(100) * 10_000
        self._fill(talk, count)
        for _ in range(count // 10_000):
            talk.ask([request(commands.encode_dequeue(b"q", 10_000))])
        talk.close()

    def _listed(self, cluster: LocalCluster) -> None:
        talk = Talk(cluster.leader().address)
        for start in range(0, self._count(300_000), 10_000):
            talk.ask(
                [
                    request(
                        *[
                            kvcommands.encode_kv_put(b"%07d" % number, b"value")
                            for number in range(start, start + 10_000)
                        ]
                    )
                ]
            )
        for start in range(0, self._count(300_000), 10_000):
            talk.ask([read(kvcommands.encode_kv_list(b"", b"%07d" % start, 10_000))] * 3)
        talk.close()
