"""Runner: executes the operations of calls/ for the blocking client.

An *operation* is a Command (a write, sent in a session), a Question (a read), or a generator that
yields them and receives their results. Each call has its own *channel*, a connection with a session
(pool.py), in any number of threads or forked processes. Calls wait for each other only in a burst
(turns.py). core/session.py decides what a retry may repeat, and link.py where to send it.

A request goes to the client's *home*, the cluster that it was given, unless the store is sharded.
Then it goes straight to the owner of its names, or through a Router (calls/routing.py) if that
owner is unknown or answers MOVED. A command is *resumed* if it continues the session of an earlier
request whose outcome is unknown (core/resume.py).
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

_READ = int(Kind.READ)
_WATCH = int(Kind.WATCH)
_ID_MASK = 0xFFFFFFFF  # a request id has 32 bits


class _ThreadState(CallerState):
    """The state of one thread."""

    def __init__(self, client_state: ClientState) -> None:
        super().__init__(client_state)
        # Called before the thread's next request: for running streams, and for acknowledgements.
        self.unsettled: list[Callable[[], None]] = []
        self.is_urgent = False  # its commands do not wait for a turn


@functools.cache
def _thread_local(local: type) -> type[_ThreadState]:
    """Return a subclass of _ThreadState whose attributes are separate for each thread.

    `local` is threading.local. It is passed in, because gevent and eventlet may replace it after
    the import.
    """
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
        """Finish the pending acknowledgements, and close the channels of all shards within
        `limit_s`. Later calls get new pools."""
        for acks in list(self._pipelines):
            acks.finish()
        home_pool, self._pool = self._pool, Pool(self._template, self._request_ids)
        shard_pools = self._shard_pools
        deadline = clock() + limit_s
        self._shard_pools = {}
        for_each(lambda pool: pool.close(deadline), [*shard_pools.values(), home_pool])

    def _pool_of(self, nodes: Nodes) -> Pool:
        """Return the pool of channels to this shard, creating it if necessary."""
        if nodes is self._nodes:
            return self._pool
        pool = self._shard_pools.get(nodes)
        if pool is None:  # `setdefault`, because another thread may be first
            pool = self._shard_pools.setdefault(nodes, Pool(Link(nodes), self._request_ids))
        return pool

    def _perform(self, operation: Any, send: Callable[[Command], Any] | None = None) -> Any:
        """Send all requests of an operation, and return its result.

        The result or error of each request is passed back into a generator. `send`, if given, sends
        the commands instead of `_send`.
        """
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
                    if type(request) is Command:
                        result = send(request)
                    else:
                        result = self._ask(request)
                except RaftnetError as error:
                    request = operation.throw(error)
                else:
                    request = operation.send(result)
        except StopIteration as end:
            return end.value

    def _perform_within(self, operation: Any, limit_s: float) -> Any:
        """Run an operation with `limit_s` for each command, if the client's limit is longer. This
        is for the library's own commands, such as renewals, which never wait behind a burst."""
        # A command's time limit is its `wait_s` plus the client's, so a negative one shortens it.
        wait_s = min(0.0, limit_s - self._timeout_s)
        try:
            self._caller.is_urgent = True
            return self._perform(
                operation, lambda command: self._send(command._replace(wait_s=wait_s))
            )
        finally:
            self._caller.is_urgent = False

    def _iterate(self, operation: Any, stop: Stop | None = None) -> Iterator[Any]:
        """Run an operation that produces items, and yield them as they arrive. `stop` ends its
        commands that wait at the node."""
        try:
            request = next(operation)
            while True:
                if type(request) is Items:
                    yield from request.items
                    request = next(operation)
                    continue
                try:
                    if type(request) is Command:
                        result = self._send(request, stop)
                    else:
                        result = self._ask(request)
                except RaftnetError as error:
                    request = operation.throw(error)
                else:
                    request = operation.send(result)
        except StopIteration:
            return

    def _send(self, request: Command, stop: Stop | None = None) -> Any:
        """Run a command at its shard, in the session of a channel, and return its result."""
        caller = self._caller
        client_state = self._client_state
        pool = self._pool
        command, _, wait_s, marked, nodes, resumes = request
        if nodes is not None:  # the request names its shard
            pool = self._pool_of(nodes)
        else:
            if caller.unsettled:
                self._settle(command)
            if self._routes.is_needed:  # the store is sharded
                owner = self._routes.direct(command, OPERATION_AT)
                if owner is None or client_state.resumed:
                    return self._route(request, stop)
                if owner is not self._nodes:
                    pool = self._shard_pools.get(owner) or self._pool_of(owner)
        if marked is None:  # the bytes by which a resume token recognizes the command
            marked = command
        resumption = None
        if client_state.resumed:
            resumption = client_state.take_resumed(marked, self._request_ids)
        deadline = clock() + wait_s + self._timeout_s
        if wait_s > 0 or resumption or caller.is_urgent or command[OPERATION_AT] in SETTLING:
            channel = pool.take(writes=True)  # these calls do not wait for a turn
        else:
            try:
                channel = pool.take(writes=True, deadline=deadline)
            except BaseException:
                caller.newest = None  # nothing was sent, so there is nothing to resume
                raise
        if resumption is None:
            resumed = None
            sent_at = time.time()
        else:
            resumed, channel.session = resumption
            sent_at = resumed.sent
        session = channel.session
        caller.newest = session.session, session.next_sequence, marked, sent_at
        try:
            reply = None
            try:
                if wait_s > 0:  # the command may wait at the node
                    session.submit(command)
                    self._wait(channel, session, deadline, stop)
                elif resumed is None and session.acknowledged:  # a new session may owe a CLOSE
                    reply = self._send_single(channel, command, deadline)
                else:
                    session.submit(command)
                    self._run(channel, session, deadline)
            except NoAnswerError as error:
                self._continue(channel, error, resumes, wait_s, stop)
            result = result_of(request, reply or session.take_answers()[0])
        except RefusedError as error:
            if session.unanswered:
                pool.discard(channel)
            else:  # the refusal was the reply, so the session is fine
                pool.give_back(channel)
            if fallback_of(session) is not None:  # no room for a new session: use the old one
                return self._send(request, stop)
            if nodes is None and self._routes.should_follow(error):
                remaining = shortened(request, began=deadline - self._timeout_s)
                return self._route(remaining, stop, error, was_resumed=resumed is not None)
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
        return result

    def _continue(
        self,
        channel: Channel,
        error: NoAnswerError,
        resumes: Resumes | None,
        wait_s: float = 0.0,
        stop: Stop | None = None,
    ) -> None:
        """Retry the channel's unanswered commands after `error`, until they are answered.

        Each retry has a new time limit. Raises the latest error if `resumes` is None or returns
        False.
        """
        while resumes is not None and resumes(error, channel.link.nodes):
            channel.session.restart_window()
            deadline = clock() + self._timeout_s
            try:
                if wait_s > 0:
                    return self._wait(channel, channel.session, deadline + wait_s, stop)
                return self._run(channel, channel.session, deadline)
            except NoAnswerError as next_error:
                error = next_error
        raise error

    def _route(
        self,
        request: Command,
        stop: Stop | None,
        refusal: RefusedError | None = None,
        was_resumed: bool = False,
    ) -> Any:
        """Send a command through a Router to the shard that owns its names, and return its result.

        A command for several shards is split, and its parts run in parallel. `refusal` is the MOVED
        that an earlier attempt got, and `was_resumed` says whether that attempt resumed a request.
        """

        def is_stopped() -> bool:
            return stop is not None and stop.asked and request.wait_s > 0

        router = self._router(request.wait_s, is_stopped)
        if not was_resumed:
            parts = router.split(request)
            if parts:
                results = for_each(lambda part: self._route(part.command, stop), parts)
                return router.join(request, parts, results)
        steps = router.command(request, refusal, was_resumed)
        return self._perform(steps, functools.partial(self._send, stop=stop))

    def _settle(self, data: bytes = b"", start: int = OPERATION_AT) -> None:
        """Wait for this thread's unfinished work, which must precede its next request.

        `data[start:]` is that request's command, if it is given. Acknowledgements for another shard
        than the command's are then not awaited.
        """
        for settle in list(self._caller.unsettled):
            if self._routes.is_needed and self._is_apart(settle, data[start:]):
                continue
            settle()

    def _ask(self, question: Question) -> Any:
        """Run a Question and return its result. It is a pause, a watch, a read from the leader of a
        shard, or a read from the node at its `address`."""
        kind, body, reply_kind, read, address, of_leader, wait_s, shard, about, _ = question
        if kind == PAUSE:
            return time.sleep(wait_s)
        if kind == _WATCH:
            event = self._next_change(body, question.while_value, clock() + wait_s)
            if event is None:
                return None
            return read(self._caller, event)
        deadline = clock() + wait_s + self._timeout_s
        if address is not None:
            reply = self._ask_by_name(address, question, deadline)
            return read(self._caller, reply)

        request_id = next(self._request_ids) & _ID_MASK
        exchange: Any = Read(kind, body, reply_kind, request_id, of_leader)
        if shard is not None:
            exchange.about = about
        elif self._routes.is_needed and kind == _READ:
            if self._caller.unsettled:
                self._settle(body, READ_AT)
            shard = self._routes.direct(body, READ_AT)
            if shard is None:
                return self._perform(self._router(wait_s).question(question))
        self._exchange(exchange, deadline, shard)
        try:
            return read(self._caller, exchange.answer)
        except RefusedError as error:
            if question.nodes is None and self._routes.should_follow(error):  # the name has moved
                router = self._router(deadline - self._timeout_s - clock())
                return self._perform(router.question(question, error))
            raise

    def _ask_by_name(self, name: str, question: Question, deadline: float) -> bytes:
        """Ask the node with this name, and return the body of its reply. If the name cannot be
        reached, as behind a mapped port, try the address at which that node has greeted."""
        nodes = self._nodes
        address = nodes.way_to(name)
        endpoint = nodes.endpoint.only(address)
        try:
            return ask_node(endpoint, question.kind, question.body, question.reply_kind, deadline)
        except NoAnswerError as error:
            nodes.not_reached(address, str(error))
            if nodes.way_to(name) == address:
                raise
            endpoint = nodes.endpoint.only(nodes.way_to(name))
            return ask_node(endpoint, question.kind, question.body, question.reply_kind, deadline)

    def _next_change(
        self, watch: bytes, while_value: bytes | None, deadline: float
    ) -> bytes | None:
        """Watch a key until the deadline at most, and return the body of the event with its next
        change.

        Returns None if no event came. core/exchange.py explains `while_value`, at NextChange.
        """
        key = decode_watch(watch).name
        pool = self._pool_of(self._routes.owner_of(slot_of(key)))
        channel = pool.take()
        link = channel.link
        exchange = NextChange(watch, next(self._request_ids) & _ID_MASK, while_value)
        try:
            while exchange.unanswered:
                link.turn(exchange, deadline)
                if link.is_answered and clock() >= deadline:
                    break  # another turn would close the connection
            if link.connection is not None:
                unwatch = exchange.unwatch(next(self._request_ids) & _ID_MASK)
                link.connection.send(unwatch, clock() + END_S)
        except BaseException as error:
            link.close()  # which also ends the watch
            is_late = isinstance(error, NoAnswerError) and clock() >= deadline
            is_network_error = isinstance(error, OSError) and not is_foreign(error)
            if not is_late and not is_network_error:
                raise
        pool.give_back(channel)
        return exchange.answer

    def _exchange(self, exchange: Any, deadline: float, nodes: Nodes | None = None) -> None:
        """Run an exchange that needs no session, at that shard or else at the client's home."""
        if self._caller.unsettled and nodes is None:
            self._settle()
        if nodes is None:
            pool = self._pool
        else:
            pool = self._shard_pools.get(nodes) or self._pool_of(nodes)  # `get` saves a call
        channel = pool.take(deadline=deadline)
        try:
            self._run(channel, exchange, deadline)
        except BaseException:
            pool.discard(channel)
            raise
        pool.give_back(channel)

    def _send_single(self, channel: Channel, command: bytes, deadline: float) -> Reply | None:
        """Send a command on the fast path, and return its reply.

        If the fast path fails, the command is retried in the usual way. The result is then None,
        and the reply is among the session's answers.
        """
        link = channel.link
        nodes = self._nodes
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
        """Send and receive on the channel until the exchange is answered. Raises NoAnswerError at
        the deadline, or RefusedError."""
        link = channel.link
        nodes = self._nodes
        timeouts = link.timeouts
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
        """Run a command that may wait at the node, until it is answered or `stop` ends it. A stop
        closes the session, so the channel then gets a new one."""
        link = channel.link
        nodes = self._nodes
        timeouts = link.timeouts
        nodes.awaited = link.awaited_message
        was_session_closed = False
        try:
            while session.unanswered:
                if stop is None:
                    link.turn(session, deadline + timeouts.extra_s)
                elif stop.turn(link, session, deadline + timeouts.extra_s):
                    was_session_closed = True
                session.heard(link.liveness.received_until)
        finally:
            nodes.awaited = None
        channel.session_used = session_clock()
        if was_session_closed:
            channel.session = self._pool.new_session()
