"""Runs a race of dials (core/race.py) with one task for each attempt.

A *race* opens connections to several addresses, one shortly after another, and the first node that
answers wins. An *attempt* is a *dial*, which connects to the IP address in its `info`, or the DNS
look-up before that, whose `info` is None.

No attempt uses the event loop's `getaddrinfo`, which waits for threads that the application may
keep busy. Reading uses the loop's `sock_recv`, because Windows's loop has no `add_reader`.
"""

import asyncio
import contextlib
import math
import sys
from collections.abc import Awaitable, Callable, Sequence

from raftnet.client.blocking.lookups import look_up, numeric_infos
from raftnet.client.blocking.sockets import Dial
from raftnet.client.core.choice import ClusterChoice
from raftnet.client.core.clocks import clock
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.networkerrors import NO_ANSWER
from raftnet.client.core.race import AddressInfo, Attempt, Race
from raftnet.errors import MalformedError


async def run_race(race: Race, endpoint: Endpoint) -> Dial:
    """Run the race, and return the winner's dial. Raises the OSError or MalformedError of the
    race's first address, if that fails before any node has answered."""
    attempts = _Attempts(race, endpoint)
    try:
        while True:
            attempts.end_overdue(clock())
            attempts.start_due()
            winner = await attempts.wait(race.wake_at() - clock())
            if winner is not None:
                return winner
    except asyncio.CancelledError:
        await attempts.cancel()  # the program may close its event loop next
        raise
    finally:
        attempts.close()
        race.end(clock())


async def run_choice(
    choice: ClusterChoice, endpoint: Endpoint, greet: Callable[[Dial], Awaitable[None]]
) -> None:
    """Run the dials of a choice until it is over. `greet` gets each dial that a node has answered,
    and must close its socket."""
    attempts = _Attempts(choice, endpoint)
    try:
        while True:
            attempts.start_due()
            wait_s = choice.next_wait_s(clock())
            if choice.is_over:
                return
            if dial := await attempts.wait(wait_s):
                await greet(dial)
    except asyncio.CancelledError:
        await attempts.cancel()  # the program may close its event loop next
        raise
    finally:
        attempts.close()


class _Attempts:
    """The tasks of a race's running attempts."""

    def __init__(self, race: Race, endpoint: Endpoint) -> None:
        self._race = race
        self._endpoint = endpoint
        self._loop = asyncio.get_running_loop()
        self._tasks: dict[Attempt, asyncio.Task[Dial | None]] = {}
        self._changed = asyncio.Event()  # an attempt has begun or ended

    def end_overdue(self, now: float) -> None:
        """Cancel the attempts whose time is over, and report them to the race as timed out."""
        for attempt in self._race.overdue(now):
            _discard(self._tasks.pop(attempt))
            self._race.failed(attempt, TimeoutError(NO_ANSWER), now)

    def start_due(self) -> None:
        """Start a task for the next attempt, if one is due."""
        if attempt := self._race.take_due(clock()):
            task = asyncio.Task(self._run(attempt))  # never eager, whatever the task factory
            task.add_done_callback(lambda _: self._changed.set())
            self._tasks[attempt] = task

    async def _run(self, attempt: Attempt) -> Dial | None:
        """Return the attempt's dial once the node has answered, or None if the attempt is a
        look-up."""
        if attempt.info is not None:
            return await self._dial(attempt, attempt.info)
        await self._look_up(attempt)
        return None

    def _began(self, attempt: Attempt) -> None:
        """Tell the race that the attempt has begun, and wake `wait`, because the time of the next
        attempt is now known."""
        self._race.began(attempt, clock())
        self._changed.set()

    async def _look_up(self, attempt: Attempt) -> None:
        """Find the IP addresses of the attempt's node, and pass them to the race."""
        infos = numeric_infos(attempt.address)
        if not infos:  # the host is a name, so ask the name server
            self._began(attempt)
            infos = await _infos_of_name(attempt.address)
        self._race.found(attempt, infos)

    async def _dial(self, attempt: Attempt, info: AddressInfo) -> Dial:
        """Connect to one IP address, send the opening bytes, and wait for the node's first
        answer."""
        dial = Dial(self._endpoint, info)
        try:
            self._began(attempt)
            await _connect(dial)
            dial.send_opening()
            self._race.connected(attempt, dial.sent_at)
            answer = await self._loop.sock_recv(dial.socket, Dial.ANSWER_BYTES)
            dial.take_answer(attempt.address, answer)
        except BaseException:
            dial.socket.close()
            raise
        return dial

    async def wait(self, seconds: float) -> Dial | None:
        """Wait for at most `seconds` until an attempt begins or ends. Returns the winner's dial, or
        None if there is no winner yet."""
        if not any(task.done() for task in self._tasks.values()):
            self._changed.clear()
        timer = None
        if seconds < math.inf:
            timer = self._loop.call_later(max(0.0, seconds), self._changed.set)
        try:
            await self._changed.wait()
        finally:
            if timer is not None:
                timer.cancel()
        ended = [attempt for attempt, task in self._tasks.items() if task.done()]
        for attempt in ended:
            try:
                dial = self._tasks.pop(attempt).result()
            except (OSError, MalformedError) as error:
                self._race.failed(attempt, error, clock())
                continue
            if dial is not None:
                self._race.won(attempt)
                return dial
        return None

    async def cancel(self) -> None:
        """Close all attempts, and wait until their tasks have ended."""
        self.close()
        if self._tasks:
            await asyncio.wait(self._tasks.values())

    def close(self) -> None:
        """Cancel the remaining attempts and close their sockets, without waiting."""
        if not self._loop.is_closed():  # else the tasks end when they are garbage collected
            for task in self._tasks.values():
                _discard(task)


async def _infos_of_name(address: str) -> Sequence[AddressInfo]:
    """Return the result of a host name's look-up. If this is cancelled, the look-up continues."""
    loop = asyncio.get_running_loop()
    done = asyncio.Event()

    def wake() -> None:
        with contextlib.suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(done.set)

    lookup = look_up(address)
    lookup.listeners.add(wake)
    try:
        if not lookup.is_done:
            await done.wait()
    finally:
        lookup.listeners.discard(wake)
    return lookup.result()


async def _connect(dial: Dial) -> None:
    """Connect the dial's socket, or raise OSError.

    The `sock_connect` of uvloop looks up even an IP address, after the application's look-ups. So
    only Windows uses that method, because its loop has no `add_writer`.
    """
    loop = asyncio.get_running_loop()
    if sys.platform == "win32":
        await loop.sock_connect(dial.socket, dial.socket_address)
        return
    dial.start_connecting()
    descriptor = dial.socket.fileno()
    writable = asyncio.Event()
    loop.add_writer(descriptor, writable.set)
    try:
        await writable.wait()
    finally:
        loop.remove_writer(descriptor)
    dial.check_connected()


def _discard(task: asyncio.Task[Dial | None]) -> None:
    """Cancel an attempt's task. If the task has already got an answer, close its socket."""
    was_running = task.cancel()
    if was_running or task.cancelled() or task.exception():
        return
    if dial := task.result():
        dial.socket.close()
