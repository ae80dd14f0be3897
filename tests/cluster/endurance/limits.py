"""Limits that ordinary use reaches lock nobody out: after as many short clients, leased bytes, idle
connections or waits as there may be, a new client is served.

Each has a cluster of its own. Where something is refused on the way, it is named, how long that
lasts, and what to do.
"""

import re
import time
from collections.abc import Callable

from raftnet.client import Client
from raftnet.config import MachineConfig, NetConfig
from raftnet.errors import ErrorCode, RaftnetError
from raftnet.server.network.connectionlimit import ConnectionLimit
from raftnet.wire import commands, queuecommands
from raftnet.wire.queueresults import decode_lease_result
from tests.cluster.endurance.talk import Talk, refusals, request, results, waits
from tools.processes import LocalCluster, wait_until

CLIENTS = 100_000
WORKERS = 100
_AT_ONCE = 10_000  # short clients under way
_LEASED = 3  # messages of each worker
_MESSAGE_BYTES = 1_000_000
_HOUR_MS = 3_600_000
_LIMIT_S = 120.0  # of any wait
_LOCKED_OUT_S = 30.0  # for a new client; shorter than the timeouts that would free a place
# Follows from a refusal before it or from an election, and says nothing of a limit.
_FOLLOWS = (ErrorCode.OUT_OF_ORDER, ErrorCode.SESSION_EXPIRED, ErrorCode.NOT_LEADER)
_TELLS = {
    "which limit it is": r"_max\b|the most allowed|the limit of \d+|--memory",
    "how long it lasts": r"\b(until|after|once|while|later|wait|s)\b",
    "what to do": r"\b(try|retry|send|close|consume|delete|acknowledge|reconnect|restart)\b",
}


class LimitsFailure(Exception):
    """Something does not hold."""


