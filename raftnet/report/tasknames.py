"""The name of the task in a message's body, for listings."""

import re

from raftnet.input.jsonbounds import parse_json

_TASK = re.compile(rb'\s{0,99}\{\s{0,99}"task"\s{0,99}:\s{0,99}("(?:[^"\\]|\\.){1,2000}+")')


def task_object(body: bytes) -> dict[str, str]:
    """Return {"task": NAME} if a body, or its preview, starts with the name of a task. Otherwise
    return {}."""
    match = _TASK.match(body)
    if match is None:
        return {}
    try:
        name = parse_json(match[1].decode())
    except ValueError:
        return {}
    if not name:
        return {}
    # JSON can contain lone surrogates, which UTF-8 cannot. Replace them by escapes.
    return {"task": name.encode(errors="backslashreplace").decode()}
