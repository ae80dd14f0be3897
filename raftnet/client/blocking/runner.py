"""Runner: executes the operations of calls/ for the blocking client.

Rules: each call has its own channel (pool.py), in any number of threads or forked processes. Calls
wait for each other only in a burst (turns.py). core/session.py decides what a retry may repeat, and
link.py where to send it.
"""

import functools
import itertools
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

from raftnet.client.base import ClientBase
from raftnet.client.blocking.link import Link, ask_node
from raftnet.client.blocking.pool import END_S, Channel, Pool
from raftnet.client.blocking.stopping import Stop
from raftnet.client.blocking.threads import for_each
from raftnet.client.calls.state import CallerState, ClientState
from raftnet.client.calls.steps import (
    OPERATION_AT,
    PAUSE,
    READ_AT,
    Command,
    Items,
    Question,
    Resumes,
    result_of,
    shortened,
)
from raftnet.client.core.bursts import SETTLING
from raftnet.client.core.clocks import clock, session_clock
from raftnet.client.core.exchange import NextChange, Read
from raftnet.client.core.networkerrors import is_foreign
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.replacement import fallback_of
from raftnet.client.core.resume import Resume
from raftnet.client.core.session import ClientSession
from raftnet.client.values.times import Time
from raftnet.errors import MalformedError, NoAnswerError, RaftnetError, RefusedError
from raftnet.wire.frames import Kind
from raftnet.wire.requests import Reply
from raftnet.wire.slots import slot_of
from raftnet.wire.watches import decode_watch

_READ, _WATCH = int(Kind.READ), int(Kind.WATCH)


class _ThreadState(CallerState):
    """The state of one thread."""

    def __init__(self, client_state: ClientState) -> None:
        super().__init__(client_state)
        # Called before the thread's next request: for running streams, and for acknowledgements.
        self.unsettled: list[Callable[[], None]] = []
        self.is_urgent = False  # its commands do not wait for a turn


@functools.cache
def _thread_local(local: type) -> type[_ThreadState]:
    """Mix in threading.local, which gevent and eventlet may replace after the import."""
    return type("_ThreadState", (_ThreadState, local), {})


