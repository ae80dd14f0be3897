"""The texts about limits that are nearly reached, for a node's status and the command `why`.

For each limit they say how much is used, what happens at the limit, and what to do.
"""

from collections.abc import Iterable
from typing import NamedTuple

from raftnet.wire.statistics import Limit

NEAR_PERCENT = 90  # a limit is reported if more than this share of it is used
MEMORY = "memory"  # has its own warnings, which start earlier (node/capacity/memory.py)
DISK = "disk"
# A table of STATISTICS_REPLY, with one row while a disk has little room for snapshots.
SHORT_DISK = "short_disk"
SHORT_DISK_COLUMNS = ("free", "needed", "nodes")
SHORT_DISK_ADVICE = "consume or delete messages or keys, or free up space on that disk"
_MB = 1_000_000


class _Words(NamedTuple):
    """The texts for one limit."""

    things: str  # the unit, as in "9 of 10 sessions are used"
    refused: str  # what happens at the limit
    advice: str
    is_shared: bool = False  # the usage is equal on all nodes, so only the leader reports it


_WORDS = {
    "sessions_max": _Words(
        "sessions",
        "new clients are refused",
        "reuse one client per program and close it on "
        "exit; an idle session expires after 10 minutes",
        is_shared=True,
    ),
    "kept_reply_bytes_max": _Words(
        "MB for stored replies",
        "large dequeues return fewer messages or are refused",
        "lease messages instead of dequeuing them, request fewer at once, and close clients that "
        "have finished",
        is_shared=True,
    ),
    "waiters_max": _Words(
        "slots for waiting dequeues",
        "new waiting dequeues are refused",
        "reduce the number of waiting consumers; `stats --sort waiting` shows their queues",
        is_shared=True,
    ),
    "leases_max": _Words(
        "leases",
        "no more messages can be leased",
        "acknowledge messages sooner, and lease fewer "
        "at once; `stats --sort leased` shows their queues",
        is_shared=True,
    ),
    "settings_max": _Words(
        "slots for configured queues",
        "no more queues can be configured",
        "delete unused queues",
        is_shared=True,
    ),
    "dedup_ids_max": _Words(
        "deduplication ids",
        "enqueues with new ids are refused",
        "configure a shorter dedup-window for the queues that have the most",
        is_shared=True,
    ),
    "keys_max": _Words(
        "keys",
        "new keys are refused",
        "delete unused keys, or set a time to live on them",
        is_shared=True,
    ),
    "subscriptions_max": _Words(
        "subscriptions",
        "new subscriptions are refused",
        "list them with `subscriptions`, and remove unused ones with `unsubscribe`",
        is_shared=True,
    ),
    "schedules_max": _Words(
        "schedules",
        "new schedules are refused",
        "list them with `schedules`, and remove unused "
        "ones with `unschedule`; for a one-time job, use `enqueue --delay`",
        is_shared=True,
    ),
    "tokens_max": _Words(
        "tokens",
        "new tokens are refused",
        "list them with `token list`, and remove unused and expired ones with `token revoke`",
        is_shared=True,
    ),
    "watches_max": _Words(
        "watches",
        "new watches are refused",
        "watch a prefix instead of many keys, or watch on other nodes with --local",
    ),
    "lock_waiters_max": _Words(
        "places for lock waiters",
        "new waiters must retry",
        "limit the waits with wait_s, or put the work into a queue instead",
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
    """Return the limits of a node that are nearly reached and should be reported.

    `leads` says whether the node is the leader, which alone reports the limits that all nodes
    share. Memory and a full disk are left out, because they have their own reports.
    """
    reported_elsewhere = [MEMORY]
    if is_disk_full:
        reported_elsewhere.append(DISK)
    near = []
    for limit in limits:
        is_near = 100 * limit.used > NEAR_PERCENT * limit.maximum
        if not is_near or limit.name in reported_elsewhere:
            continue
        if leads or not is_shared(limit.name):
            near.append(limit)
    return near


def is_shared(name: str) -> bool:
    """Return whether the usage of the limit with this name is equal on all nodes."""
    return name in _WORDS and _WORDS[name].is_shared


def limit_text(limit: Limit) -> str:
    """Return a text that says how much of a limit is used, and what happens at the limit."""
    # `words.things` names the limit's unit, and `words.refused` says what happens at the limit.
    words = _WORDS.get(
        limit.name,
        _Words("units of a limit unknown to this version", "requests may be refused", ""),
    )
    if limit.name == DISK:
        # Other programs also use the disk, so this limit's maximum is not the size of the disk.
        amount = f"{(limit.maximum - limit.used) / _MB:,.1f} {words.things} are free"
    elif words.things.startswith("MB"):  # the limit's numbers are bytes
        amount = f"{limit.used / _MB:,.1f} of {limit.maximum / _MB:,.1f} {words.things} are used"
    else:
        amount = f"{limit.used:,} of {limit.maximum:,} {words.things} are used"
    if limit.used >= limit.maximum:
        return f"{amount} ({limit.name}); now {words.refused}"
    return f"{amount} ({limit.name}); at the limit, {words.refused}"


def short_disk_text(address: str, free: int, needed: int, nodes: int) -> str:
    """Describe a disk that has little room for snapshots.

    `free` and `needed` are in bytes, and `nodes` is the number of nodes that share the disk.
    """
    if nodes == 1:
        demand = f"a snapshot needs {needed // _MB} MB"
    else:
        demand = f"the snapshots of its {nodes} nodes need {needed // _MB} MB"
    return f"the disk of {address} is nearly full ({free // _MB} MB free, {demand})"


def limit_advice(limit: Limit) -> str:
    """Return the advice for a limit, or "" if this version does not know the limit."""
    if limit.name in _WORDS:
        return _WORDS[limit.name].advice
    return ""
