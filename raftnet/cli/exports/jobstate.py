"""The data that depends on message ids, and therefore cannot be exported.

An import gives each message a new id. A job's reserved keys have its id in their names, so in
another cluster they would belong to an unrelated job. They are omitted. A message that cannot run
correctly without such keys is *left out*: a workflow with stored steps or events, a workflow's
child, and a call that is held for a database commit.

A message's *own queue* has its keys. That is the origin of a dead letter, and otherwise the queue
that holds the message.
"""

import functools
import re
from collections import defaultdict
from collections.abc import Callable

from raftnet.client.calls import redriving
from raftnet.client.calls.keyguard import is_in_use
from raftnet.client.calls.topics import as_text
from raftnet.client.client import Client
from raftnet.client.internal.running import perform
from raftnet.client.values.messages import KeyItem
from raftnet.errors import ErrorCode, RefusedError
from raftnet.input.jsonbounds import parse_json
from raftnet.wire import jobs, reservedkeys
from raftnet.wire.listings import Listed
from raftnet.wire.reservedkeys import (
    EVENTS,
    HELD,
    IMPORT_POSITION,
    KEY_BYTES_MAX,
    STEPS,
    JobKeys,
    KeyFamily,
)

_PATTERNS = [(family, re.compile(family.pattern.encode())) for family in reservedkeys.NOT_EXPORTED]
_ANY_FOLDER = re.compile(b"|".join(re.escape(family.folder_bytes) for family, _ in _PATTERNS))
_HELD_MARKER = re.compile(HELD.pattern)
_CHILD_MARKER = re.compile(STEPS.pattern)
_CACHED_MAX = 1_000


def _is_result(value: bytes) -> bool:
    state, _ = jobs.decode_job_value(value)
    return state in (jobs.DONE, jobs.FAILED)


# The keys that show that jobs have run in an empty queue, each with a test of its value.
_TRACES: dict[KeyFamily, Callable[[bytes], bool]] = {
    reservedkeys.POOL_FIGURES: bool,
    reservedkeys.HISTORY: bool,
    reservedkeys.RESULT: _is_result,
    STEPS: redriving.has_steps,
}


class JobState:
    """Answers both questions for one export. It asks the cluster only about the keys and messages
    that look like those of jobs."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._has_jobs = functools.lru_cache(_CACHED_MAX)(self._read_has_jobs)
        self._exists = functools.lru_cache(_CACHED_MAX)(lambda key: client.kv_get(key) is not None)

    # --- keys

    def is_reserved(self, key: bytes, item: KeyItem) -> bool:
        """Return whether raftnet has written this key for a job, a worker pool or an import.

        The name alone does not tell, because `users/events/12` may be a user's key. raftnet's keys
        expire, except that of a pending job, and their owner is a queue with jobs.
        """
        can_be_ours = item.expires_ms or item.value == jobs.PENDING
        if not can_be_ours or not _ANY_FOLDER.search(key):
            return False
        for family, pattern in _PATTERNS:
            match = pattern.fullmatch(key)
            if match and (family is IMPORT_POSITION or self._has_jobs(as_text(match["owner"]))):
                return True
        return False

    def _read_has_jobs(self, queue: str) -> bool:
        """Return whether a queue is in use, or jobs have left their traces in its keys."""
        if any(self._has_trace(family.key(queue), test) for family, test in _TRACES.items()):
            return True
        try:
            return any(
                is_in_use(self._client.queue(name).describe())
                for name in (queue, f"{queue}.dead")
                if len(name.encode(errors="surrogateescape")) <= KEY_BYTES_MAX
            )
        except RefusedError as error:
            if error.code != ErrorCode.FORBIDDEN:
                raise
            return False  # the token with the prefix `users/` cannot use the queue `users`

    def _has_trace(self, folder: str, test: Callable[[bytes], bool]) -> bool:
        """Return whether the first key in a folder expires, and its value passes the test."""
        prefix = folder.encode(errors="surrogateescape")
        if len(prefix) >= KEY_BYTES_MAX:
            return False
        _, rows = self._client.kv_page(prefix, limit=1)
        items = [self._client.kv_get(key) for key, _, _ in rows]
        return any(item and item.expires_ms and test(item.value) for item in items)

    # --- messages

    def left_out(self, queue: bytes, messages: list[Listed]) -> dict[int, str]:
        """Return why some of these messages cannot be exported, by their ids. Each reason continues
        a sentence such as "message 7 ..."."""
        reasons = {}
        call_ids = defaultdict[bytes, list[int]](list)  # by their own queue
        for message in messages:
            if redriving.IN_EVERY_CALL not in message.message:
                continue
            call_ids[message.origin or queue].append(message.id)
            marker = _parent_of(message.message)
            if _CHILD_MARKER.fullmatch(marker):
                reasons[message.id] = "is the child of a workflow"
            elif _HELD_MARKER.fullmatch(marker) and self._exists(marker):
                reasons[message.id] = "is held for a database commit"
        for own_queue, ids in call_ids.items():
            if len(own_queue) <= jobs.JOB_QUEUE_BYTES_MAX:
                reasons |= self._workflows_among(as_text(own_queue), ids)
        return reasons

    def _workflows_among(self, queue: str, ids: list[int]) -> dict[int, str]:
        def with_key(family: KeyFamily, accepts: Callable[[bytes], bool]) -> set[int]:
            folder = family.key(queue)
            return perform(self._client, lambda _: redriving.with_key(folder, ids, accepts))

        with_steps = with_key(STEPS, redriving.has_steps)
        reasons = dict.fromkeys(with_steps, "has stored steps")
        # A job that no worker could start has an inbox too, but no events.
        for id in with_key(EVENTS, lambda _inbox: True) - with_steps:
            _, events = self._client.kv_page(JobKeys(queue, id).events_prefix, limit=1)
            if events:
                reasons[id] = "has events"
        return reasons


def _parent_of(body: bytes) -> str:
    """Return the key that a call names as its parent, or ""."""
    if b'"parent"' not in body:
        return ""
    try:
        call = parse_json(body)
    except ValueError:
        return ""
    match call:
        case {"task": str(), "parent": str(marker)} if len(marker) <= KEY_BYTES_MAX:
            return marker
    return ""