class Runner(ClientBase):
    """The base of Client. Runs operations over pooled blocking connections."""

    _caller: _ThreadState

    def __init__(self, nodes: Nodes, timeout_s: Time | None, resume: Resume | None) -> None:
        super().__init__(nodes, timeout_s, resume)
        self._request_ids = itertools.count(1)
        self._template = Link(nodes)
        self._pool = Pool(self._template, self._request_ids)
        self._shard_pools: dict[Nodes, Pool] = {}  # of all shards but the client's home
        self._caller = _thread_local(threading.local)(self._client_state)

    def _close_pool(self, limit_s: float) -> None:
        for acks in list(self._pipelines):
            acks.finish()
        pool, self._pool = self._pool, Pool(self._template, self._request_ids)
        others, self._shard_pools, deadline = self._shard_pools, {}, clock() + limit_s
        for_each(lambda each: each.close(deadline), [*others.values(), pool])

    def _pool_of(self, nodes: Nodes) -> Pool:
        if nodes is self._nodes:
            return self._pool
        return self._shard_pools.get(nodes) or self._shard_pools.setdefault(
            nodes, Pool(Link(nodes), self._request_ids)
        )

    def _perform(self, operation: Any, send: Callable[[Command], Any] | None = None) -> Any:
        """Send all requests of an operation and return its result. `send` replaces `_send`."""
        kind = type(operation)
        send = send or self._send
        if kind is Command:
            return send(operation)
        if kind is Question:
            return self._ask(operation)
        try:
            request = next(operation)
            while True:
                try:
                    found = (send if type(request) is Command else self._ask)(request)
                except RaftnetError as error:
                    request = operation.throw(error)
                else:
                    request = operation.send(found)
        except StopIteration as end:
            return end.value

    def _perform_within(self, operation: Any, limit_s: float) -> Any:
        """Run an operation with `limit_s` for each command, if the client's limit is longer. This
        is for the library's own commands, such as renewals, which never wait behind a burst."""
        wait_s = min(0.0, limit_s - self._timeout_s)
        try:
            self._caller.is_urgent = True
            return self._perform(operation, lambda sent: self._send(sent._replace(wait_s=wait_s)))
        finally:
            self._caller.is_urgent = False

    def _iterate(self, operation: Any, stop: Stop | None = None) -> Iterator[Any]:
        """Yield the operation's items as they arrive. `stop` ends its waits."""
        try:
            request = next(operation)
            while True:
                if type(request) is Items:
                    yield from request.items
                    request = next(operation)
                    continue
                try:
                    found = (
                        self._send(request, stop)
                        if type(request) is Command
                        else self._ask(request)
                    )
                except RaftnetError as error:
                    request = operation.throw(error)
                else:
                    request = operation.send(found)
        except StopIteration:
            return

    def _send(self, request: Command, stop: Stop | None = None) -> Any:
        """Send a command in the session of a channel, and return its result."""
        caller, client_state, pool = self._caller, self._client_state, self._pool
        command, _, wait_s, marked, nodes, resumes = request
        if nodes is not None:
            pool = self._pool_of(nodes)
        else:
            if caller.unsettled:
                self._settle(command)
            if self._routes.is_needed:
                owner = self._routes.direct(command, OPERATION_AT)
                if owner is None or client_state.resumed:
                    return self._route(request, stop)
                if owner is not self._nodes:
                    pool = self._shard_pools.get(owner) or self._pool_of(owner)
        if marked is None:
            marked = command
        taken = (
            client_state.take_resumed(marked, self._request_ids) if client_state.resumed else None
        )
        deadline = clock() + wait_s + self._timeout_s
        if wait_s > 0 or taken or caller.is_urgent or command[OPERATION_AT] in SETTLING:
            channel = pool.take(writes=True)
        else:
            try:
                channel = pool.take(True, deadline)
            except BaseException:
                caller.newest = None  # nothing was sent, so there is nothing to resume
                raise
        if taken is None:
            resumed, sent = None, time.time()
        else:
            resumed, channel.session = taken
            sent = resumed.sent
        session = channel.session
        caller.newest = session.session, session.next_sequence, marked, sent
        try:
            reply = None
            try:
                if wait_s > 0:
                    session.submit(command)
                    self._wait(channel, session, deadline, stop)
                elif resumed is None and session.acknowledged:  # else a CLOSE may be due
                    reply = self._send_single(channel, command, deadline)
                else:
                    session.submit(command)
                    self._run(channel, session, deadline)
            except NoAnswerError as error:
                self._continue(channel, error, resumes, wait_s, stop)
            found = result_of(request, reply or session.take_answers()[0])
        except RefusedError as error:
            if session.unanswered:
                pool.discard(channel)
            else:  # the refusal was the reply, so the session is fine
                pool.give_back(channel)
            if fallback_of(session) is not None:
                return self._send(request, stop)
            if nodes is None and self._routes.should_follow(error):
                return self._route(
                    shortened(request, deadline - self._timeout_s), stop, error, resumed is not None
                )
            raise
        except MalformedError as error:
            # the session is not used again: the next request would acknowledge that reply
            pool.discard(channel)
            if resumed is None:
                raise
            raise client_state.keep_resumed(resumed, error) from error
        except BaseException:
            pool.discard(channel)
            raise
        pool.give_back(channel)
        return found

    def _continue(
        self,
        channel: Channel,
        error: NoAnswerError,
        resumes: Resumes | None,
        wait_s: float = 0.0,
        stop: Stop | None = None,
    ) -> None:
        """Run the channel's session after an error, until it is answered or `resumes` says no."""
        while resumes is not None and resumes(error, channel.link.nodes):
            channel.session.restart_window()
            deadline = clock() + self._timeout_s
            try:
                if wait_s > 0:
                    return self._wait(channel, channel.session, deadline + wait_s, stop)
                return self._run(channel, channel.session, deadline)
            except NoAnswerError as later:
                error = later
        raise error

    def _route(
        self,
        request: Command,
        stop: Stop | None,
        refusal: RefusedError | None = None,
        was_resumed: bool = False,
    ) -> Any:
        """Send a command to the shard that has its names."""
        router = self._router(
            request.wait_s, lambda: stop is not None and stop.asked and request.wait_s > 0
        )
        if not was_resumed and (parts := router.split(request)):
            return router.join(
                request, parts, for_each(lambda part: self._route(part.command, stop), parts)
            )
        return self._perform(
            router.command(request, refusal, was_resumed), functools.partial(self._send, stop=stop)
        )

    def _settle(self, data: bytes = b"", start: int = OPERATION_AT) -> None:
        """Wait for this thread's unfinished work, which must precede its next request. That
        request's command may be given, at `start`."""
        for settle in list(self._caller.unsettled):
            if not (self._routes.is_needed and self._is_apart(settle, data[start:])):
                settle()

    def _ask(self, question: Question) -> Any:
        """Send a question and return its result."""
        kind, body, reply_kind, read, address, of_leader, wait_s, shard, about, _ = question
        if kind == PAUSE:
            return time.sleep(wait_s)
        if kind == _WATCH:
            event = self._next_change(body, question.while_value, clock() + wait_s)
            return None if event is None else read(self._caller, event)
        deadline = clock() + wait_s + self._timeout_s
        if address is None:
            exchange: Any = Read(
                kind, body, reply_kind, next(self._request_ids) & 0xFFFFFFFF, of_leader
            )
            if shard is not None:
                exchange.about = about
            elif self._routes.is_needed and kind == _READ:
                if self._caller.unsettled:
                    self._settle(body, READ_AT)
                if (shard := self._routes.direct(body, READ_AT)) is None:
                    return self._perform(self._router(wait_s).question(question))
            self._exchange(exchange, deadline, shard)
            try:
                return read(self._caller, exchange.answer)
            except RefusedError as error:
                if question.nodes is None and self._routes.should_follow(error):
                    router = self._router(deadline - self._timeout_s - clock())
                    return self._perform(router.question(question, error))
                raise
        nodes = self._nodes
        way = nodes.way_to(address)
        try:
            reply = ask_node(nodes.endpoint.only(way), kind, body, reply_kind, deadline)
        except NoAnswerError as error:
            nodes.not_reached(way, str(error))
            if nodes.way_to(address) == way:
                raise
            reply = ask_node(
                nodes.endpoint.only(nodes.way_to(address)), kind, body, reply_kind, deadline
            )
        return read(self._caller, reply)

    def _next_change(
        self, watch: bytes, while_value: bytes | None, deadline: float
    ) -> bytes | None:
        """Run a NextChange until the deadline at most, and return its answer."""
        pool = self._pool_of(self._routes.owner_of(slot_of(decode_watch(watch).name)))
        channel = pool.take()
        link = channel.link
        exchange = NextChange(watch, next(self._request_ids) & 0xFFFFFFFF, while_value)
        try:
            while exchange.unanswered:
                link.turn(exchange, deadline)
                if link.is_answered and clock() >= deadline:
                    break  # another turn would close the connection
            if link.connection is not None:
                link.connection.send(
                    exchange.unwatch(next(self._request_ids) & 0xFFFFFFFF), clock() + END_S
                )
        except BaseException as error:
            link.close()  # which also ends the watch
            is_late = isinstance(error, NoAnswerError) and clock() >= deadline
            if not is_late and (not isinstance(error, OSError) or is_foreign(error)):
                raise
        pool.give_back(channel)
        return exchange.answer

    def _exchange(self, exchange: Any, deadline: float, nodes: Nodes | None = None) -> None:
        """Run an exchange that needs no session, at that shard or else at the client's home."""
        if self._caller.unsettled and nodes is None:
            self._settle()
        pool = self._pool if nodes is None else self._shard_pools.get(nodes) or self._pool_of(nodes)
        channel = pool.take(False, deadline)
        try:
            self._run(channel, exchange, deadline)
        except BaseException:
            pool.discard(channel)
            raise
        pool.give_back(channel)

    def _send_single(self, channel: Channel, command: bytes, deadline: float) -> Reply | None:
        """Send a command on the fast path. Returns the reply, or None if the session has it."""
        link, nodes = channel.link, self._nodes
        nodes.awaited = link.awaited
        try:
            reply = link.ask(
                channel.session, command, deadline + link.timeouts.extra_s, channel.used
            )
        finally:
            nodes.awaited = None
        if reply is None:
            self._run(channel, channel.session, deadline)
        return reply

    def _run(self, channel: Channel, exchange: Any, deadline: float) -> None:
        link, nodes, timeouts = channel.link, self._nodes, channel.link.timeouts
        nodes.awaited = link.awaited
        try:
            while True:
                link.turn(exchange, deadline + timeouts.extra_s)
                if not exchange.unanswered:
                    return
        finally:
            nodes.awaited = None

    def _wait(
        self, channel: Channel, session: ClientSession, deadline: float, stop: Stop | None
    ) -> None:
        """Run a command that may wait at the node, until it is answered or `stop` ends it."""
        link, nodes, timeouts = channel.link, self._nodes, channel.link.timeouts
        nodes.awaited = link.awaited_message
        turn = link.turn if stop is None else functools.partial(stop.turn, link)
        closed = False
        try:
            while session.unanswered:
                closed = turn(session, deadline + timeouts.extra_s) or closed
                session.heard(link.liveness.received_until)
        finally:
            nodes.awaited = None
        channel.session_used = session_clock()
        if closed:
            channel.session = self._pool.new_session()
