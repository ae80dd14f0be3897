"""The findings of `why` that name the largest queues and groups of keys when memory, disk space,
keys or deduplication ids are short. A small user of a resource is not reported.

The names come from the leader's scans (node/serving/largestqueues.py, largestkeys.py), which a
token with a prefix cannot request.

The leader's statistics have tables, which `rows(name)` returns as {row name: {column: number}}. The
table LARGEST has a row for each of the largest queues. Each of the KEY_TABLES covers one kind of
key, with a row for each of its largest prefixes, and its total in the row b"".

`now` is the polled cluster, `now.look` has the nodes' answers, and `before` is an earlier poll.
"""

import math
from collections.abc import Iterator

from raftnet.input.quoting import queue_option, shell_word
from raftnet.report.clusterview import ClusterView, Finding
from raftnet.report.findings import disks, findings
from raftnet.report.words import counted, shown_name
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
from raftnet.wire.statistics import Statistics
from raftnet.wire.text.describevalues import readable_size
from raftnet.wire.text.limits import near_limits

# To be reported, a user of memory needs both of these shares.
_SHARE_OF_DATA = 0.1  # of the estimated size of all data
_SHARE_OF_USED = 0.01  # of the memory in use
_SHARE_OF_LARGEST = 0.1  # a prefix is named if it has this share of the largest prefix's size
_KEY_FINDINGS = {  # by table: the finding's kind, its subject and its advice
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
KEY_ADVICE = {kind: advice.replace("{}", "PREFIX") for kind, _, advice in _KEY_FINDINGS.values()}


def key_count(told: Statistics) -> int:
    """Return the number of keys in the cluster. A node's statistics (`told`) report it as the used
    part of the limit `keys_max`."""
    return sum(limit.used for limit in told.limits if limit.name == "keys_max")


def largest_queues(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report the queues and keys that use the most of each resource that is short."""
    if now.leader is None:
        return
    leader = now.look.statistics.get(now.server)  # `server` is the leader's address
    if leader is None:
        return
    nearly_reached_limits = _near_limit_names(now)

    # Estimate the memory of the keys and deduplication ids.
    bytes_by_table = {}
    for table in KEY_TABLES:
        total_row = leader.rows(table).get(b"", {})
        bytes_by_table[table] = total_row.get("memory_bytes") or 0
    all_key_bytes = sum(bytes_by_table.values())
    most_ids = _ranked(leader, LARGEST, "dedup_ids")
    id_bytes = DEDUP_ID_BYTES * sum(count for count, _ in most_ids)

    # A shortage of keys, memory or disk space sets a threshold in bytes, below which a user is not
    # worth reporting. Keys use all three resources, so the lowest threshold applies to them.
    # Deduplication ids are reported separately, at the end.
    users: list[tuple[int, Iterator[Finding]]] = []  # (bytes used, findings)
    key_threshold = math.inf
    if "keys_max" in nearly_reached_limits:
        key_threshold = _SHARE_OF_DATA * all_key_bytes
    are_ids_short = "dedup_ids_max" in nearly_reached_limits

    if any(findings.short_memory(now, before)):
        message_bytes = _message_bytes(leader)
        # A user must be a notable share both of the data, and of the memory of at least one node.
        threshold = max(
            _SHARE_OF_DATA * (message_bytes + all_key_bytes + id_bytes),
            _SHARE_OF_USED * min(use.used for use in now.look.memory.values()),
        )
        key_threshold = min(key_threshold, threshold)
        # The keys of pending jobs count towards the queues.
        queue_bytes = message_bytes + bytes_by_table[PENDING_KEYS]
        if queue_bytes >= threshold:
            users.append((queue_bytes, _queues_finding(leader, "memory_bytes", "memory")))
        if id_bytes >= threshold:
            are_ids_short = True

    worth_deleting_bytes = disks.helpful_bytes(now)
    if worth_deleting_bytes is not None:  # a disk is short of space
        # `held_bytes` is the size of all message bodies. Add what the messages use in memory.
        queue_bytes = (leader.all_queues.get("held_bytes") or 0) + _message_bytes(leader)
        threshold = max(_SHARE_OF_DATA * (queue_bytes + all_key_bytes), worth_deleting_bytes)
        key_threshold = min(key_threshold, threshold)
        if queue_bytes >= threshold:
            about_disk = _queues_finding(
                leader, "disk_bytes", "disk space", least=worth_deleting_bytes
            )
            users.append((queue_bytes, about_disk))

    for table in _KEY_FINDINGS:  # the KEY_TABLES, except for the keys of pending jobs
        if bytes_by_table[table] > key_threshold:
            users.append((bytes_by_table[table], _keys_finding(leader, table)))
    for _, user_findings in sorted(users, key=lambda user: -user[0]):  # the largest first
        yield from user_findings
    if are_ids_short and most_ids:
        yield _dedup_ids_finding(most_ids)


def _near_limit_names(now: ClusterView) -> set[str]:
    """Return the names of the limits that any node has nearly reached."""
    names = set()
    for limits in now.look.limits.values():
        # With other arguments, `near_limits` would hide a follower's cluster-wide limits, and a
        # full disk.
        for limit in near_limits(limits, leads=True, is_disk_full=False):
            names.add(limit.name)
    return names


def _dedup_ids_finding(ranked: list[tuple[int, bytes]]) -> Finding:
    """Return the finding about the queues with the most deduplication ids. `ranked` has pairs
    (number of ids, queue), the highest first."""
    named = ", ".join(f"{shown_name(name)} ({count:,})" for count, name in ranked)
    _, first_queue = ranked[0]
    return Finding(
        "most_dedup_ids",
        f"the queues with the most deduplication ids: {named}",
        f"Free ids with a shorter window: `configure {_option(first_queue)} "
        "--dedup-window DURATION`",
        wrong=False,
    )


def _message_bytes(leader: Statistics) -> int:
    """Return a lower bound for the memory that the messages of all queues use.

    Every message has a fixed overhead. The memory beyond that is known only for the largest queues.
    If the leader ranks no queues, the size of all bodies is used instead."""
    sums = leader.all_queues
    largest = leader.rows(LARGEST).values()
    count = sum(sums.get(state) or 0 for state in ("ready", "leased", "delayed", "behind"))
    total = MESSAGE_BYTES * count
    if not largest:
        return total + (sums.get("held_bytes") or 0)  # the size of all bodies
    # A row's `memory_bytes` includes the overhead, which `total` already has, and the queue's
    # deduplication ids, which are not messages.
    for row in largest:
        overhead = MESSAGE_BYTES * (row.get("messages") or 0)
        id_bytes = DEDUP_ID_BYTES * (row.get("dedup_ids") or 0)
        total += (row.get("memory_bytes") or 0) - overhead - id_bytes
    return total


def _keys_finding(leader: Statistics, table: str) -> Iterator[Finding]:
    """Yield the finding about one table of keys, which names the table's largest prefixes."""
    key_kind, subject, advice = _KEY_FINDINGS[table]
    rows = leader.rows(table)
    sizes = {prefix: row.get("memory_bytes") or 0 for prefix, row in rows.items()}
    total = sizes.pop(b"")  # the row without a name has the table's total
    prefix_texts = []
    for prefix, size in sizes.items():
        if size >= _SHARE_OF_LARGEST * max(sizes.values()):
            keys = counted(rows[prefix].get("keys") or 0, "key")
            prefix_texts.append(f"{shown_name(prefix)} ({readable_size(size)}, {keys})")
    named = ", ".join(prefix_texts)
    largest_prefix = next(iter(sizes), None)  # the leader sorts the rows by falling size
    yield Finding(
        key_kind,
        f"{subject} use about {readable_size(total)} of memory; the largest prefixes: {named}",
        advice.replace("{}", _prefix_argument(largest_prefix)),
        wrong=False,
    )


def _prefix_argument(prefix: bytes | None) -> str:
    """Return a prefix as an argument of a command. The result is a placeholder if there is no
    prefix, or if a command line cannot contain it."""
    if prefix is None or b"\0" in prefix:
        return "PREFIX"
    text = prefix.decode(errors="surrogateescape")
    if text.startswith("-"):  # it would be taken for an option
        return "-- " + shell_word(text)
    return shell_word(text)


def _queues_finding(
    leader: Statistics, column: str, resource: str, least: float = 0
) -> Iterator[Finding]:
    """Yield the finding about the queues that use the most of a resource, if any uses more than
    `least` bytes. `column` is the column with that use, and `resource` is the word for the user:
    "memory" or "disk space"."""
    rows = leader.rows(LARGEST)

    def freed_by_purge(entry: tuple[int, bytes]) -> int:
        size, name = entry
        if resource == "memory":  # a purge keeps the deduplication ids
            return size - DEDUP_ID_BYTES * (rows[name].get("dedup_ids") or 0)
        return size

    # The advice is to purge the first queue, so order the queues by what a purge would free.
    ranked = sorted(_ranked(leader, LARGEST, column, least), key=freed_by_purge, reverse=True)
    if not ranked:
        return
    queue_texts = []
    for size, name in ranked:
        messages = counted(rows[name].get("messages") or 0, "message")
        queue_texts.append(f"{shown_name(name)} (about {readable_size(size)}, {messages})")
    text = f"the queues that use the most {resource}: " + ", ".join(queue_texts)

    keys = key_count(leader)
    if keys:
        text += f"; the cluster also has {counted(keys, 'key')}"
    _, first_queue = ranked[0]
    yield Finding(
        "largest_queues",
        text,
        "Consume or purge the messages of the first queue. Show "
        f"it with `describe {_option(first_queue)}`",
        wrong=False,  # only a note, not a fault
    )


def _ranked(
    leader: Statistics, table: str, column: str, least: float = 0
) -> list[tuple[int, bytes]]:
    """Return (value, queue) for a column's highest values above `least`, the highest first."""
    entries = []
    for name, row in leader.rows(table).items():
        value = row.get(column) or 0
        if value > least:
            entries.append((value, name))
    return sorted(entries, reverse=True)[:LARGEST_NAMED]


def _option(name: bytes) -> str:
    """Return the option that selects this queue on a command line, or else a placeholder."""
    return queue_option(name) or "-q QUEUE"
