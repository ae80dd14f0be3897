"""The findings of `why` that name the largest queues when memory, disk space or deduplication ids
are short.

The names come from the leader's scan of its queues (node/serving/largestqueues.py), which a token
with a prefix cannot request. An older leader does not rank its queues, so the queues in its reply
are compared by the size of their messages.
"""

from collections.abc import Iterator

from raftnet.input.shellwords import queue_option
from raftnet.report import findings
from raftnet.report.clusterview import ClusterView, Finding
from raftnet.report.queuefindings import counted, shown_name
from raftnet.wire.largest import LARGEST, LARGEST_NAMED
from raftnet.wire.statistics import QUEUES, Statistics
from raftnet.wire.text.describevalues import readable_size
from raftnet.wire.text.limits import DISK, near_limits


def largest_queues(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report the queues that use the most of each resource that is short."""
    told = now.look.statistics.get(now.server) if now.leader is not None else None
    if told is None:
        return
    near = {limit.name for limits in now.look.limits.values()
            for limit in near_limits(limits, leads=True, is_disk_full=False)}
    if any(findings.short_memory(now, before)):
        yield from _by_size(told, "memory_bytes", "memory")
    if DISK in near or any(findings.short_disk(now, before)) or any(
            findings.full_disks(now, before)):
        yield from _by_size(told, "disk_bytes", "disk space")
    if "dedup_ids_max" in near and (ranked := _ranked(told, LARGEST, "dedup_ids")):
        named = ", ".join(f"{shown_name(name)} ({ids:,})" for ids, name in ranked)
        yield Finding("most_dedup_ids", f"the queues with the most deduplication ids: {named}",
                      f"Free ids with a shorter window: `configure {_option(ranked[0][1])} "
                      "--dedup-window DURATION`", wrong=False)


def _by_size(told: Statistics, column: str, resource: str) -> Iterator[Finding]:
    rows, ranked = told.rows(LARGEST), _ranked(told, LARGEST, column)
    if ranked:
        text = f"the queues that use the most {resource}: " + ", ".join(
            f"{shown_name(name)} (about {readable_size(size)}, "
            f"{counted(rows[name].get('messages') or 0, 'message')})" for size, name in ranked)
    elif ranked := _ranked(told, QUEUES, "held_bytes"):
        text = "the queues with the most bytes of messages: " + ", ".join(
            f"{shown_name(name)} ({readable_size(size)})" for size, name in ranked)
    else:
        return
    if keys := sum(limit.used for limit in told.limits if limit.name == "keys_max"):
        text += f"; the cluster also has {counted(keys, 'key')}"
    yield Finding("largest_queues", text, "Consume or purge their messages. Show the first queue "
                  f"with `describe {_option(ranked[0][1])}`", wrong=False)


def _ranked(told: Statistics, table: str, column: str) -> list[tuple[int, bytes]]:
    """Return the highest values above 0 in the column, each with its queue."""
    return sorted([(value, name) for name, row in told.rows(table).items()
                   if (value := row.get(column))], reverse=True)[:LARGEST_NAMED]


def _option(name: bytes) -> str:
    return queue_option(name) or "-q QUEUE"
