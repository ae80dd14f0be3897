"""Callers: the tokens that use a web process, each with a client and a Service of its own.

A caller's client is made from the caller's token and a pin, so the nodes decide what it may do.
Only a few unknown tokens are checked at a time; known tokens never wait for that.
"""

import asyncio
import logging
from collections import OrderedDict
from dataclasses import replace
from typing import Self

from raftnet.client.aio.client import AsyncClient
from raftnet.client.core.clocks import clock
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.unreachable import stay_silent
from raftnet.security.credentials import ROOT_ID, Credential, read_token
from raftnet.web.api.api import Api
from raftnet.web.api.routes import Router
from raftnet.web.auth.tokenwatch import CHECK_S, Redials, TokenWatch
from raftnet.web.http.limits import Limits
from raftnet.web.http.messages import Problem
from raftnet.web.http.room import RETRY
from raftnet.web.service import Service

CALLERS_MAX = 1_000
_CHECKED_MAX = 8  # unknown tokens at a time
_WAITING_MAX = 1_000  # unknown tokens that wait for their turn
_IDLE_S = 600.0  # an unused caller is closed after this time
_LOOK_S = 0.25
_LOG = logging.getLogger(__name__)


class Caller:
    """A token that the nodes have accepted. `requests` are the tasks that answer it; `streams` are
    those of them that send a body in pieces."""

    def __init__(self, watch: TokenWatch, service: Service, router: Router) -> None:
        self.watch = watch
        self.service = service
        self.api = Api(service, router)
        self.requests: set[asyncio.Task[None]] = set()
        self.streams: set[asyncio.Task[None]] = set()
        self.used_at = clock()
        self.is_closed = False

    @property
    def is_valid(self) -> bool:
        """Whether the token may still be used."""
        watch = self.watch
        return not (
            self.is_closed or watch.is_refused or watch.is_locked_out or watch.may_have_expired
        )

    def note_request(self) -> asyncio.Task[None]:
        """Count the current task as a request in flight until it ends, and return it."""
        task = asyncio.current_task()
        assert task is not None
        self.requests.add(task)
        task.add_done_callback(self.requests.discard)
        return task


