"""Concurrent requests to the application, and their answers."""

import contextlib
import http.client
import itertools
import json
import threading
import time
import uuid
from collections import Counter
from typing import Any, NamedTuple

from tests.environments.hosts.table import WORKERS
from tests.support.load import LoadThread
from tests.support.stores import WAIT_S
from tools.processes import HOST, wait_until

SENDERS = ("send_by_client", "send_by_app", "send_by_django", "send_by_celery")
WSGI_ACTIONS = (*SENDERS, "read", "read_by_consume", "lock")
ASGI_ACTIONS = (
    *WSGI_ACTIONS,
    "send_by_async_client",
    "send_by_async_app",
    "send_by_async_django",
    "read_async",
    "lock_async",
)
THREADS = 12
ROUND = 200  # the least number of requests before, between and after faults


class Answer(NamedTuple):
    """A request, and what the application has answered."""

    action: str
    mark: str
    sent_at: float
    ended_at: float
    result: Any = None
    error: str | None = None
    pid: int | None = None  # None if the host did not answer
    import_mark: str | None = None
    holds_inherited_lock: bool = False


def request(port, action):
    mark = f"mark-{uuid.uuid4().hex}-{action}"
    sent_at = time.monotonic()
    try:
        with contextlib.closing(http.client.HTTPConnection(HOST, port, WAIT_S)) as connection:
            connection.request("GET", f"/{action}/{mark}")
            response = connection.getresponse()
            body = response.read()
    except (OSError, http.client.HTTPException) as error:
        fields = {"error": f"no answer from the host: {error!r}"}
    else:
        if response.status == http.HTTPStatus.OK:
            fields = json.loads(body)
        else:
            fields = {"error": f"HTTP status {response.status}"}
    return Answer(action, mark, sent_at, time.monotonic(), **fields)


class Load:
    """A context manager whose threads request the actions in turn, and collect `answers`."""

    def __init__(self, port, actions):
        self.port = port
        self.actions = actions
        self.answers = []
        self._stop = threading.Event()
        self._threads = [_Requester(self, number, self._stop) for number in range(THREADS)]

    def __enter__(self):
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_):
        for thread in self._threads:
            thread.end()
        for thread in self._threads:
            if thread.error is not None:
                raise thread.error

    def wait_for_a_round(self):
        """Wait until ROUND new requests are answered, and each worker has run each action. A failed
        request ends the wait too, because the test has then failed."""
        start = time.monotonic()

        def is_complete():
            new = [answer for answer in self.answers if answer.sent_at > start]
            if any(answer.error for answer in new):
                return True
            workers = Counter(action for action, _ in {(each.action, each.pid) for each in new})
            return len(new) >= ROUND and all(workers[each] >= WORKERS for each in self.actions)

        wait_until(is_complete, WAIT_S, f"each of {WORKERS} workers has run each action")


class _Requester(LoadThread):
    def __init__(self, load, number, stop):
        super().__init__(f"requester {number}", stop)
        self._load = load
        self._actions = itertools.islice(itertools.cycle(load.actions), number, None)

    def work(self):
        while not self._stop_event.is_set():
            self._load.answers.append(request(self._load.port, next(self._actions)))
