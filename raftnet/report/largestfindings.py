"""The findings of `why` that name the largest queues and groups of keys when memory, disk space,
keys or deduplication ids are short. A small user of a resource is not reported.

The names come from the leader's scans (node/serving/largestqueues.py, largestkeys.py), which a
token with a prefix cannot request. An older leader ranks no keys. If it does not rank its queues
either, those in its reply are compared by the size of their messages.
"""

import math
from collections.abc import Iterator

from raftnet.input.shellwords import queue_option, shell_word
from raftnet.report import diskfindings, findings
from raftnet.report.clusterview import ClusterView, Finding
from raftnet.report.queuefindings import counted, shown_name
from raftnet.wire.largest import (
    DEDUP_ID_BYTES,
    KEY_TABLES,
    LARGEST,
    LARGEST_NAMED,
    MESSAGE_BYTES,
    OTHER_KEYS,
    PENDING_KEYS,
    RESULT_KEYS,
    STEP_KEYS,
)
from raftnet.wire.statistics import QUEUES, Statistics
from raftnet.wire.text.describevalues import readable_size
from raftnet.wire.text.limits import near_limits

# A finding needs this share of all estimates, and this share of the memory in use.
_SHARE_OF_DATA, _SHARE_OF_USED = 0.1, 0.01
_KEY_BYTES = 400  # assumed for an older leader
_KEYS = {  # by table: the finding's kind, its subject and its advice
    RESULT_KEYS: (
        "largest_results",
        "the results of finished jobs",
        (
            "Give their tasks a shorter `keep`, or keep=0 if nobody reads the result (in "
            "Django, the option KEEP). To free the space now, run `kv delete --prefix {}`, "
            "which spares pending jobs and waiting workflows"
        ),
    ),
    STEP_KEYS: (
        "largest_steps",
        "the stored steps and events of workflows",
        (
            "They are deleted when a workflow succeeds. Let the workflows finish, redrive "
            "their dead letters, and return smaller values from steps"
        ),
    ),
    OTHER_KEYS: (
        "largest_keys",
        "other keys",
        (
            "Show the first group with `kv list {}`. If you "
            "do not need it, run `kv delete --prefix {}`"
        ),
    ),
}
KEY_ADVICE = {kind: advice.replace("{}", "PREFIX") for kind, _, advice in _KEYS.values()}


def key_count(told: Statistics) -> int:
    return sum(limit.used for limit in told.limits if limit.name == "keys_max")


