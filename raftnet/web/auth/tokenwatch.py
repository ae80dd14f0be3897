"""TokenWatch: learns whether the nodes accept a token, and when they stop doing so.

It keeps an idle connection to each node, because a node ends a token's connections when the token
is revoked or expires. This needs no polling and no leader, so the dashboard works without a quorum.
To *dial* a node is to connect to it and authenticate.

If one node refuses the token, that is final, with two exceptions:

- The node does not know the token at all. The token is then *disputed*. The node's shard may have
  missed its creation, so it can still work on the other shards.
- The token has expired by a follower's clock. Only the leader's clock is final, so the token keeps
  working as long as some node accepts it.
"""

import asyncio
import contextlib
import time
from collections import defaultdict
from collections.abc import Iterable

from raftnet.client.aio.connection import AsyncConnection, dial
from raftnet.client.core.authentication import (
    ExpiredHereError,
    TokenTooNewError,
    revocation,
)
from raftnet.client.core.endpoint import Endpoint
from raftnet.errors import ErrorCode, PinError, RaftnetError, RefusedError
from raftnet.wire.auth import Grant

CHECK_S = 10.0  # the time limit for the first answer of any node
_AFTER_ACCEPTANCE_S = 0.2  # after one node has accepted a token, others may still refuse it
_AFTER_DISPUTE_S = 1.0  # after one node did not know a token, others may still accept it
_UNKNOWN_TOKEN_TEXT = "is unknown to this cluster"  # in the error of a node that never had it
_REDIAL_S = 0.5
_HOLD_S = 60.0  # an idle connection can die unnoticed, so it is renewed
_REDIALS_MAX = 2  # concurrent redials to one node, or its restart would cause a storm of them


class _UnknownTokenError(RefusedError):
    """The outcome of a dial to a node that has never had the token."""


class Redials(defaultdict[str, asyncio.Semaphore]):
    """The limit on redials by node, which all watches of a process share."""

    def __init__(self) -> None:
        super().__init__(lambda: asyncio.Semaphore(_REDIALS_MAX))


