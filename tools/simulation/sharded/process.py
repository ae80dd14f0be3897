"""Process: a simulated program that runs a generator of the client library's requests.

It takes the place of client/blocking/runner.py. Routing, sessions and moves are the real code.
"""

import itertools
from collections.abc import Callable
from typing import Any, NamedTuple

from raftnet.client.calls.operation import PAUSE, Command, Steps, pause, result_of
from raftnet.client.calls.routing import Router
from raftnet.client.calls.state import CallerState, ClientState
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.exchange import Read
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.session import (
    RETRY_ELSEWHERE,
    RETRY_HERE,
    ClientSession,
    Refusal,
)
from raftnet.errors import NoAnswerError, RaftnetError, RefusedError
from raftnet.wire.frames import LENGTH_COUNTS_FROM
from tools.simulation.caller import Connection

_ANSWER_WAIT_MS = 1_500  # then another node is tried
_BACKOFF_MS = 60


class Turns(NamedTuple):
    """A request to run an exchange at a shard until it is done, or for `limit_ms`."""

    nodes: Nodes
    exchange: Any
    is_done: Callable[[], bool]
    limit_ms: int


class Process:
    """One client of the store, which was given these addresses."""

    def __init__(self, store: Any, name: str, addresses: list[str], timeout_s: float) -> None:
        self.store, self.name = store, name
        self.scheduler, self.network = store.scheduler, store.network
        self.random = store.scheduler.random
        self.is_running = False
        self.request_ids = itertools.count(1)
        self._timeout_s = timeout_s
        self.connect_to(addresses)
        self._connections: dict[Nodes, Connection] = {}
        self._steps: Any = None
        self._turns: Any = None
        self._attempt = 0  # a timer of an earlier attempt is ignored

    def connect_to(self, addresses: list[str]) -> None:
        """Begin as a new client, without a map."""
        self._caller = CallerState(ClientState(Nodes(Endpoint(tuple(addresses)))))
        self.routes = self._caller.client_state.routes
        self._sessions: dict[Nodes, ClientSession] = {}

    def reaches(self, node: Any) -> bool:
        """Return whether a connection to the node can be opened."""
        return node.running

    def start(self, steps: Any) -> None:
        """Run the generator."""
        self._steps, self.is_running = self._perform(steps), True
        self.scheduler.after(0, self._advance)

    def kill(self) -> None:
        """End at once. Frames that were sent may still arrive."""
        self.is_running, self._turns = False, None
        for nodes in list(self._connections):
            self._leave(nodes)

    def router(self) -> Router:
        """Return the router for one call."""
        return Router(self._caller, self._timeout_s, self._timeout_s)

    def call(self, request: Any) -> Steps[Any]:
        """Send a Command or Question to the shard that has its names."""
        refusal = None
        if not self.routes.is_needed:
            try:
                return (yield request._replace(nodes=self.routes.home))
            except RefusedError as error:
                if not self.routes.should_follow(error):
                    raise
                refusal = error
        route = self.router().command if type(request) is Command else self.router().question
        return (yield from route(request, refusal))

    def sleep(self, low_ms: int, high_ms: int) -> Any:
        """Return a pause of random length."""
        return pause(self.random.randint(low_ms, high_ms) / 1000)

    def before_request(self) -> Any:
        """Yield the milliseconds to wait before the next request, if any."""
        return ()

    # --- requests

    def _perform(self, steps: Any) -> Any:
        """Turn the requests of `steps` into Turns and pauses in milliseconds."""
        advance, value = steps.send, None
        while True:
            try:
                request = advance(value)
            except StopIteration:
                return
            yield from self.before_request()
            try:
                advance, value = steps.send, (yield from self._send(request))
            except RaftnetError as error:
                advance, value = steps.throw, error

    def _send(self, request: Any) -> Any:
        if type(request) is Turns:
            return (yield request)
        nodes, limit_ms = request.nodes, round(1000 * (self._timeout_s + request.wait_s))
        if type(request) is Command:
            session = self._sessions.pop(nodes, None) or ClientSession(
                self.random.randbytes(16), request_ids=self.request_ids
            )
            session.submit(request.command)
            yield from self._finish(nodes, session, limit_ms)
            self._sessions[nodes] = session
            return result_of(request, session.take_answers()[0])
        if request.kind == PAUSE:
            return (yield round(1000 * request.wait_s))
        if request.address and not self.reaches(self.store.node_at(request.address)):
            raise NoAnswerError(f"{request.address}: connection refused", True)
        exchange = Read(
            request.kind,
            request.body,
            request.reply_kind,
            next(self.request_ids),
            request.of_leader,
        )
        yield from self._finish(nodes, exchange, limit_ms)
        return request.read(self._caller, exchange.answer)

    def _finish(self, nodes: Nodes, exchange: Any, limit_ms: int) -> Any:
        yield Turns(nodes, exchange, lambda: not exchange.unanswered, max(limit_ms, 0))
        if exchange.unanswered:
            nodes.is_suspect = True
            raise NoAnswerError("no reply in time", exchange.known, problem="no reply")

    def _advance(self, error: RaftnetError | None = None) -> None:
        self._attempt, self._turns = self._attempt + 1, None
        if not self.is_running:
            return
        try:
            wanted = self._steps.throw(error) if error else next(self._steps)
        except StopIteration:
            self.kill()
            return
        if type(wanted) is not Turns:
            self.scheduler.after(wanted, self._advance)
            return
        self._turns = wanted
        self.scheduler.after(
            wanted.limit_ms, lambda: self._advance() if self._turns is wanted else None
        )
        self._try()

    # --- frames

    def _try(self, address: str = "") -> None:
        """Send what the exchange has, on a new connection if there is none."""
        nodes, exchange, *_ = self._turns
        self._attempt += 1
        if nodes not in self._connections:
            node = self.store.node_at(address or self.random.choice(nodes.servers))
            if not self.reaches(node):
                self._later(_BACKOFF_MS, self._try)
                return
            self._connections[nodes] = Connection(self, node)  # type: ignore[arg-type]
            node.client_opened(self._connections[nodes])
        self._flush(self._connections[nodes], exchange)
        self._later(_ANSWER_WAIT_MS + 4 * self.network.profile.round_trip_ms, self._elsewhere)

    def _flush(self, connection: Connection, exchange: Any) -> None:
        output, node = exchange.output(0.0), connection.node
        while output:
            end = LENGTH_COUNTS_FROM + int.from_bytes(output[:LENGTH_COUNTS_FROM])
            self.network.send(
                self.name,
                node.address,
                output[:end],
                lambda got: node.client_frame(connection, connection.life, got),
            )
            output = output[end:]

    def _later(self, delay_ms: int, event: Callable[[], None]) -> None:
        attempt = self._attempt

        def happen() -> None:
            if self.is_running and attempt == self._attempt:
                event()

        self.scheduler.after(delay_ms, happen)

    def _elsewhere(self, address: str = "") -> None:
        self._leave(self._turns.nodes)
        self._turns.exchange.connection_lost()
        self._try(address)

    def _leave(self, nodes: Nodes) -> None:
        connection = self._connections.pop(nodes, None)
        if connection is not None and connection.node.life == connection.life:
            connection.node.client_gone(connection)

    def frame(self, connection: Connection, frame: tuple | None) -> None:
        """Take a frame from a node; None if it was damaged."""
        turns = self._turns
        if turns is None or frame is None or self._connections.get(turns.nodes) is not connection:
            return
        refusal = turns.exchange.receive(*frame)
        if refusal is not None:
            self._refused(refusal)
        elif turns.is_done():
            self._advance()

    def _refused(self, refusal: Refusal) -> None:
        self._attempt += 1
        if refusal.code in RETRY_HERE:
            self._later(self.random.randint(1, _BACKOFF_MS), self._try)
        elif refusal.code in RETRY_ELSEWHERE:
            self._later(
                self.random.randint(1, _BACKOFF_MS), lambda: self._elsewhere(refusal.leader)
            )
        else:
            self._advance(RefusedError(refusal.code, refusal.text))

    def disconnect(self, nodes: Nodes, exchange: Any) -> None:
        """Close the connection to a shard, between two requests."""
        self._leave(nodes)
        exchange.connection_lost()
