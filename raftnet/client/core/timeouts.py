"""Timeouts: how long a client waits for a node before it tries elsewhere, from what it measured.

Rules: nothing here decides an outcome, only when to try again; sessions make that harmless. Round
trips are measured from the greeting on, for each address; the first few may be luck (packets that
overtook others), so an address is taken to be no nearer than the others until it has shown it, and
anew whenever something took too long there. That doubles all waits, too, and whatever was answered
in time halves them again: a first dial on a path of seconds succeeds after a few tries, and one
node that is cut off does not make the client slow for good. Threads share one Timeouts, and a
signal handler may interrupt any of its lines: nothing relies on what was there a line before.

A whole call has a time limit too. Where nobody set one, it is longer on a slow network: whoever
waits for an answer adds `extra_s` to the deadline in every turn, as greetings may come meanwhile.
"""

CALL_S = 30.0               # for a call, where nobody set a limit
EXTRA_S_MAX = 90.0          # on top of that
CALL_ROUND_TRIPS = 60       # a call has time for so many: it may see an election, and losses
DIAL_S_MIN = 1.0            # to connect; and for the greeting after it
QUIET_S_MIN = 0.4           # silence after which a node is asked for a sign of life
ANSWER_S_MIN = 0.6          # for that sign: what lives gives it at once
LAST_TRY_S = 0.05           # no retry after a pause with less left: the outcome may be unknown
TIMEOUT_S_MAX = 15.0       # no wait for a single step is longer
QUIET_S_MAX = 3.0           # a node that answers, but has nothing to say yet, is asked less often
ROUND_TRIPS = 4             # a wait holds so many: packets are lost, and sent again late
SAMPLES_TRUSTED = 4         # of an address, against what the others are like
PAUSE_FACTOR = 10           # one sample so many times as long as the next one was a pause
NEAR_S = 0.1                # up to this round trip, all waits are at their minimum
_ADDRESSES_MAX = 64
_UNKNOWN = (0.0, 0, 0.0)


def greeting_s(dial_s: float, connecting_s: float) -> float:
    """Return the timeout for a greeting, which is longer if connecting was slow."""
    return max(dial_s, ROUND_TRIPS * connecting_s)


class Timeouts:
    """The waits of one client. Times in seconds."""

    def __init__(self):
        # By address: smoothed, samples, and the smoothed one before the last sample raised it.
        self._round_trips: dict[str, tuple[float, int, float]] = {}
        self._pause_ended_at: dict[str, float] = {}     # by address; see `sampled`
        self._factor = 1.0
        self._waits: dict[tuple[str, float], float] = {}        # worked out since the last change
        self.follows = True         # nobody set a time limit for calls
        self.extra_s = 0.0

    def for_other_cluster(self) -> "Timeouts":
        """Return a copy, so that the outages of one shard do not lengthen the waits for another."""
        other = Timeouts()
        other._round_trips = dict(self._round_trips)
        other.follows, other.extra_s = self.follows, self.extra_s
        return other

    def greeted(self, seconds: float) -> None:
        """A greeting took so long. One that was late is remembered for some more."""
        extra_s = min(EXTRA_S_MAX, max(0.0, CALL_ROUND_TRIPS * seconds - CALL_S))
        old = self.extra_s
        if self.follows:
            self.extra_s = extra_s if extra_s > old else old + (extra_s - old) / 4

    def sampled(self, address: str, seconds: float, now: float) -> None:
        """Take a round trip that has just ended, unless the node may only have been paused.

        If a near node suddenly seems far, that counts only once an exchange that began afterwards
        is slow too. Otherwise a leader that thaws would delay the detection of the next failure."""
        if 0.0 < self.round_trip_s(address) <= NEAR_S < seconds:
            pause_ended_at = self._pause_ended_at.setdefault(address, now)
            if now - seconds < pause_ended_at:
                return
        self._pause_ended_at.pop(address, None)
        self.measured(address, seconds)

    def measured(self, address: str, seconds: float) -> None:
        """A round trip to that node. It rises at once with a longer one and falls slowly. A rise
        that the next sample shows to be a pause, of the node or of this process, is undone."""
        seconds = max(0.0, seconds)
        old, samples, before_rise = self._round_trips.pop(address, _UNKNOWN)
        if seconds * PAUSE_FACTOR < old:
            old = before_rise
        new = seconds if seconds > old else old + (seconds - old) / 4
        self._round_trips[address] = new, samples + 1, min(old, new)
        if len(self._round_trips) > _ADDRESSES_MAX:
            for oldest in list(self._round_trips)[:-_ADDRESSES_MAX]:    # measured longest ago
                self._round_trips.pop(oldest, None)
        self._factor = max(1.0, self._factor / 2)
        self._waits = {}

    def too_late(self, address: str) -> None:
        """A wait for that node was over before anything came."""
        found = self._round_trips.get(address)
        if found is not None:
            self._round_trips[address] = found[0], 0, found[2]
        self._factor = min(2 * self._factor, TIMEOUT_S_MAX / QUIET_S_MIN)
        self._waits = {}

    def round_trip_s(self, address: str) -> float:
        """The smoothed one to that node; the longest of all, until that one is trusted."""
        seconds, samples, _ = self._round_trips.get(address, _UNKNOWN)
        if samples >= SAMPLES_TRUSTED:
            return seconds
        return max(list(self._round_trips.values()), default=_UNKNOWN)[0]

    def dial_s(self, address: str, alone: bool = False) -> float:
        """For connecting to that node; `alone`: there is no other to try meanwhile."""
        return self._wait(address, ROUND_TRIPS * DIAL_S_MIN if alone else DIAL_S_MIN)

    def is_long(self, dial_s: float) -> bool:
        """Whether a path of seconds, which loses packets, would have shown itself in that time."""
        return dial_s >= 2 * ROUND_TRIPS * DIAL_S_MIN

    def quiet_s(self, address: str) -> float:
        """For a word of that node, before it is asked for a sign of life."""
        return self._waits.get((address, QUIET_S_MIN)) or self._wait(address, QUIET_S_MIN)

    def answer_s(self, address: str) -> float:
        """For that sign of life."""
        return self._wait(address, ANSWER_S_MIN)

    def stall_s(self, address: str) -> float:
        """For that node, or the path to it, to take a byte."""
        return self.quiet_s(address) + self.answer_s(address)

    def _wait(self, address: str, least: float) -> float:
        waits, key = self._waits, (address, least)
        if key not in waits:
            waits[key] = min(TIMEOUT_S_MAX,
                             max(least, ROUND_TRIPS * self.round_trip_s(address)) * self._factor)
        return waits[key]