def largest_queues(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report the queues and keys that use the most of each resource that is short."""
    told = now.look.statistics.get(now.server) if now.leader is not None else None
    if told is None:
        return
    near = {
        limit.name
        for limits in now.look.limits.values()
        for limit in near_limits(limits, leads=True, is_disk_full=False)
    }
    keys = {table: told.rows(table).get(b"", {}).get("memory_bytes") or 0 for table in KEY_TABLES}
    all_keys = sum(keys.values()) or _KEY_BYTES * key_count(told)
    ids = DEDUP_ID_BYTES * sum(count for count, _ in _ranked(told, LARGEST, "dedup_ids"))
    found: list[tuple[int, Iterator[Finding]]] = []
    least = _SHARE_OF_DATA * all_keys if "keys_max" in near else math.inf
    if any(findings.short_memory(now, before)):
        messages = _message_bytes(told)
        enough = max(
            _SHARE_OF_DATA * (messages + all_keys + ids),
            _SHARE_OF_USED * min(use.used for use in now.look.memory.values()),
        )
        if (messages := messages + keys[PENDING_KEYS]) >= enough:
            found.append((messages, _by_size(told, "memory_bytes", "memory")))
        least, near = min(least, enough), near | ({"dedup_ids_max"} if ids >= enough else set())
    helpful_bytes = diskfindings.helpful_bytes(now)
    if helpful_bytes is not None:
        messages = (told.all_queues.get("held_bytes") or 0) + _message_bytes(told)
        enough = max(_SHARE_OF_DATA * (messages + all_keys), helpful_bytes)
        least = min(least, enough)
        if messages >= enough:
            found.append((messages, _by_size(told, "disk_bytes", "disk space", helpful_bytes)))
    found += [(keys[table], _of_keys(told, table)) for table in _KEYS if keys[table] > least]
    for _, some in sorted(found, key=lambda each: -each[0]):
        yield from some
    if "dedup_ids_max" in near and (ranked := _ranked(told, LARGEST, "dedup_ids")):
        named = ", ".join(f"{shown_name(name)} ({ids:,})" for ids, name in ranked)
        yield Finding(
            "most_dedup_ids",
            f"the queues with the most deduplication ids: {named}",
            f"Free ids with a shorter window: `configure {_option(ranked[0][1])} "
            "--dedup-window DURATION`",
            wrong=False,
        )


def _message_bytes(told: Statistics) -> int:
    """Return the least memory that the messages of all queues use."""
    sums, rows = told.all_queues, told.rows(LARGEST).values()
    count = sum(sums.get(state) or 0 for state in ("ready", "leased", "delayed", "behind"))
    return MESSAGE_BYTES * count + (
        sum(
            (row.get("memory_bytes") or 0)
            - MESSAGE_BYTES * (row.get("messages") or 0)
            - DEDUP_ID_BYTES * (row.get("dedup_ids") or 0)
            for row in rows
        )
        if rows
        else sums.get("held_bytes") or 0
    )


def _of_keys(told: Statistics, table: str) -> Iterator[Finding]:
    (key_kind, subject, advice), rows = _KEYS[table], told.rows(table)
    sizes = {name: row.get("memory_bytes") or 0 for name, row in rows.items()}
    total = sizes.pop(b"")
    named = ", ".join(
        f"{shown_name(name)} ({readable_size(size)}, {counted(rows[name].get('keys') or 0, 'key')})"
        for name, size in sizes.items()
        if size >= _SHARE_OF_DATA * max(sizes.values())
    )
    first = next(iter(sizes), b"\0").decode(errors="surrogateescape")
    word = "PREFIX" if "\0" in first else "-- " * first.startswith("-") + shell_word(first)
    yield Finding(
        key_kind,
        f"{subject} use about {readable_size(total)} of memory; the largest prefixes: {named}",
        advice.replace("{}", word),
        wrong=False,
    )


def _by_size(told: Statistics, column: str, resource: str, least: float = 0) -> Iterator[Finding]:
    rows = told.rows(LARGEST)
    ranked = sorted(
        _ranked(told, LARGEST, column, least),
        key=lambda each: (  # purging keeps ids
            DEDUP_ID_BYTES * (rows[each[1]].get("dedup_ids") or 0) * (resource == "memory")
            - each[0]
        ),
    )
    if ranked:
        text = f"the queues that use the most {resource}: " + ", ".join(
            f"{shown_name(name)} (about {readable_size(size)}, "
            f"{counted(rows[name].get('messages') or 0, 'message')})"
            for size, name in ranked
        )
    elif ranked := _ranked(told, QUEUES, "held_bytes", least):
        text = "the queues with the most bytes of messages: " + ", ".join(
            f"{shown_name(name)} ({readable_size(size)})" for size, name in ranked
        )
    else:
        return
    if keys := key_count(told):
        text += f"; the cluster also has {counted(keys, 'key')}"
    yield Finding(
        "largest_queues",
        text,
        "Consume or purge the messages of the first queue. Show "
        f"it with `describe {_option(ranked[0][1])}`",
        wrong=False,
    )


def _ranked(told: Statistics, table: str, column: str, least: float = 0) -> list[tuple[int, bytes]]:
    """Return the highest values above `least` in the column, each with its queue."""
    return sorted(
        [
            (value, name)
            for name, row in told.rows(table).items()
            if (value := row.get(column) or 0) > least
        ],
        reverse=True,
    )[:LARGEST_NAMED]


def _option(name: bytes) -> str:
    return queue_option(name) or "-q QUEUE"
