"""All metrics of `raftnet web`, in the order in which a scrape lists them.

The names follow prometheus.io/docs/practices/naming: units are base units, counters end in _total,
and no label has an unbounded set of values, such as ids, clients or keys. A value that a node does
not report has no sample. tools/reference.py writes this table into the manual.

A *sample* is a pair of labels and a value. `pairs` formats labels as `a="1",b="2"`. In the
functions that define a metric, `kind` is its Prometheus type and `text` its help text.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import chain
from typing import NamedTuple

from raftnet.report.why import memory_of
from raftnet.web.metrics import process, tasks
from raftnet.web.metrics.format import (
    COUNTER,
    GAUGE,
    HISTOGRAM,
    Buckets,
    Number,
    Sample,
    pairs,
)
from raftnet.wire.durations import EDGES_MS
from raftnet.wire.shards import View
from raftnet.wire.statistics import (
    DURATIONS,
    PeerStatistics,
    QueueStatistics,
    Statistics,
)
from raftnet.workers.activity.figures.poolfigures import OUTCOMES, Record

_MS_PER_S = 1_000
_US_PER_S = 1_000_000
_REFUSED = "refused_"
_ANY_VALUE: tuple[str, ...] = ()  # for a label whose values are not fixed


@dataclass(slots=True)
class Scrape:
    """The data from which the samples of one scrape are made."""

    nodes: list[Statistics]
    queues: list[tuple[str, QueueStatistics]]  # each with its label, formatted by pairs()
    requests: Mapping[tuple[str, int], int]  # by route and status
    clusters: int = 1  # how many clusters answer at the addresses of the server list
    view: View | None = None  # the cluster's view of its store, if it is a shard
    records: Iterable[Record] = ()  # the figures that worker pools have published


class Metric(NamedTuple):
    """A metric's definition. `labels` maps each label to its possible values, or to () if they are
    not fixed. `text` is the help text."""

    name: str
    kind: str
    labels: Mapping[str, tuple[str, ...]]
    text: str
    samples: Callable[[Scrape], Iterable[Sample]]


def _task(
    name: str,
    kind: str,
    samples: Callable[[Record], Iterable[Sample]],
    text: str,
    **labels: tuple[str, ...],
) -> Metric:
    """Define a metric about tasks. A `Record` has the statistics that one worker pool has published
    for one queue, and `samples` converts it. `labels` gives any further labels with their
    values."""
    return Metric(
        f"raftnet_task_{name}",
        kind,
        {"queue": _ANY_VALUE, "task": _ANY_VALUE, "pool": _ANY_VALUE, **labels},
        text,
        lambda scrape: chain.from_iterable(map(samples, scrape.records)),
    )


# --- metrics of queues


def _queue(
    name: str, kind: str, columns: str | dict[str, str], text: str, label: str = "reason"
) -> Metric:
    """Define a metric about queues. `columns` names the column of the queue statistics that has the
    value.

    A dict gives each queue several samples, which the additional label `label` tells apart. For
    example, {"nack": "returned_nack"} shows the column `returned_nack` with reason="nack"."""
    allowed_values: dict[str, tuple[str, ...]] = {"queue": _ANY_VALUE}  # by label name
    # Map the text that follows a sample's queue label, such as `,reason="nack"`, to its column.
    if isinstance(columns, str):
        column_by_label_text = {"": columns}
    else:
        allowed_values[label] = tuple(columns)
        column_by_label_text = {
            f",{pairs(**{label: value})}": column for value, column in columns.items()
        }

    def samples(scrape: Scrape) -> Iterator[Sample]:
        for extra_label_text, column in column_by_label_text.items():
            in_ms = column.endswith("_ms")
            for queue_label_text, queue in scrape.queues:
                number = getattr(queue, column)
                if number is not None:
                    if in_ms:
                        number /= _MS_PER_S
                    yield queue_label_text + extra_label_text, number

    return Metric(f"raftnet_queue_{name}", kind, allowed_values, text, samples)


def _by_reason(event: str, *reasons: str) -> dict[str, str]:
    """Return the column of an event's count for each reason, as in {"ttl": "dropped_ttl"}."""
    return {reason: f"{event}_{reason}" for reason in reasons}


