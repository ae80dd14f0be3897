"""Matches the calls of a `gather` with the calls that an earlier run has enqueued."""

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

_CALL, _OPTIONS = 8, 4      # characters of a digest: for task and arguments; for queue and group
_encode = json.JSONEncoder(sort_keys=True).encode


def digests(calls: Sequence[Call[Any]]) -> str:
    """Return the digests of all calls as one text."""
    of_options = functools.cache(lambda queue, group: _digest([queue, group.hex()], _OPTIONS))
    return "".join(_digest([call.task, call.args, call.kwargs, *filter(None, [call.notes])], _CALL)
                   + of_options(call.options["queue"], group_name(call.options.get("group")))
                   for call in calls)


def places(key: str, stored: str, calls: Sequence[Call[Any]]) -> Sequence[int] | None:
    """Return the position of each call's result, or None if the calls have changed. Raises
    TaskError if the stored order would certainly pair a call with another call's result."""
    if stored == (current := digests(calls)):
        return range(len(calls))
    for length in (_CALL + _OPTIONS, _CALL):
        old, new = ([text[at:at + length] for at in range(0, len(text), _CALL + _OPTIONS)]
                    for text in (stored, current))
        if Counter(old) == Counter(new):
            where = defaultdict(list)
            for place in reversed(range(len(old))):
                where[old[place]].append(place)
            return [where[each].pop() for each in new]
    common = (Counter(old) & Counter(new)).total()
    if sum(map(str.__eq__, old, new)) < common < len(new):
        raise TaskError(f"{key:.80}: the calls have changed since they were enqueued, so results "
                        "would go to the wrong items: get the items from a step")
    return None


def _digest(value: object, length: int) -> str:
    return base64.b64encode(hashlib.sha256(_encode(value).encode()).digest())[:length].decode()
