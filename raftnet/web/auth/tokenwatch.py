"""TokenWatch: learns whether the nodes accept a token, and when they stop doing so.

It keeps an idle connection to each node, because a node ends a token's connections when the token
is revoked or expires. This needs no polling and no leader, so the dashboard works without a quorum.

One node's refusal is final, unless the node does not know the token at all: a shard that missed its
creation does not, and the token still works on the others. Only the leader's verdict on expiry is
final. If another clock says that the token has expired, it works only while some node accepts it.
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

CHECK_S = 10.0  # for the first answer of any node
_OTHERS_S = 0.2  # after one node has accepted a token, others may still refuse it
_KNOWERS_S = 1.0  # after one node did not know a token, others may still accept it
_UNKNOWN = "is unknown to this cluster"  # in a node's refusal
_REDIAL_S = 0.5
_HOLD_S = 60.0  # an idle connection can die unnoticed, so it is renewed
_REDIALS_MAX = 2  # at a time to one node, or its restart would cause a storm of them


class _UnknownTokenError(RefusedError):
    """The outcome of a dial to a node that has never had the token."""


class Redials(defaultdict[str, asyncio.Semaphore]):
    """The limit on redials by node, which all watches of a process share."""

    def __init__(self) -> None:
        super().__init__(lambda: asyncio.Semaphore(_REDIALS_MAX))


class TokenWatch:
    """The nodes' verdict on the credentials of an endpoint."""

    def __init__(self, endpoint: Endpoint, redials: Redials) -> None:
        self.endpoint = endpoint
        self.grant: Grant | None = None  # once a node has accepted the token
        self._redials = redials
        self._is_refused = False
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._outcomes: dict[str, type] = {}  # of the latest dial: Grant, or the error's class
        self._changed = asyncio.Event()
        self.follow(endpoint.servers)

    @property
    def is_refused(self) -> bool:
        """Whether the token is wrong, revoked or expired, or no node has ever accepted it and one
        does not know it."""
        return self._is_refused or self.grant is None and self.is_disputed

    @property
    def may_have_expired(self) -> bool:
        """Whether the token has expired by the clock of a follower or of this process, and no node
        accepts it at the moment."""
        expires_ms, outcomes = self.grant.expires_ms if self.grant else 0, self._outcomes.values()
        return Grant not in outcomes and (
            ExpiredHereError in outcomes or 0 < expires_ms <= 1000 * time.time()
        )

    @property
    def is_disputed(self) -> bool:
        """Whether some node does not know the token."""
        return _UnknownTokenError in self._outcomes.values()

    @property
    def is_locked_out(self) -> bool:
        """Whether the nodes that answer have another secret, or none."""
        outcomes = self._outcomes.values()
        return len(outcomes) == len(self._tasks) and PinError in outcomes and Grant not in outcomes

    def follow(self, addresses: Iterable[str]) -> None:
        """Watch these nodes from now on."""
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
                while not (self.grant or self._is_refused or self.is_disputed) and (
                    self._is_dialling or TokenTooNewError in self._outcomes.values()
                ):
                    await self._change()
            async with asyncio.timeout(_KNOWERS_S):
                while not (self.grant or self._is_refused) and self._is_dialling:
                    await self._change()
            async with asyncio.timeout(_OTHERS_S):
                while not self._is_refused and self._is_dialling:
                    await self._change()

    @property
    def _is_dialling(self) -> bool:
        return len(self._outcomes) < len(self._tasks)

    async def _change(self) -> None:
        self._changed.clear()
        await self._changed.wait()

    async def _watch(self, address: str) -> None:
        connection = await self._dial(address)
        while not self._is_refused:
            if connection is not None:
                await self._hold(connection)
            async with self._redials[address]:
                connection = await self._dial(address)
                if connection is None:
                    await asyncio.sleep(_REDIAL_S)  # all tokens wait for a node that is down
        if connection is not None:
            connection.close()

    async def _dial(self, address: str) -> AsyncConnection | None:
        try:
            connection = await dial(self.endpoint.only(address), CHECK_S)
        except (OSError, RaftnetError) as error:
            outcome = type(error)
            if isinstance(error, RefusedError) and error.code == ErrorCode.UNAUTHENTICATED:
                if _UNKNOWN in str(error):
                    outcome = _UnknownTokenError
                else:
                    self._is_refused = True
            self._note(address, outcome)
            return None
        self.grant = connection.grant
        self._note(address, Grant)
        return connection

    async def _hold(self, connection: AsyncConnection) -> None:
        """Wait until the node ends the connection, or it is time to renew it."""
        with contextlib.closing(connection):
            try:
                async with asyncio.timeout(_HOLD_S):
                    if revocation(connection.address, (await connection.frames())[0]):
                        self._is_refused = True
            except TimeoutError:
                return
            except (OSError, RaftnetError):
                pass
        self._note(connection.address, ConnectionError)
        await asyncio.sleep(_REDIAL_S)

    def _note(self, address: str, outcome: type) -> None:
        self._outcomes[address] = outcome
        self._changed.set()