class Callers:
    """An asynchronous context manager. `own` is the service of the process's own credential: it
    supplies the addresses, the pins and the observer, and no route is called with it."""

    def __init__(self, own: Service, router: Router) -> None:
        self.own_fault = ""  # why the nodes refuse the process's own credential
        self._own = own
        self._router = router
        self._watch = TokenWatch(own.client.endpoint, Redials())
        self._redials = Redials()
        self._warning = ""
        self._known: OrderedDict[str, Caller] = OrderedDict()  # least recently used first
        self._checks: dict[str, asyncio.Task[Caller | None]] = {}
        self._turns = asyncio.Semaphore(_CHECKED_MAX)
        self._closing: set[asyncio.Task[None]] = set()

    async def __aenter__(self) -> Self:
        self._look()
        return self

    async def __aexit__(self, *_: object) -> None:
        self._timer.cancel()
        self._watch.close()
        for check in self._checks.values():
            check.cancel()
        for token in list(self._known):
            self.drop(token)
        await asyncio.gather(*self._closing)

    def known(self, token: str) -> Caller | None:
        """Return the token's caller, if the nodes have accepted it and still do."""
        caller = self._known.get(token)
        if caller is None or not caller.is_valid:
            self.drop(token)
            return None
        self._known.move_to_end(token)
        caller.used_at = clock()
        return caller

    async def check(self, token: str) -> Caller | None:
        """Return the token's caller, or None if the nodes refuse it. Raises Problem (503)."""
        if caller := self.known(token):
            return caller
        if token not in self._checks:
            if len(self._checks) >= _WAITING_MAX:
                raise _too_many_checks()
            self._checks[token] = asyncio.create_task(self._check(token))
            self._checks[token].add_done_callback(lambda task: task.cancelled() or task.exception())
        return await asyncio.shield(self._checks[token])

    async def _check(self, token: str) -> Caller | None:
        try:
            async with asyncio.timeout(CHECK_S) as waiting, self._turns:
                waiting.reschedule(None)
                return await self._ask_nodes(token)
        except TimeoutError:
            raise _too_many_checks() from None
        finally:
            del self._checks[token]

    async def _ask_nodes(self, token: str) -> Caller | None:
        """Try the token under each pin: it counts only under the certificate of its own secret."""
        own = self._own.client
        is_refused = is_unreachable = False
        for pin in [credential.pin for credential in own.endpoint.credentials]:
            # A new Endpoint, because a derived one would keep the key of the secret file.
            watch = TokenWatch(
                Endpoint(tuple(self._nodes), credentials=(Credential(pin, token),)), self._redials
            )
            try:
                await watch.settle()
                if watch.grant is not None and not watch.is_refused:
                    return self._add(token, watch)
                if watch.may_have_expired and not watch.is_refused:
                    raise Problem(
                        503,
                        "the token has expired by the clock of a follower, and no "
                        "leader is reachable to confirm that: retry later, or ask the "
                        "cluster's owner for a new token",
                        RETRY,
                    )
                is_refused |= watch.is_refused
                is_unreachable |= not (watch.is_refused or watch.is_locked_out)
            finally:
                if token not in self._known:
                    watch.close()
        if is_refused and not is_unreachable:
            return None
        raise Problem(
            503,
            "no node is reachable to check the token: retry later"
            if is_unreachable
            else "the nodes do not use the same secret as this web process: see the log of "
            "the web process",
            RETRY,
        )

    def _add(self, token: str, watch: TokenWatch) -> Caller:
        if len(self._known) >= CALLERS_MAX:
            idle = next((each for each, caller in self._known.items() if not caller.requests), None)
            if idle is None:
                raise Problem(
                    503,
                    f"the limit of {CALLERS_MAX} tokens with requests in flight is "
                    "reached: retry later, or start another web process",
                    RETRY,
                )
            self.drop(idle)
        assert watch.grant is not None
        _, token_id = read_token(token)  # it stays the same under a new secret
        endpoint = replace(watch.endpoint, store=self._own.client.store_endpoint.store)
        service = self._own.for_token(
            AsyncClient(endpoint, nobody=stay_silent),
            watch.grant,
            "" if token_id == ROOT_ID else f"{token_id:016x}",
        )
        caller = self._known[token] = Caller(watch, service, self._router)
        return caller

    def drop(self, token: str) -> None:
        """Forget a token, and end its streams and waits."""
        caller = self._known.pop(token, None)
        if caller is not None:
            caller.is_closed = True
            caller.watch.close()
            for stream in caller.streams:
                stream.cancel()
            closing = asyncio.create_task(_close(caller.service))
            self._closing.add(closing)
            closing.add_done_callback(self._closing.discard)

    @property
    def _nodes(self) -> list[str]:
        """The nodes that check tokens: in a store, those of all shards."""
        return list(dict.fromkeys((*self._own.client.known_nodes, *self._own.store.addresses)))

    def _look(self) -> None:
        """Drop refused and unused tokens, and follow changes of the membership."""
        self._timer = asyncio.get_running_loop().call_later(_LOOK_S, self._look)
        nodes, now = self._nodes, clock()
        for token, caller in list(self._known.items()):
            if caller.requests:
                caller.used_at = now
            if caller.is_valid and now < caller.used_at + _IDLE_S:
                caller.watch.follow(nodes)
            else:
                self.drop(token)
        self._watch.follow(nodes)
        self._check_own()

    def _check_own(self) -> None:
        """Log one line when something goes wrong with the process's own credential."""
        watch = self._watch
        self.own_fault = (
            "the cluster refuses the token of this web process (mistyped, revoked or expired): "
            "restart the web process with a valid URL"
            if watch.is_refused
            else "the nodes use a different secret from this web process, or none: restart the web "
            "process with their secret file or a URL created from "
            "it"
            if watch.is_locked_out
            else ""
        )
        warning = self.own_fault or (
            "the token of this web process has a prefix, so the dashboard and /metrics are "
            "incomplete: restart the web process with a token that has no "
            "prefix"
            if watch.grant and watch.grant.prefix
            else ""
        )
        if warning and warning != self._warning:
            _LOG.warning("%s", warning)
        self._warning = warning


async def _close(service: Service) -> None:
    await service.acks.settled(Limits().stop_s)
    await service.shards.close()
    await service.client.close()


def _too_many_checks() -> Problem:
    return Problem(503, "too many new tokens are waiting to be checked: retry later", RETRY)