class TokenWatch:
    """The nodes' verdict on the credentials of an endpoint.

    `grant` has the token's rights, once a node has accepted it. `_tasks` has a task for each node's
    address. `_outcomes` has the result of each node's latest dial, as a class: Grant if the node
    accepted the token, and otherwise the class of the error.
    """

    def __init__(self, endpoint: Endpoint, redials: Redials) -> None:
        self.endpoint = endpoint
        self.grant: Grant | None = None  # once a node has accepted the token
        self._redials = redials
        self._is_refused = False  # a node has refused the token, and that is final
        self._tasks: dict[str, asyncio.Task[None]] = {}  # by address
        self._outcomes: dict[str, type] = {}  # by address
        self._changed = asyncio.Event()
        self.follow(endpoint.servers)

    @property
    def is_refused(self) -> bool:
        """Whether the token is wrong, revoked or expired. A disputed token counts as wrong if no
        node has ever accepted it."""
        return self._is_refused or (self.grant is None and self.is_disputed)

    @property
    def may_have_expired(self) -> bool:
        """Whether the token has expired by the clock of a follower or of this process, and no node
        accepts it at the moment."""
        outcomes = self._outcomes.values()
        if Grant in outcomes:
            return False
        if ExpiredHereError in outcomes:  # expired by a follower's clock
            return True
        if not self.grant:
            return False
        return 0 < self.grant.expires_ms <= 1000 * time.time()  # 0 means that it never expires

    @property
    def is_disputed(self) -> bool:
        """Whether some node does not know the token."""
        return _UnknownTokenError in self._outcomes.values()

    @property
    def is_locked_out(self) -> bool:
        """Whether the nodes use another cluster secret than this endpoint, or none.

        That is assumed once every node was dialled, none accepts the token, and at least one did
        not show the expected TLS certificate (PinError).
        """
        outcomes = self._outcomes.values()
        has_dialled_all = len(outcomes) == len(self._tasks)
        return has_dialled_all and PinError in outcomes and Grant not in outcomes

    def follow(self, addresses: Iterable[str]) -> None:
        """Watch exactly these nodes from now on: start and cancel tasks as needed."""
        wanted = set(addresses)
        for address in self._tasks.keys() - wanted:
            self._tasks.pop(address).cancel()
            self._outcomes.pop(address, None)
        for address in wanted - self._tasks.keys():
            self._tasks[address] = asyncio.create_task(self._watch(address))

    def close(self) -> None:
        """End all connections."""
        self.follow(())

    async def settle(self) -> None:
        """Wait until the nodes have accepted or refused the token, or cannot be reached."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CHECK_S):
                while self._awaits_first_verdict:
                    await self._await_change()
            # If a node does not know the token, another one may still accept it.
            async with asyncio.timeout(_AFTER_DISPUTE_S):
                while not (self.grant or self._is_refused) and self._is_dialling:
                    await self._await_change()
            # If a node has accepted the token, another one may still refuse it.
            async with asyncio.timeout(_AFTER_ACCEPTANCE_S):
                while not self._is_refused and self._is_dialling:
                    await self._await_change()

    @property
    def _awaits_first_verdict(self) -> bool:
        """Whether no node has accepted, refused or disputed the token, but one still may."""
        if self.grant or self._is_refused or self.is_disputed:
            return False
        # TokenTooNewError comes from a node whose log lags behind the token's creation. That node
        # may accept the token at the next dial.
        return self._is_dialling or TokenTooNewError in self._outcomes.values()

    @property
    def _is_dialling(self) -> bool:
        """Whether the first dial of some node has not ended yet."""
        return len(self._outcomes) < len(self._tasks)

    async def _await_change(self) -> None:
        """Wait until the next outcome is recorded."""
        self._changed.clear()
        await self._changed.wait()

    async def _watch(self, address: str) -> None:
        """Keep a connection to one node open, and redial it, until the token is refused."""
        connection = await self._dial(address)
        while not self._is_refused:
            if connection is not None:
                await self._hold(connection)
            # The watches of all tokens share this semaphore. The pause after a failure holds it
            # too, so that together they do not flood a node that is down.
            async with self._redials[address]:
                connection = await self._dial(address)
                if connection is None:
                    await asyncio.sleep(_REDIAL_S)
        if connection is not None:
            connection.close()

    async def _dial(self, address: str) -> AsyncConnection | None:
        """Dial a node, and record the outcome. Return the connection, or None if that failed."""
        try:
            connection = await dial(self.endpoint.only(address), CHECK_S)
        except (OSError, RaftnetError) as error:
            # Expiry by a follower's clock is an ExpiredHereError. That is no RefusedError, so it
            # is only recorded.
            outcome = type(error)
            if isinstance(error, RefusedError) and error.code == ErrorCode.UNAUTHENTICATED:
                if _UNKNOWN_TOKEN_TEXT in str(error):  # disputed, which is not final
                    outcome = _UnknownTokenError
                else:
                    self._is_refused = True
            self._record_outcome(address, outcome)
            return None
        self.grant = connection.grant
        self._record_outcome(address, Grant)
        return connection

    async def _hold(self, connection: AsyncConnection) -> None:
        """Keep the idle connection open until the node ends it, or for at most _HOLD_S.

        A node that ends the connection because the token was revoked or has expired says so in a
        last frame. The token is then marked as refused. Expiry by a follower's clock has another
        error code, which `revocation` ignores.
        """
        with contextlib.closing(connection):
            try:
                async with asyncio.timeout(_HOLD_S):
                    frames = await connection.frames()
                    if revocation(connection.address, frames[0]):
                        self._is_refused = True
            except TimeoutError:
                return  # an idle connection can die unnoticed, so the caller renews it
            except OSError, RaftnetError:
                pass
        # Whatever ended the connection, this node no longer counts as accepting the token.
        self._record_outcome(connection.address, ConnectionError)
        await asyncio.sleep(_REDIAL_S)

    def _record_outcome(self, address: str, outcome: type) -> None:
        self._outcomes[address] = outcome
        self._changed.set()
