"""Limits in words: what is nearly used up, what happens then, and what to do. For a node's status
and for `why`.
"""

from collections.abc import Iterable
from typing import NamedTuple

from raftnet.wire.statistics import Limit

NEAR_PERCENT = 90  # a limit is named from above this
MEMORY = "memory"  # has warnings of its own, from less on (node/capacity/memory.py)
DISK = "disk"
# A table of STATISTICS_REPLY, with one row while a disk has little room for snapshots.
SHORT_DISK, SHORT_DISK_COLUMNS = "short_disk", ("free", "needed", "nodes")
SHORT_DISK_ADVICE = "consume or delete messages or keys, or free up space on that disk"
_MB = 1_000_000


class _Words(NamedTuple):
    """What people should know of a limit."""

    things: str  # so many of them are used
    refused: str  # what happens at the limit
    advice: str
    is_shared: bool = False  # the same on all nodes: the leader tells


_WORDS = {
    "sessions_max": _Words(
        "sessions",
        "new clients are refused",
        "reuse one client per program and close it on "
        "exit; an idle session expires after 10 minutes",
        True,
    ),
    "kept_reply_bytes_max": _Words(
        "MB for stored replies",
        "large dequeues return fewer messages or are refused",
        "lease messages instead of dequeuing them, request fewer at once, and close clients that "
        "have finished",
        True,
    ),
    "waiters_max": _Words(
        "slots for waiting dequeues",
        "new waiting dequeues are refused",
        "reduce the number of waiting consumers; `stats --sort waiting` shows their queues",
        True,
    ),
    "leases_max": _Words(
        "leases",
        "no more messages can be leased",
        "acknowledge messages sooner, and lease fewer "
        "at once; `stats --sort leased` shows their queues",
        True,
    ),
    "settings_max": _Words(
        "slots for configured queues",
        "no more queues can be configured",
        "delete unused queues",
        True,
    ),
    "dedup_ids_max": _Words(
        "deduplication ids",
        "enqueues with new ids are refused",
        "configure a shorter dedup-window for the queues that have the most",
        True,
    ),
    "keys_max": _Words(
        "keys", "new keys are refused", "delete unused keys, or set a time to live on them", True
    ),
    "subscriptions_max": _Words(
        "subscriptions",
        "new subscriptions are refused",
        "list them with `subscriptions`, and remove unused ones with `unsubscribe`",
        True,
    ),
    "schedules_max": _Words(
        "schedules",
        "new schedules are refused",
        "list them with `schedules`, and remove unused "
        "ones with `unschedule`; for a one-time job, use `enqueue --delay`",
        True,
    ),
    "tokens_max": _Words(
        "tokens",
        "new tokens are refused",
        "list them with `token list`, and remove unused and expired ones with `token revoke`",
        True,
    ),
    "watches_max": _Words(
        "watches",
        "new watches are refused",
        "watch a prefix instead of many keys, or watch on other nodes with --local",
    ),
    "connections_max": _Words(
        "connection slots",
        "new clients must wait",
        "close unused connections, or raise the node's limit on open files (ulimit -n)",
    ),
    "buffer_bytes_max": _Words(
        "MB for client buffers",
        "the connections with the largest buffers are closed",
        "make sure that clients read their replies, and send and request less at once",
    ),
    "waiting_bytes_max": _Words(
        "MB for pending requests",
        "new requests are refused",
        "send less at once; if this persists, check for a slow disk or network",
    ),
    "reads_waiting_max": _Words(
        "slots for pending reads",
        "new reads are refused",
        "make clients wait for a reply before they send more reads",
    ),
    DISK: _Words("MB of disk space", "writes are refused", "free some space on that disk"),
}


def near_limits(limits: Iterable[Limit], leads: bool, is_disk_full: bool) -> list[Limit]:
    """Those of a node that are nearly used up and worth a line. `leads`: it is the leader, and
    speaks for all. A full disk is told of elsewhere, as memory is."""
    told = (MEMORY, DISK) if is_disk_full else (MEMORY,)
    return [
        limit
        for limit in limits
        if 100 * limit.used > NEAR_PERCENT * limit.maximum
        and limit.name not in told
        and (leads or not is_shared(limit.name))
    ]


def is_shared(name: str) -> bool:
    """Whether all nodes have used up the same of it."""
    return name in _WORDS and _WORDS[name].is_shared


def limit_text(limit: Limit) -> str:
    """How much is used, and what happens at the limit."""
    words = _WORDS.get(
        limit.name,
        _Words("units of a limit unknown to this version", "requests may be refused", ""),
    )
    used, maximum = f"{limit.used:,}", f"{limit.maximum:,}"
    if words.things.startswith("MB"):
        used, maximum = f"{limit.used / _MB:,.1f}", f"{limit.maximum / _MB:,.1f}"
    amount = f"{used} of {maximum} {words.things} are used"
    if limit.name == DISK:  # its maximum is not the size of the disk, which others also use
        amount = f"{(limit.maximum - limit.used) / _MB:,.1f} {words.things} are free"
    at_limit = "now" if limit.used >= limit.maximum else "at the limit,"
    return f"{amount} ({limit.name}); {at_limit} {words.refused}"


def short_disk_text(address: str, free: int, needed: int, nodes: int) -> str:
    """Describe a disk that so many nodes share, and that has little room for their snapshots."""
    whose = "a snapshot needs" if nodes == 1 else f"the snapshots of its {nodes} nodes need"
    return (
        f"the disk of {address} is nearly full ({free // _MB} MB free, {whose} {needed // _MB} MB)"
    )


def limit_advice(limit: Limit) -> str:
    """What to do; "" where this program does not know the limit."""
    return _WORDS[limit.name].advice if limit.name in _WORDS else ""
