"""Limits in words: what is nearly used up, what happens then, and what to do. For a node's status
and for `why`.
"""

from collections.abc import Iterable
from typing import NamedTuple

from raftnet.wire.statistics import Limit

NEAR_PERCENT = 90           # a limit is named from above this
MEMORY = "memory"           # has warnings of its own, from less on (node/memory.py)
DISK = "disk"
_MB = 1_000_000


class _Words(NamedTuple):
    """What people should know of a limit."""

    things: str             # so many of them are used
    refused: str            # what happens at the limit
    advice: str
    is_shared: bool = False     # the same on all nodes: the leader tells


_WORDS = {
    "sessions_max": _Words(
        "sessions", "new clients are refused", "let each program keep one client, and close it at "
        "its end; a session that nobody uses ends after 10 minutes", True),
    "kept_reply_bytes_max": _Words(
        "MB for replies that are kept for retries", "new clients are refused", "let clients ask "
        "for less at once, and close those that are done", True),
    "waiters_max": _Words(
        "waiting dequeues", "further ones are refused", "let fewer consumers wait at a time", True),
    "leases_max": _Words(
        "leases", "no further message is leased", "acknowledge messages sooner, and take fewer at "
        "once", True),
    "settings_max": _Words(
        "configured queues", "no further queue can be configured", "delete queues that nobody "
        "needs", True),
    "dedup_ids_max": _Words(
        "deduplication ids", "enqueues with further ones are refused", "configure shorter "
        "deduplication windows", True),
    "keys_max": _Words(
        "keys", "new keys are refused", "delete some, or give them a time to live", True),
    "watches_max": _Words(
        "watches", "further ones are refused", "watch a prefix instead of many keys, or ask other "
        "nodes with --local"),
    "connections_max": _Words(
        "places for clients", "further clients must wait", "end connections that nobody needs, or "
        "let the node open more files (ulimit -n)"),
    "buffer_bytes_max": _Words(
        "MB for frames and answers of clients", "the connections that take most of it are ended",
        "let clients read their answers, and send and ask for less at once"),
    "waiting_bytes_max": _Words(
        "MB for requests that wait", "further requests are refused", "send less at once; if it "
        "stays so, look for a slow disk or network"),
    "reads_waiting_max": _Words(
        "waiting reads", "further ones are refused", "let clients wait for an answer before they "
        "ask again"),
    DISK: _Words(
        "MB of the disk", "writes are refused", "free space there"),
}


def near_limits(limits: Iterable[Limit], leads: bool, is_disk_full: bool) -> list[Limit]:
    """Those of a node that are nearly used up and worth a line. `leads`: it is the leader, and
    speaks for all. A full disk is told of elsewhere, as memory is."""
    told = (MEMORY, DISK) if is_disk_full else (MEMORY,)
    return [limit for limit in limits if 100 * limit.used > NEAR_PERCENT * limit.maximum
            and limit.name not in told and (leads or not is_shared(limit.name))]


def is_shared(name: str) -> bool:
    """Whether all nodes have used up the same of it."""
    return name in _WORDS and _WORDS[name].is_shared


def limit_text(limit: Limit) -> str:
    """How much is used, and what happens at the limit."""
    words = _WORDS.get(limit.name, _Words("of a limit that this program does not know", "something "
                                          "is refused", ""))
    used, maximum = f"{limit.used:,}", f"{limit.maximum:,}"
    if words.things.startswith("MB"):
        used, maximum = f"{limit.used / _MB:,.1f}", f"{limit.maximum / _MB:,.1f}"
    at_limit = "now" if limit.used >= limit.maximum else "at the limit"
    return f"{used} of {maximum} {words.things} are used ({limit.name}); {at_limit} {words.refused}"


def limit_advice(limit: Limit) -> str:
    """What to do; "" where this program does not know the limit."""
    return _WORDS[limit.name].advice if limit.name in _WORDS else ""
