"""Looks up host names without holding up the loop.

Numeric addresses are known at once. A helper thread looks up a name, as the system's function
blocks for as long as a DNS server does. One look-up per name runs at a time, and a limited number
together, so one that hangs holds up no other. An answer serves those who wait for it and is not
kept: a name may change its address. The threads are daemons: the process does not wait for them.
"""

import socket
import threading
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

# (family, socket address with port 0), as socket.getaddrinfo gives them
Place = tuple[int, tuple]


class Answer(NamedTuple):
    """What a name means now; just one of the two is set."""

    places: list[Place]
    error: str = ""


class LookUp:
    """One question. A thread writes `answer`, once, with all that is in it; the loop reads it."""

    __slots__ = ("host", "answer")

    def __init__(self, host: str, answer: Answer | None = None):
        self.host = host
        self.answer = answer

    @property
    def done(self) -> bool:
        """Whether there is an answer."""
        return self.answer is not None

    @property
    def places(self) -> list[Place]:
        """The name's addresses; empty where there is an error, or no answer yet."""
        return self.answer.places if self.answer is not None else []

    @property
    def error(self) -> str:
        """Why there are none; "" where there is no answer yet."""
        return self.answer.error if self.answer is not None else ""


class Resolver:
    """Look-ups under way. `wake()` is called from a thread when one is done; `ask` is the
    system's getaddrinfo, unless a test replaces it."""

    def __init__(self, wake: Callable[[], None], threads_max: int,
                 ask: Callable[..., list] | None = None):
        self._wake = wake
        self._threads_max = threads_max
        self._ask = ask or socket.getaddrinfo
        self._lock = threading.Lock()
        self._under_way: dict[str, LookUp] = {}
        self._waiting: deque[LookUp] = deque()      # for a thread
        self._threads = 0
        self._closed = False

    def look_up(self, host: str) -> LookUp:
        """Ask for a name; the same question as long as an earlier one is without an answer. A
        numeric address is done on return."""
        if self._closed:
            raise AssertionError("look_up() after close()")
        numeric = _numeric(host)
        if numeric is not None:
            return numeric
        with self._lock:
            question = self._under_way.get(host)
            if question is None:
                question = self._under_way[host] = LookUp(host)
                self._waiting.append(question)
                if self._threads < self._threads_max:
                    self._threads += 1
                    threading.Thread(target=self._work, name="names", daemon=True).start()
            return question

    def close(self) -> None:
        """Wake nobody any more: the loop is about to close. Threads that hang are left alone."""
        with self._lock:
            self._closed = True
            self._waiting.clear()

    def _work(self) -> None:
        while True:
            with self._lock:
                if not self._waiting:
                    self._threads -= 1
                    return
                question = self._waiting.popleft()
            answer = _answer(question.host, self._ask, 0)
            with self._lock:
                del self._under_way[question.host]
                question.answer = answer
                if not self._closed:
                    self._wake()


def _numeric(host: str) -> LookUp | None:
    """The answer, where the host is an address already."""
    answer = _answer(host, socket.getaddrinfo, socket.AI_NUMERICHOST)
    return LookUp(host, answer) if answer.places else None


def _answer(host: str, ask, flags: int) -> Answer:
    try:
        found = ask(host, None, type=socket.SOCK_STREAM, flags=flags)
    except (OSError, UnicodeError) as error:    # UnicodeError: no name that DNS could know
        return Answer([], getattr(error, "strerror", None) or str(error))
    places = list(dict.fromkeys((family, where) for family, _, _, _, where in found))
    return Answer(places, "" if places else "the name has no IP address")
