"""Matches the calls of a `gather` with the calls that an earlier run has enqueued.

A task may build its list of calls in a different order each time, for example from a set. So the
first run stores a digest of each call, by which a later run finds the result of each call.
"""

import base64
import functools
import hashlib
import json
from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import Any

from raftnet.client.values.checks import group_name
from raftnet.tasks.calls import Call
from raftnet.tasks.workflows.checkpoints import TaskError

# A call's digest has two sections, with these numbers of characters.
_CALL_LENGTH = 8  # for its task, arguments and notes
_OPTIONS_LENGTH = 4  # for its queue and group
_DIGEST_LENGTH = _CALL_LENGTH + _OPTIONS_LENGTH
_encode = json.JSONEncoder(sort_keys=True).encode


def digests(calls: Sequence[Call[Any]]) -> str:
    """Return the digests of all calls as one text."""

    @functools.cache  # most calls have the same options
    def hash_options(queue: str, group: bytes) -> str:
        return _hash([queue, group.hex()], _OPTIONS_LENGTH)

    sections = []
    for call in calls:
        fields = [call.task, call.args, call.kwargs]
        if call.notes:
            fields.append(call.notes)
        sections.append(_hash(fields, _CALL_LENGTH))
        sections.append(hash_options(call.options["queue"], group_name(call.options.get("group"))))
    return "".join(sections)


def result_positions(key: str, stored: str, calls: Sequence[Call[Any]]) -> Sequence[int] | None:
    """Return, for each call, the position of its result among the stored results.

    `stored` is the text that `digests` returned in the first run. If that run had the calls A, B
    and C, the outcome is:

        C, A, B     [2, 0, 1]
        B, C, D     TaskError, because there is a new call and an old call has moved
        A, B        None, as for any other change; the caller then uses the stored order
    """
    current = digests(calls)
    if stored == current:
        return range(len(calls))

    for length in (_DIGEST_LENGTH, _CALL_LENGTH):  # the second pass ignores the options
        old = _split(stored, length)
        new = _split(current, length)
        if Counter(old) == Counter(new):
            return _positions_in(old, new)

    # `old` and `new` are now without the options.
    in_both = (Counter(old) & Counter(new)).total()
    in_same_position = sum(before == now for before, now in zip(old, new, strict=False))
    has_moved_call = in_same_position < in_both
    has_new_call = in_both < len(new)
    if has_moved_call and has_new_call:
        raise TaskError(
            f"{key:.80}: the calls have changed since they were enqueued, so results "
            "would go to the wrong items: get the items from a step"
        )
    return None


def _split(text: str, length: int) -> list[str]:
    """Return the first `length` characters of each digest in the text."""
    return [text[start : start + length] for start in range(0, len(text), _DIGEST_LENGTH)]


def _positions_in(old: list[str], new: list[str]) -> list[int]:
    """Return where each new digest is in the old list. Equal digests keep their order."""
    unused_positions = defaultdict(list)  # by digest, with the first position last
    for position in reversed(range(len(old))):
        unused_positions[old[position]].append(position)
    return [unused_positions[digest].pop() for digest in new]


def _hash(value: object, length: int) -> str:
    sha256 = hashlib.sha256(_encode(value).encode()).digest()
    return base64.b64encode(sha256)[:length].decode()
