"""Runs a race of dials (core/race.py) on non-blocking sockets, in the calling thread.

A *race* opens connections to several addresses, one shortly after another, and the first node that
answers wins. An *attempt* is a *dial*, which connects to the IP address in its `info`, or the DNS
look-up before that, whose `info` is None. Once connected, a dial sends its *opening*: the start of
the TLS handshake, or the protocol's greeting.
"""

import contextlib
import math
import select
from collections.abc import Callable, Iterator

from raftnet.client.blocking.lookups import LookUp, look_up, numeric_infos
from raftnet.client.blocking.sockets import Dial
from raftnet.client.core.choice import ClusterChoice
from raftnet.client.core.clocks import clock
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.networkerrors import NO_ANSWER, is_foreign
from raftnet.client.core.race import Attempt, Race
from raftnet.errors import MalformedError

_WAIT_S_MAX = 3600.0  # poll and select take no infinite time
_LOOK_UP_CHECK_S = 0.005  # a look-up has no socket to wait for, so it is checked this often


def run_race(race: Race, endpoint: Endpoint, deadline: float, greets: bool = True) -> Dial:
    """Run the race, and return the winner's dial.

    Raises the OSError or MalformedError of the race's first address, or TimeoutError at the
    deadline. The first node that answers wins. Without `greets` and without TLS nothing is sent, so
    the first dial that connects wins.
    """
    attempts = _Attempts(race, endpoint, greets)
    try:
        while (now := clock()) < deadline:
            attempts.end_overdue(now)
            attempts.start_due()
            winner = attempts.wait(min(deadline, race.wake_at()) - clock())
            if winner is not None:
                return winner
        raise TimeoutError(NO_ANSWER)
    finally:
        attempts.close()
        race.end(clock())


def run_choice(
    choice: ClusterChoice, endpoint: Endpoint, deadline: float, greet: Callable[[Dial], None]
) -> None:
    """Run the dials of a choice until it is over, or until the deadline. `greet` gets each dial
    that a node has answered, and must close its socket."""
    attempts = _Attempts(choice, endpoint, greets=True)
    try:
        while (now := clock()) < deadline:
            attempts.start_due()
            wait_s = min(choice.next_wait_s(now), deadline - now)
            if choice.is_over:
                return
            if dial := attempts.wait(wait_s):
                greet(dial)
    finally:
        attempts.close()


class _Attempts:
    """The sockets and look-ups of a race's running attempts."""

    def __init__(self, race: Race, endpoint: Endpoint, greets: bool) -> None:
        self._race = race
        self._endpoint = endpoint
        self._greets = greets
        self._dials: dict[Attempt, Dial] = {}  # a Dial holds the attempt's socket
        self._look_ups: dict[Attempt, LookUp] = {}

    def end_overdue(self, now: float) -> None:
        for attempt in self._race.overdue(now):
            self._fail(attempt, TimeoutError(NO_ANSWER))

    def start_due(self) -> None:
        while attempt := self._race.take_due(clock()):
            with self._reporting_errors(attempt):
                self._start(attempt)

    def _start(self, attempt: Attempt) -> None:
        """Begin to connect to the attempt's IP address. If it has none yet, look up its host name
        instead."""
        if attempt.info is not None:
            dial = self._dials[attempt] = Dial(self._endpoint, attempt.info, self._greets)
            self._race.began(attempt, clock())
            dial.start_connecting()
        elif infos := numeric_infos(attempt.address):  # the host is an IP address
            self._race.found(attempt, infos)
        else:
            self._look_ups[attempt] = look_up(attempt.address)
            self._race.began(attempt, clock())

    def wait(self, seconds: float) -> Dial | None:
        """Wait for at most `seconds` until an attempt makes progress. Returns the Dial object that
        holds the winner's socket, or None if there is no winner yet."""
        longest_s = _WAIT_S_MAX
        if self._look_ups:  # a look-up has no socket to wait for, so it must be polled
            longest_s = _LOOK_UP_CHECK_S
        seconds = max(0.0, min(seconds, longest_s))
        if self._dials:
            for attempt in _wait_for_sockets(self._dials, seconds):
                with self._reporting_errors(attempt):
                    if self._continue(attempt):
                        self._race.won(attempt)
                        return self._dials.pop(attempt)
        else:
            oldest_look_up = next(iter(self._look_ups.values()))
            oldest_look_up.wait(seconds)
        looked_up = [attempt for attempt, lookup in self._look_ups.items() if lookup.is_done]
        for attempt in looked_up:
            with self._reporting_errors(attempt):
                self._race.found(attempt, self._look_ups.pop(attempt).result())
        return None

    def _continue(self, attempt: Attempt) -> bool:
        """Take the next step of a dial whose socket is ready, and return whether it has won."""
        dial = self._dials[attempt]
        if dial.is_connecting:
            dial.check_connected()
            dial.send_opening()
            self._race.connected(attempt, dial.sent_at)
            return not dial.opening  # if nothing was sent, no answer is expected
        try:
            dial.take_answer(attempt.address, dial.socket.recv(Dial.ANSWER_BYTES))
        except BlockingIOError:  # a socket may be reported as ready without data
            return False
        return True

    @contextlib.contextmanager
    def _reporting_errors(self, attempt: Attempt) -> Iterator[None]:
        """Turn a network error in the block into a failure of this attempt. An error that the
        program raised, as from a signal handler, passes through."""
        try:
            yield
        except (OSError, MalformedError) as error:
            if is_foreign(error):
                raise
            self._fail(attempt, error)

    def _fail(self, attempt: Attempt, error: Exception) -> None:
        """Close the attempt's socket, and tell the race, which raises the error if it ends the
        race."""
        if attempt in self._dials:
            self._dials.pop(attempt).socket.close()
        self._race.failed(attempt, error, clock())

    def close(self) -> None:
        for dial in self._dials.values():
            dial.socket.close()


def _wait_for_sockets(dials: dict[Attempt, Dial], seconds: float) -> list[Attempt]:
    """Return the attempts that have connected, failed or been answered, the oldest first."""
    if not hasattr(select, "poll"):  # Windows has none, and eventlet removes it
        connecting = [dial.socket for dial in dials.values() if dial.is_connecting]
        connected = [dial.socket for dial in dials.values() if not dial.is_connecting]
        readable, writable, refused = select.select(connected, connecting, connecting, seconds)
        ready = {sock.fileno() for sock in (*readable, *writable, *refused)}
    else:
        poll = select.poll()
        for dial in dials.values():
            if dial.is_connecting:
                poll.register(dial.socket, select.POLLOUT)
            else:
                poll.register(dial.socket, select.POLLIN)
        ready = {descriptor for descriptor, _ in poll.poll(math.ceil(seconds * 1000))}
    return [attempt for attempt, dial in dials.items() if dial.socket.fileno() in ready]