# --- metrics of nodes


def _node(name: str, kind: str, number: str, text: str) -> Metric:
    """Define a metric about nodes. `number` is the value's name in a node's statistics."""

    def samples(scrape: Scrape) -> Iterator[Sample]:
        for node in scrape.nodes:
            value = node.numbers.get(number)
            if value is not None:
                yield pairs(node=node.address), value

    return Metric(f"raftnet_{name}", kind, {"node": _ANY_VALUE}, text, samples)


def _schedule_late(scrape: Scrape) -> Iterator[Sample]:
    """Yield by how many seconds the most overdue schedule is late. Only the leader's value is used,
    because a follower that lags has not seen the schedules' newest ticks."""
    for node in scrape.nodes:
        numbers = node.numbers
        if numbers.get("is_leader") and "schedule_late_ms" in numbers:
            yield pairs(node=node.address), numbers["schedule_late_ms"] / _MS_PER_S


def _peer(name: str, number: Callable[[PeerStatistics], Number | None], text: str) -> Metric:
    """Define a gauge with a sample for each peer of each node. `number` returns the value."""

    def samples(scrape: Scrape) -> Iterator[Sample]:
        for node in scrape.nodes:
            for peer in node.peers:
                value = number(peer)
                if value is not None:
                    yield pairs(node=node.address, peer=peer.address), value

    return Metric(
        f"raftnet_raft_peer_{name}", GAUGE, {"node": _ANY_VALUE, "peer": _ANY_VALUE}, text, samples
    )


def _duration(name: str, row: bytes, text: str) -> Metric:
    """Define a histogram from one row of the table of durations in a node's statistics."""

    def samples(scrape: Scrape) -> Iterator[Sample]:
        for node in scrape.nodes:
            numbers = node.rows(DURATIONS).get(row)
            if numbers is not None:
                counts = [numbers.get(f"up_to_{edge}_ms") or 0 for edge in EDGES_MS]
                observation_count = numbers.get("count") or 0
                buckets = Buckets(
                    edges=[edge / _MS_PER_S for edge in EDGES_MS],
                    counts=counts,
                    total=(numbers.get("total_us") or 0) / _US_PER_S,
                    times=observation_count,
                )
                yield pairs(node=node.address), buckets

    return Metric(
        f"raftnet_{name}_duration_seconds", HISTOGRAM, {"node": _ANY_VALUE}, text, samples
    )


def _memory(name: str, field: str, text: str) -> Metric:
    """Define a gauge from one field of each node's MemoryUse."""

    def samples(scrape: Scrape) -> Iterator[Sample]:
        for node in scrape.nodes:
            use = memory_of(node)
            if use is not None:
                yield pairs(node=node.address), int(getattr(use, field))

    return Metric(f"raftnet_memory_{name}", GAUGE, {"node": _ANY_VALUE}, text, samples)


def _limit(field: str, text: str) -> Metric:
    """Define a gauge from one field of each limit that a node reports."""

    def samples(scrape: Scrape) -> Iterator[Sample]:
        for node in scrape.nodes:
            for limit in node.limits:
                yield pairs(node=node.address, limit=limit.name), getattr(limit, field)

    return Metric(
        f"raftnet_limit_{field}", GAUGE, {"node": _ANY_VALUE, "limit": _ANY_VALUE}, text, samples
    )


def _requests(scrape: Scrape) -> Iterator[Sample]:
    """Yield each node's number of requests by result, which is "ok" or the name of an ErrorCode."""
    for node in scrape.nodes:
        numbers = node.numbers
        succeeded = numbers.get("requests_executed", 0) + numbers.get("reads_answered", 0)
        yield pairs(node=node.address, protocol="raftnet", result="ok"), succeeded
        for name, count in numbers.items():
            if name.startswith(_REFUSED):
                result = name.removeprefix(_REFUSED)
                yield pairs(node=node.address, protocol="raftnet", result=result), count


