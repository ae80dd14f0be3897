"""Stores the states of tasks, each with one commit. Celery never replaces a success.

So a put has a condition: the key must still have a version that is known not to be a success. That
holds whichever program or release has written in between. A failed condition costs a commit too, so
this process remembers the versions that it has written, and reads a key that probably exists.
"""

import functools
from collections import OrderedDict
from collections.abc import Callable

from raftnet.celery.chords import Operation
from raftnet.client import Client, StateRefusedError, Status

_ABSENT = 0  # the version of a key that does not exist
_VERSIONS_KEPT = 10_000


class StateWriter:
    """Serves all threads and forks. A wrong guess only costs a request, so it needs no lock."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._versions: OrderedDict[bytes, int] = OrderedDict()  # the oldest write comes first
        # Some applications store a state as they publish a task, so that no key is new to a worker.
        self._do_keys_exist = False

    def put(
        self,
        write: Operation,
        is_success: Callable[[bytes], bool],
        has_run_before: bool,
        ends_run: bool,
    ) -> None:
        """Store a state, unless `is_success` says that the stored one is a success.

        `has_run_before`: another process has probably stored a state. `ends_run`: the next state,
        if there is one, may come from another process."""
        key = write["put"]
        version = self._versions.pop(key, None)
        if version is None and not has_run_before and not self._do_keys_exist:
            version = _ABSENT

        while True:
            if version is None:
                stored = self._client.kv_get(key)
                if not has_run_before:
                    self._do_keys_exist = stored is not None
                if stored is not None and is_success(stored.value):
                    return
                version = _ABSENT if stored is None else stored.version
            new_version = self._put_if_unchanged(write, version)
            if new_version is not None:
                break
            version = None

        if not ends_run:
            self._remember(key, new_version)

    def _put_if_unchanged(self, write: Operation, version: int) -> int | None:
        """Return the key's new version, or None if it no longer had `version`."""
        try:
            return self._client.kv_put(
                write["put"], write["value"], write["ttl"], condition={"version": version}
            )
        except StateRefusedError as error:
            if error.status != Status.CONFLICT:
                raise
            return None

    def _remember(self, key: bytes, version: int) -> None:
        self._versions[key] = version
        if len(self._versions) > _VERSIONS_KEPT:
            self._versions.popitem(last=False)


@functools.cache
def writer_of(client: Client) -> StateWriter:
    """Celery creates a backend for each thread, and several threads may report on one task."""
    return StateWriter(client)
