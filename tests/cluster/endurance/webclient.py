"""A client that knows nothing but HTTP, and web processes that are killed under it."""

import contextlib
import http.client
import random
import threading
import time
from collections import Counter
from typing import NamedTuple

from raftnet.wire.address import parse_address
from tests.support.load import LoadThread

_ANSWER_S = 15.0  # for one answer: an election passes in that time
_GIVE_UP_S = 60.0  # for all repetitions of a request
_PAUSE_S = 0.05
_HANG_UPS = 0.04  # of requests with a key: the client closes before the answer
_AGAIN = 0.1  # ... and so many are repeated though they were answered
_REPEATED = (503, 504)


class WebFailure(Exception):
    """Something does not hold."""


class Answer(NamedTuple):
    """To a request."""

    status: int
    body: bytes = b""
    receipt: str = ""
    message_id: int = 0


LOST = Answer(0)  # nobody knows what became of a request without a key


class WebClient:
    """That of one thread. `counts` is for all of them."""

    def __init__(self, addresses: list[str], seed: str, counts: Counter[str]) -> None:
        self.chance = random.Random(seed)
        self._addresses = addresses
        self._seed = seed
        self._counts = counts
        self._connections: dict[str, http.client.HTTPConnection] = {}
        self._numbers = iter(range(1 << 62))

    def ask(
        self,
        method: str,
        path: str,
        body: bytes | None = None,
        has_key: bool = True,
        condition: dict[str, str] | None = None,
    ) -> Answer:
        """The answer to a request that nobody made before. With a key it is repeated, with the same
        one and through any web process, until it has one. Without: LOST after a fault."""
        key = f"{self._seed}-{next(self._numbers)}" if has_key else ""
        answer = self.ask_as(key, method, path, body, condition)
        if key and self.chance.random() < _AGAIN:
            again = self.ask_as(key, method, path, body, condition)
            # A lease may have ended meanwhile: then it has no message any more.
            has_ended = answer.receipt and again.status == http.HTTPStatus.NO_CONTENT
            if again != answer and not has_ended:
                raise WebFailure(
                    f"{method} {path} with the key {key} was answered by {answer}, "
                    f"and then by {again}"
                )
        return answer

    def ask_as(
        self,
        key: str,
        method: str,
        path: str,
        body: bytes | None = None,
        condition: dict[str, str] | None = None,
        first: str = "",
    ) -> Answer:
        """The same with that key, or none (""), at `first` through the web process there."""
        headers = (condition or {}) | ({"Idempotency-Key": f'"{key}"'} if key else {})
        end = time.monotonic() + _GIVE_UP_S
        address, last = first or self.chance.choice(self._addresses), ""
        while time.monotonic() < end:
            self._counts["requests"] += 1
            try:
                answer = self._once(address, method, path, body, headers, bool(key))
                if answer.status not in _REPEATED:
                    return answer
                last = f"{answer.status} {answer.body!r}"
            except ConnectionRefusedError as error:
                last = str(error)
            except (OSError, http.client.HTTPException) as error:
                last = f"{type(error).__name__}: {error}"
                self._connections.pop(address).close()
                if not key:
                    return LOST
            else:
                if not key and answer.status != http.HTTPStatus.SERVICE_UNAVAILABLE:
                    return LOST
            self._counts["repeated"] += 1
            address = self.chance.choice(self._addresses)
            time.sleep(_PAUSE_S)
        raise WebFailure(
            f"{method} {path} with the key {key!r} had no answer in {_GIVE_UP_S:g} s; last: {last}"
        )

    def _once(
        self,
        address: str,
        method: str,
        path: str,
        body: bytes | None,
        headers: dict[str, str],
        may_hang_up: bool,
    ) -> Answer:
        connection = self._connections.get(address)
        if connection is None:
            connection = self._connections[address] = http.client.HTTPConnection(
                *parse_address(address), timeout=_ANSWER_S
            )
        connection.request(method, path, body, headers)
        if may_hang_up and self.chance.random() < _HANG_UPS:
            self._counts["hung up"] += 1
            raise ConnectionAbortedError("this client hung up")
        response = connection.getresponse()
        return Answer(
            response.status,
            response.read(),
            response.getheader("Receipt", ""),
            int(response.getheader("Message-Id", "0")),
        )

    def close(self) -> None:
        """End its connections."""
        for connection in self._connections.values():
            connection.close()


class Worker(LoadThread):
    """A load thread that repeats `step` with its own client until `stop` is set."""

    def __init__(self, name: str, client: WebClient, stop: threading.Event) -> None:
        super().__init__(name, stop)
        self.client = client

    def work(self) -> None:
        with contextlib.closing(self.client):
            while not self._stop_event.is_set():
                self.step()

    def step(self) -> None:
        """Make one request, or a few that belong together."""
        raise NotImplementedError