def _connections(scrape: Scrape) -> Iterator[Sample]:
    """Yield each node's numbers of open connections from clients and from peers."""
    for node in scrape.nodes:
        for caller_type in ("client", "peer"):
            count = node.numbers.get(f"{caller_type}_connections")
            if count is not None:
                yield pairs(node=node.address, kind=caller_type), count


def _shard(name: str, number: Callable[[View], Number], text: str) -> Metric:
    """Define a gauge that only a shard of a sharded store has. `number` returns the value from the
    shard's `View`, which is what the shard knows about itself and the store."""

    def samples(scrape: Scrape) -> Iterator[Sample]:
        if scrape.view is not None:
            yield pairs(shard=str(scrape.view.number)), number(scrape.view)

    return Metric(f"raftnet_shard_{name}", GAUGE, {"shard": _ANY_VALUE}, text, samples)


def _round_trip_s(peer: PeerStatistics) -> Number | None:
    if peer.rtt_ms is None:
        return None
    return peer.rtt_ms / _MS_PER_S


def _move_age_s(view: View) -> Number:
    """Return for how long a shard has been moving data to another shard, or 0 if it is not.
    `view.parcel` describes the data that it has packed for the move."""
    if not view.parcel:
        return 0
    return (view.now_ms - view.parcel.packed_ms) / _MS_PER_S


# --- metrics of this process


def _process(name: str, read_value: Callable[[], int | None], text: str) -> Metric:
    """Define a gauge about this web process. It has no sample if `read_value` returns None."""

    def samples(_: Scrape) -> Iterator[Sample]:
        value = read_value()
        if value is not None:
            yield "", value

    return Metric(f"process_{name}", GAUGE, {}, text, samples)