class LimitsRun:
    """Each part whose name has `only` in it; `say(text)` hears how it went. Raises LimitsFailure
    with all that does not hold, at the end."""

    def __init__(self, say: Callable[[str], None] = lambda text: None, only: str = ""):
        self._say = say
        self._only = only
        self._failures: list[str] = []
        self._seen: set[str] = set()  # refusals
        self._held: list[Talk] = []  # connections that stay until the new client was served

    def run(self) -> None:
        """Everything."""
        parts: list[tuple[str, int, Callable[[LocalCluster], None]]] = [
            (f"{CLIENTS} short clients", 1, self._short_clients),
            (f"{WORKERS} workers die with much under lease", 1, self._dead_workers),
            ("idle clients in all places", 3, self._idle_connections),
            ("as many waits as there may be", 1, self._waits),
        ]
        for name, count, part in parts:
            if self._only not in name:
                continue
            began_s, before = time.monotonic(), len(self._failures)
            with LocalCluster(count, arguments=["--snapshot-after", "4G"]).start() as cluster:
                try:
                    part(cluster)
                    self._serve_a_new_client(cluster)
                except RaftnetError as error:
                    self._failures.append(str(error))
                while self._held:
                    self._held.pop().close()
            found = self._failures[before:]
            self._failures[before:] = [f"{name}: {each}" for each in found]
            self._say(
                f"{name}: {time.monotonic() - began_s:.1f} s: "
                f"{'; '.join(found) or 'a new client is served'}"
            )
        if self._failures:
            raise LimitsFailure("; ".join(self._failures))

    def _serve_a_new_client(self, cluster: LocalCluster) -> None:
        """It is served like any other."""
        began_s = time.monotonic()
        try:
            with Client(cluster.addresses, _LOCKED_OUT_S) as client:
                client.queue("new").enqueue("hello")
                message = client.queue("new").dequeue()
                assert message is not None and message.text == "hello", message
        except RaftnetError as error:
            self._look_at(str(error))
            raise RaftnetError(f"a new client is not served: {error}") from error
        self._say(f"a new client was served in {time.monotonic() - began_s:.1f} s")

    def _heed(self, answers: list[tuple]) -> int:
        """How many were refused, and whether that was said well."""
        found = [text for code, text in refusals(answers) if code not in _FOLLOWS]
        for text in dict.fromkeys(found):
            self._look_at(text)
        return len(found)

    def _look_at(self, text: str) -> None:
        if text not in self._seen:
            self._seen.add(text)
            missing = [what for what, words in _TELLS.items() if not re.search(words, text)]
            if missing:
                self._failures.append(f"a refusal does not say {' and '.join(missing)}: {text!r}")

    # --- parts

    def _short_clients(self, cluster: LocalCluster) -> None:
        """Each enqueues a message and closes its session, as a web server's do."""
        talk = Talk(cluster.leader().address, 100)
        enqueue, close = commands.encode_enqueue(b"q", [b"hello"]), commands.encode_close()
        for start in range(1, CLIENTS + 1, _AT_ONCE):
            sessions = [b"%016d" % number for number in range(start, start + _AT_ONCE)]
            refused = self._heed(
                talk.ask(
                    [
                        request(enqueue, session=each) + request(close, session=each, first=2)
                        for each in sessions
                    ],
                    2 * _AT_ONCE,
                )
            )
            if refused:
                raise RaftnetError(
                    f"of the clients {start} to {start + _AT_ONCE - 1}, {refused} were refused"
                )
        talk.close()

    def _dead_workers(self, cluster: LocalCluster) -> None:
        """Nobody gives back what they hold. The first one was only cut off: it asks again."""
        address = cluster.leader().address
        filling = Talk(address)
        message = bytes(_MESSAGE_BYTES)
        for _ in range(WORKERS * _LEASED):
            filling.ask([request(commands.encode_enqueue(b"jobs", [message]))])
        filling.close()
        lease = queuecommands.encode_lease(b"jobs", _HOUR_MS, _LEASED)
        given = []
        for number in range(1, WORKERS + 1):
            worker = Talk(address)
            answers = worker.ask([request(lease, session=b"%016d" % number)])
            worker.close()
            if self._heed(answers):
                raise RaftnetError(
                    f"worker {number} was refused, while {number - 1} hold "
                    f"{_LEASED} MB each: {next(refusals(answers))[1]}"
                )
            given.append(
                [row[:2] for _, payload in results(answers) for row in decode_lease_result(payload)]
            )
        assert len({tuple(row) for rows in given for row in rows}) == WORKERS * _LEASED, "not all"
        again = Talk(address)
        ((_, payload),) = results(again.ask([request(lease, session=b"%016d" % 1)]))
        again.close()
        if [row[:2] for row in decode_lease_result(payload)] != given[0]:
            raise RaftnetError("a worker that asked again was given something else")

    def _idle_connections(self, cluster: LocalCluster) -> None:
        """They take all places at the leader. A member comes back there, and is needed: the third
        one is lost."""
        leader = cluster.leader()
        back, lost = (node for node in cluster.nodes if node is not leader)
        back.interrupt()
        places = ConnectionLimit(NetConfig())  # as a node counts them, with the same limits
        self._held.append(Talk(leader.address, places.clients_max))
        late = Talk(leader.address)
        refused = self._heed(late.ask([request(commands.encode_enqueue(b"q", [b"hello"]))]))
        late.close()
        self._say(
            f"{places.clients_max} idle clients are connected; one more is "
            f"{'refused' if refused else 'served'}"
        )
        lost.kill()
        back.start().wait_ready()
        if leader.status(_LOCKED_OUT_S) is None:
            raise RaftnetError("the full node does not tell its status")

    def _waits(self, cluster: LocalCluster) -> None:
        """Each in a session of its own, as the client library does it."""
        count, leader = MachineConfig().waiters_max, cluster.leader()
        talk = Talk(leader.address, 100)
        self._held.append(talk)
        refused = self._heed(talk.ask(waits(b"w", count), 0))
        with Client(cluster.addresses, _LIMIT_S) as client:
            wait_until(
                lambda: client.queue("w").describe().waiting >= count - refused,
                _LIMIT_S,
                f"{count} wait",
            )
        one_more = queuecommands.encode_lease(b"w", _HOUR_MS, 1, 1_000)
        late = Talk(leader.address)
        if not self._heed(late.ask([request(one_more, session=b"%016d" % (count + 1))])):
            raise RaftnetError(f"more than {count} wait")
        late.close()
