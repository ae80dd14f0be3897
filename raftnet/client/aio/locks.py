"""AsyncLock and AsyncLeadership: a right that one program has at a time, for an AsyncClient. Their
rules are in client/lockstate.py. A task renews them."""

import asyncio
import contextlib
from typing import Self

from raftnet.client.aio.links import Links
from raftnet.client.aio.runner import AsyncRunner
from raftnet.client.aio.watching import AsyncWatching
from raftnet.client.calls import keys
from raftnet.client.calls.locks import LockClaim
from raftnet.client.core.clocks import clock
from raftnet.client.core.process import this_process
from raftnet.client.lockstate import FREEING_EVENTS, LockState
from raftnet.client.values.times import Time
from raftnet.client.watching import named
from raftnet.errors import RaftnetError


class AsyncLock(LockState):
    """What AsyncClient.lock gives, and says: an asynchronous context manager. One object may be
    used again and again, by one task at a time.

    `number`: the fencing number, higher than that of every earlier owner. Give it to a system that
    remembers the highest one and refuses lower ones: then nothing that comes late does harm there.
    `condition`: for `when` of AsyncClient.execute, which then only happens while the lock is held.
    `lost`: an asyncio.Event; `held`: whether the lock is surely still ours.
    """

    lost: asyncio.Event
    _client: AsyncRunner

    def __init__(
        self, client: AsyncRunner, key: str | bytes, ttl_s: Time, wait_s: Time | None
    ) -> None:
        super().__init__(client, key, ttl_s, wait_s)
        self.lost = asyncio.Event()

    async def acquire(self) -> bool:
        """Wait for it; False where `wait_s` is over before. Nobody has it after a call that was
        cancelled."""
        claim, end = self._begin_acquire()
        links = self._links = self._client._for_this_loop
        try:
            while not await self._client._perform(claim.take()):
                if not await self._wait_until_free(end):
                    return False
        except BaseException:
            links.run_in_background(claim.release())  # the lock may be ours already
            raise
        self._note_acquired(claim)
        self._renewing = _Renewer(self, links, claim)
        return True

    async def release(self) -> None:
        """Let others have it, also where this call is cancelled. Where nobody answers, they get it
        when its time is over."""
        renewing, self._renewing = self._renewing, None
        if renewing is None or self._links.home.process != this_process():
            return
        renewing.end()
        try:
            with contextlib.suppress(RaftnetError):  # the stream's own caller gets the error
                await self._client._settle(self._claim.release().command)
        finally:
            await asyncio.wait([self._links.run_in_background(self._claim.release())])

    async def __aenter__(self) -> Self:
        if not await self.acquire():
            raise self._timeout_error()
        return self

    async def __aexit__(self, _: object, error: BaseException | None, __: object) -> None:
        held = self.held or self._links.home.process != this_process()
        await self.release()
        if not held and error is None:
            self._report_loss()

    async def _wait_until_free(self, end: float) -> bool:
        """Wait until the lock may be free. Returns False if the time `end` comes first."""
        client, key = self._client, self._key
        if self._is_free(await client._perform(keys.get(key, None))):
            return True
        if clock() >= end:
            return False
        what, name = named(key, None, None)
        async with AsyncWatching(client, what, name, client.read_index or 0, None) as events:
            while (event := await events.take(max(end - clock(), 0.0))) is not None:
                if event.type in FREEING_EVENTS:
                    return True
        return False


class _Renewer:
    """The task that renews a lock, until `end`."""

    def __init__(self, lock: AsyncLock, links: Links, claim: LockClaim) -> None:
        self._lock = lock
        self._links = links
        self._claim = claim
        self._task = asyncio.create_task(self._run(), name="raftnet lock")

    def end(self) -> None:
        """Stop renewing."""
        self._task.cancel()

    async def _run(self) -> None:
        claim, problem = self._claim, None
        # A running process of 0.3.0 may load this module, and has only the fixed interval.
        pause_s = getattr(self._lock, "_renewal_pause_s", lambda *_: self._lock._renew_every_s)
        while True:
            await asyncio.sleep(pause_s(claim, problem))
            left_s, problem = claim.sure_until - clock(), None
            if left_s > 0:
                try:
                    await self._renew(left_s)
                except RaftnetError as error:
                    problem = error
            self._lock._note_renewal(claim, problem)

    async def _renew(self, left_s: float) -> None:
        # On a slow network a call outlasts its time limit, but `lost` must be set in time.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(left_s):
                await self._links.run_internal(self._claim.renew(), left_s)


class AsyncLeadership(AsyncLock):
    """What AsyncClient.leadership gives, and says: as an AsyncLock, but for long, so that its end
    is no error:

        async with client.leadership("scheduler") as leader:
            while not leader.lost.is_set():
                ...
    """

    def _report_loss(self) -> None:
        """Raise nothing: the block is expected to check `lost` and end."""
