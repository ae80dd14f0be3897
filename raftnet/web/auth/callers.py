"""Callers: the tokens that use a web process, each with its own client and Service.

A *caller* is the state kept for one token. Its client connects with that token, so the nodes decide
what the caller may do. The client also needs a *pin*, the fingerprint of the nodes' certificate,
which is derived from the cluster's secret.

A token's *watch* (TokenWatch) keeps a connection to each node, and has the nodes' current verdict:

- `grant`: the token's rights, once a node has accepted it.
- `is_refused`: the token is wrong, revoked or expired.
- `may_have_expired`: it has expired by some clock, but the leader has not confirmed that.
- `is_locked_out`: the nodes' certificate does not match the pin, so they use another secret.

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
from raftnet.wire.auth import Role

CALLERS_MAX = 1_000  # at this limit, a new token replaces the one that has been idle longest
_CHECKED_MAX = 8  # unknown tokens that are checked at a time
_WAITING_MAX = 1_000  # unknown tokens that wait for their turn
_IDLE_S = 600.0  # an unused caller is closed after this time
_MAINTAIN_S = 0.25  # how often `_maintain` runs
_LOG = logging.getLogger(__name__)


class Caller:
    """A token that the nodes have accepted. `requests` are the tasks that answer its requests, and
    `streams` are those of them that are streaming a body."""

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
    """The callers of a web process, by token. Use it as an asynchronous context manager.

    `own` is the service of the process's own credential. It supplies the addresses, the pins and
    the observer, and no route is called with it.
    """

    def __init__(self, own: Service, router: Router) -> None:
        self.own_fault = ""  # why the nodes refuse the process's own credential; "" if they do not
        self._own = own
        self._router = router
        # A Redials limits how many watches reconnect to one node at a time. The callers' watches
        # share one, and the watch of the process's own credential has a separate one.
        self._own_watch = TokenWatch(own.client.endpoint, Redials())
        self._redials = Redials()
        self._last_warning = ""
        self._callers_by_last_use: OrderedDict[str, Caller] = OrderedDict()  # oldest first
        self._running_checks: dict[str, asyncio.Task[Caller | None]] = {}  # by token
        self._check_slots = asyncio.Semaphore(_CHECKED_MAX)
        self._closing_services: set[asyncio.Task[None]] = set()  # one task for each dropped caller

    async def __aenter__(self) -> Self:
        self._maintain()
        return self

    async def __aexit__(self, *_: object) -> None:
        self._timer.cancel()
        self._own_watch.close()
        for check in self._running_checks.values():
            check.cancel()
        for token in list(self._callers_by_last_use):
            self.drop(token)
        await asyncio.gather(*self._closing_services)

    def known(self, token: str) -> Caller | None:
        """Return the token's caller if the nodes have accepted the token and still do. Otherwise
        forget the token and return None."""
        caller = self._callers_by_last_use.get(token)
        if caller is None or not caller.is_valid:
            self.drop(token)
            return None
        self._callers_by_last_use.move_to_end(token)
        caller.used_at = clock()
        return caller

    async def check(self, token: str) -> Caller | None:
        """Return the token's caller, or None if the nodes refuse the token. Raises Problem (503).

        An unknown token is checked with the nodes. Concurrent calls for one token share that check.
        """
        caller = self.known(token)
        if caller is not None:
            return caller
        if token not in self._running_checks:
            if len(self._running_checks) >= _WAITING_MAX:
                raise _too_many_checks()
            self._running_checks[token] = asyncio.create_task(self._check(token))
            self._running_checks[token].add_done_callback(_retrieve_exception)
        return await asyncio.shield(self._running_checks[token])

    async def _check(self, token: str) -> Caller | None:
        """Ask the nodes about the token. Return its caller, or None if they refuse the token.

        Only a few checks run at a time. Raises Problem (503) if this one cannot start in CHECK_S.
        """
        try:
            async with asyncio.timeout(CHECK_S) as slot_timeout, self._check_slots:
                slot_timeout.reschedule(None)  # the check has started, so disable the timeout
                return await self._ask_nodes(token)
        except TimeoutError:
            raise _too_many_checks() from None
        finally:
            del self._running_checks[token]  # `check` has registered this task there

    async def _ask_nodes(self, token: str) -> Caller | None:
        """Return a new caller if the nodes accept the token, or None if they refuse it. Raises
        Problem if they give no verdict.

        While the secret is rotated, this process has two pins. A token works only with the pin of
        the secret that it was created from, so each pin is tried.
        """
        own_client = self._own.client
        pins = [credential.pin for credential in own_client.endpoint.credentials]
        is_refused = False
        is_unreachable = False
        for pin in pins:
            # Do not copy the process's own Endpoint, because that has the key of the secret file.
            endpoint = Endpoint(tuple(self._nodes), credentials=(Credential(pin, token),))
            watch = TokenWatch(endpoint, self._redials)
            try:
                await watch.settle()  # waits for the nodes' verdict
                if watch.is_refused:
                    is_refused = True
                elif watch.grant is not None:
                    return self._add(token, watch)
                elif watch.may_have_expired:
                    raise Problem(
                        503,
                        "the token has expired by the clock of a follower, and no "
                        "leader is reachable to confirm that: retry later, or ask the "
                        "cluster's owner for a new token",
                        RETRY,
                    )
                elif not watch.is_locked_out:  # no verdict, and not because of a wrong pin
                    is_unreachable = True
            finally:
                if token not in self._callers_by_last_use:  # else the new caller keeps the watch
                    watch.close()

        if is_unreachable:
            raise Problem(503, "no node is reachable to check the token: retry later", RETRY)
        if is_refused:
            return None
        raise Problem(  # no pin has matched
            503,
            "the nodes do not use the same secret as this web process: see the log of "
            "the web process",
            RETRY,
        )

    def _add(self, token: str, watch: TokenWatch) -> Caller:
        """Create and return the caller of an accepted token.

        If there are too many callers, drop an idle one. `_longest_idle_token` raises Problem if
        none is idle.
        """
        if len(self._callers_by_last_use) >= CALLERS_MAX:
            self.drop(self._longest_idle_token())
        assert watch.grant is not None
        # The scope keeps this token's Idempotency-Keys apart from those of other tokens. It is made
        # from the token's id, which stays the same under a new secret. The root token has no scope.
        _, token_id = read_token(token)
        if token_id == ROOT_ID:
            scope = ""
        else:
            scope = f"{token_id:016x}"
        shard_map_and_age = self._own.client.store_endpoint.store  # None without shards
        endpoint = replace(watch.endpoint, store=shard_map_and_age)
        client = AsyncClient(endpoint, nobody=stay_silent)  # no warning if no node is reachable
        service = self._own.for_token(client, watch.grant, scope)
        caller = self._callers_by_last_use[token] = Caller(watch, service, self._router)
        return caller

    def _longest_idle_token(self) -> str:
        """Return the least recently used token that has no request in flight. Raises Problem if
        there is none."""
        for token, caller in self._callers_by_last_use.items():  # least recently used first
            if not caller.requests:
                return token
        raise Problem(
            503,
            f"the limit of {CALLERS_MAX} tokens with requests in flight is "
            "reached: retry later, or start another web process",
            RETRY,
        )

    def drop(self, token: str) -> None:
        """Forget a token, and end its streams and waits."""
        caller = self._callers_by_last_use.pop(token, None)
        if caller is not None:
            caller.is_closed = True
            caller.watch.close()
            for stream in caller.streams:
                stream.cancel()
            closing = asyncio.create_task(_close_service(caller.service))
            self._closing_services.add(closing)
            closing.add_done_callback(self._closing_services.discard)

    @property
    def _nodes(self) -> list[str]:
        """The addresses of the nodes that check tokens; in a sharded store, of all shards."""
        addresses = (*self._own.client.known_nodes, *self._own.store.addresses)
        return list(dict.fromkeys(addresses))  # without duplicates

    def _maintain(self) -> None:
        """Drop the tokens that are invalid or were unused for _IDLE_S, and give all other watches
        the current list of nodes. This runs every _MAINTAIN_S."""
        self._timer = asyncio.get_running_loop().call_later(_MAINTAIN_S, self._maintain)
        nodes = self._nodes
        now = clock()
        for token, caller in list(self._callers_by_last_use.items()):
            if caller.requests:  # a request in flight counts as use
                caller.used_at = now
            if caller.is_valid and now < caller.used_at + _IDLE_S:
                caller.watch.follow(nodes)
            else:
                self.drop(token)
        self._own_watch.follow(nodes)
        self._check_own_credential()

    def _check_own_credential(self) -> None:
        """Update `own_fault`, and log each new problem with the process's own credential."""
        watch = self._own_watch
        if watch.is_refused:
            self.own_fault = (
                "the cluster refuses the token of this web process (mistyped, revoked or "
                "expired): restart the web process with a valid URL"
            )
        elif watch.is_locked_out:
            self.own_fault = (
                "the nodes use a different secret from this web process, or none: restart the web "
                "process with their secret file or a URL created from it"
            )
        else:
            self.own_fault = ""

        warning = self.own_fault
        if not warning and watch.grant and watch.grant.role == Role.SEND:
            warning = (
                "the token of this web process has the role send, so the dashboard and /metrics "
                "are incomplete: restart the web process with a token that has the role read"
            )
        if not warning and watch.grant and watch.grant.prefix:
            warning = (
                "the token of this web process has a prefix, so the dashboard and /metrics are "
                "incomplete: restart the web process with a token that has no prefix"
            )
        if warning and warning != self._last_warning:
            _LOG.warning("%s", warning)
        self._last_warning = warning


def _retrieve_exception(task: asyncio.Task[Caller | None]) -> None:
    """Keep asyncio from logging the exception of a check that no request awaits any more."""
    if not task.cancelled():
        task.exception()


async def _close_service(service: Service) -> None:
    """Wait for the pending acknowledgements of a caller's service, and close its clients."""
    await service.acks.settled(limit_s=Limits().stop_s)
    await service.shards.close()
    await service.client.close()


def _too_many_checks() -> Problem:
    return Problem(503, "too many new tokens are waiting to be checked: retry later", RETRY)