# fmt: off
METRICS = (
    _queue("messages", GAUGE, {state: state for state in ("ready", "leased", "delayed", "behind")},
           "Number of messages in the queue.", "state"),
    _queue("message_bytes", GAUGE, "held_bytes", "Total size of the messages in the queue."),
    _queue("waiting_consumers", GAUGE, "waiting", "Number of consumers waiting for a message."),
    _queue("paused", GAUGE, "paused", "1 if the queue is paused."),
    _queue("oldest_ready_age_seconds", GAUGE, "oldest_ready_ms",
           "Age of the next ready message, not counting its delay; 0 if no message is ready."),
    _queue("enqueued_total", COUNTER, "enqueued",
           "Messages added to the queue, including dead letters and redriven messages."),
    _queue("delivered_total", COUNTER, "delivered",
           "Messages dequeued or leased, including redeliveries."),
    _queue("acknowledged_total", COUNTER, "acknowledged",
           "Messages acknowledged or dequeued."),
    _queue("returned_total", COUNTER, _by_reason("returned", "nack", "lease_expired"),
           "Leased messages that were nacked or rejected (nack), or whose lease expired."),
    _queue("dead_lettered_total", COUNTER,
           _by_reason("dead_lettered", "delivery_limit", "ttl", "overflow"),
           "Messages that became dead letters; a reject counts as delivery_limit."),
    _queue("dropped_total", COUNTER, _by_reason("dropped", "ttl", "purge"),
           "Messages discarded because they expired or were purged."),
    _task("attempts_total", COUNTER, tasks.attempts, "Attempts that have ended in the pool.",
          outcome=OUTCOMES),
    _task("duration_seconds", HISTOGRAM, tasks.durations, "Time for which an attempt has run."),
    _task("running", GAUGE, tasks.running, "Jobs that are running in the pool."),
    Metric("raftnet_schedule_late_seconds", GAUGE, {"node": ()},
           "Time by which the most overdue schedule is late, or 0; reported by the leader only.",
           _schedule_late),
    _node("raft_is_leader", GAUGE, "is_leader", "1 if the node is the leader."),
    _node("raft_has_leader", GAUGE, "has_leader", "1 if the node knows the current leader."),
    _node("raft_leader_changes_total", COUNTER, "leader_changes",
          "Number of terms in which the node has seen a leader."),
    _node("raft_commit_index", GAUGE, "commit_index", "Index of the last committed log entry."),
    _node("raft_applied_index", GAUGE, "applied_index", "Index of the last applied log entry."),
    _node("raft_requests_pending", GAUGE, "requests_pending",
          "Requests that the leader has accepted but not yet executed."),
    _duration("raft_commit", b"commit",
              "Time from the leader appending a log entry until it has applied the entry."),
    _peer("lag_entries", lambda peer: peer.lag,
          "Number of log entries by which the peer lags, as seen by the leader."),
    _peer("reachable", lambda peer: peer.reachable,
          "1 if the node has heard from the peer within an election timeout."),
    _peer("round_trip_seconds", _round_trip_s, "Typical round-trip time (RTT) to the peer."),
    _duration("disk_sync", b"disk_sync",
              "Time from submitting a disk write until the data is durable."),
    _node("disk_full", GAUGE, "disk_full", "1 if the node's disk is full."),
    _node("damaged_pages", GAUGE, "damaged_pages", "Damaged pages that the node is repairing."),
    _node("damaged_pages_found_total", COUNTER, "damaged_pages_found",
          "Damaged pages that the node has found since its start."),
    _node("damaged_files", GAUGE, "damaged_files",
          "Damaged log or snapshot files that the node is writing again."),
    _node("damaged_files_found_total", COUNTER, "damaged_files_found",
          "Damaged files, other than pages, that the node has found since its start."),
    _node("disk_free_bytes", GAUGE, "disk_free_bytes", "Free disk space available to the node."),
    _node("disk_needed_bytes", GAUGE, "disk_needed_bytes",
          "Free disk space that the node keeps for snapshots."),
    _node("disk_nearly_full", GAUGE, "disk_nearly_full",
          "1 if enqueues and puts are refused for lack of disk space."),
    _node("log_bytes", GAUGE, "log_bytes", "Total size of the node's log files."),
    _memory("used_bytes", "used", "Memory used by the node (measured on Linux only)."),
    _memory("limit_bytes", "limit", "Memory limit of the node; writes are refused at 90 % of it."),
    _memory("full", "full", "1 if enqueues and puts are refused for lack of memory."),
    _limit("used", "Amount of the limit that is in use, as a count or in bytes."),
    _limit("maximum", "Value of the limit, in the same unit."),
    Metric("raftnet_clusters", GAUGE, {},
           "Number of distinct clusters among the web process's servers, where the shards of a "
           "store count as one; more than 1 is a fault.",
           lambda scrape: [("", scrape.clusters)]),
    _shard("restored", lambda view: int(view.is_restored),
           "1 if the shard was restored from a backup, and serves nothing until it is synced."),
    _shard("move_age_seconds", _move_age_s,
           "Time for which slots have been on their way from this shard, or 0."),
    Metric("raftnet_requests_total", COUNTER, {"node": (), "protocol": (), "result": ()},
           "Requests to the node; result is ok or the name of the error.", _requests),
    Metric("raftnet_connections", GAUGE, {"node": (), "kind": ("client", "peer")},
           "Open incoming connections to the node.", _connections),
    Metric("raftnet_build_info", GAUGE, {"node": (), "version": ()},
           "Always 1; the version label is the node's raftnet version.",
           lambda scrape: [(pairs(node=node.address, version=node.version), 1)
                           for node in scrape.nodes]),
    Metric("raftnet_http_requests_total", COUNTER, {"route": (), "status": ()},
           "HTTP requests handled by this web process; route is empty for requests refused before "
           "reaching a route.",
           lambda scrape: [(pairs(route=route, status=str(status)), count)
                           for (route, status), count in sorted(scrape.requests.items())]),
    _process("resident_memory_bytes", process.resident_memory_bytes,
             "Resident memory of this web process."),
    _process("open_fds", process.open_fds, "Open file descriptors of this web process."),
    _process("max_fds", process.max_fds,
             "Maximum number of file descriptors that this web process may open."),
)
# fmt: on
