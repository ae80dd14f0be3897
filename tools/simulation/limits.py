"""Limits of a simulated cluster's nodes, drawn from its seed.

Rules: drawn from a source of their own, so that the other draws of a seed stay. Mostly so small
that a run of some hundred entries makes many snapshots, cuts its logs, sends snapshots in many
chunks, and keeps only a few entries in memory; sometimes those that nodes really have. What must be
the same on all nodes (machine, wire) is left alone, but for clusters with workers.
"""

import random
from dataclasses import replace

from raftnet.config import KIB, MIB, Config, PagingConfig, SnapshotConfig

_DEFAULT_PERCENT = 10       # of the seeds: all as on real nodes
_LARGE_PERCENT = 25         # of the others: one limit or another
_SLICED_PERCENT = 12        # of the seeds: applying takes time
_UNPAGED_PERCENT = 10       # of the processes in a cluster with tiny pages
UNCUT_MS = 1 << 30          # of a turn: whatever is committed


def draw_work_limits(config: Config, seed: int) -> None:
    """Of the machines of a cluster with workers: the same for all, and so small that the effects of
    one moment are spread over entries."""
    chosen = random.Random(f"work limits {seed}")
    if chosen.randrange(100) >= _LARGE_PERCENT:
        config.machine.expiries_per_entry_max = chosen.randint(1, 4)
    gateway = config.gateway
    gateway.watch_ring_changes_max = chosen.choice((2, 10, 50_000))
    gateway.watch_backlog_bytes_max = chosen.choice((200, MIB))
    gateway.watch_progress_entries = chosen.choice((5, 500))


def draw_job_limits(config: Config, seed: int) -> None:
    """Draw the limits of a cluster that uses groups, limits, results, topics and schedules."""
    chosen = random.Random(f"job limits {seed}")
    if chosen.randrange(100) >= _LARGE_PERCENT:
        config.machine.served_per_entry_max = chosen.randint(1, 3)


def draw_message_limits(config: Config, seed: int) -> None:
    """Draw the limits of a cluster that cancels, promotes and lists single messages."""
    chosen = random.Random(f"message limits {seed}")
    if chosen.randrange(100) >= _LARGE_PERCENT:
        config.machine.page_work_max = chosen.randint(1, 12)
        config.machine.ids_per_command_max = chosen.randint(3, 5)


def draw_paging(seed: str) -> PagingConfig:
    """Draw tiny pages for one process. Paging changes no reply, so the processes may differ."""
    chosen = random.Random(f"paging {seed}")
    if chosen.randrange(100) < _UNPAGED_PERCENT:
        return PagingConfig()
    return PagingConfig(
        share_bytes=chosen.choice((0, 0, 30, chosen.randint(0, 400))),
        body_bytes_min=chosen.choice((1, 1, 1, 15)), page_bytes=chosen.randint(1, 100),
        open_pages_max=chosen.randint(1, 6), write_bytes=chosen.choice((1, 1, 100)),
        check_bytes=chosen.choice((0, 500)), read_ahead_pages=chosen.randint(0, 6))


def draw_upkeep(config: SnapshotConfig, seed: str) -> SnapshotConfig:
    """Draw intervals for one process with tiny pages, so that what takes hours happens in a run.
    Those that settling waits for are always short."""
    chosen = random.Random(f"upkeep {seed}")
    return replace(
        config, commands_max=chosen.choice((0, 100, 500_000, 500_000)),
        check_ms=chosen.choice((5_000, 30_000, 3_600_000)), absent_ms=chosen.randint(0, 10_000),
        kept_ms=min(config.kept_ms, 10_000), verify_step_bytes=chosen.choice((2 * KIB, MIB)),
        verify_step_ms=chosen.randint(0, 1_000), verify_pause_ms=chosen.randint(2_000, 12_000),
        page_slack_bytes=chosen.choice((KIB, MIB)))


def draw_slices(config: Config, seed: int) -> None:
    """How many entries, each of which takes a millisecond, a node applies in a turn; from how much
    work on it applies them beside its loop, and a request lets others go first."""
    chosen = random.Random(f"slices {seed}")
    cut = chosen.randrange(100) < _SLICED_PERCENT
    config.gateway.apply_slice_ms = chosen.randint(0, 4) if cut else UNCUT_MS
    if cut:
        config.gateway.apply_work_max = chosen.choice((0, 500, 2_000, 256 * KIB))
        config.gateway.costly_work = chosen.choice((0, 300, 32 * KIB))


def draw_config(seed: int) -> Config:
    """The settings of all nodes of that seed's cluster."""
    config = Config()
    chosen = random.Random(f"limits {seed}")
    raft, snapshot = config.raft, config.snapshot
    if chosen.randrange(100) < _DEFAULT_PERCENT:
        return Config()

    def small(low: int, high: int, large: int) -> int:
        return large if chosen.randrange(100) < _LARGE_PERCENT else chosen.randint(low, high)

    snapshot.log_bytes_min = chosen.randint(2 * KIB, chosen.choice((4, 12, 40)) * KIB)
    snapshot.log_per_snapshot = chosen.randint(0, 2)
    snapshot.paged_message_bytes = 0        # the rules compare the log with the snapshot's file
    snapshot.tail_bytes = chosen.choice((0, chosen.randint(0, 4 * KIB)))
    snapshot.held_log_bytes_max = small(snapshot.log_bytes_min, 64 * KIB, 4 * MIB)
    snapshot.slice_bytes = small(100, 4 * KIB, 256 * KIB)
    snapshot.slice_messages = small(1, 100, 10_000)
    snapshot.retry_ms = chosen.randint(500, 5_000)
    snapshot.kept_ms = small(100, 3_000, 60_000)
    raft.snapshot_chunk_bytes = chosen.randint(200, 4_000)
    raft.snapshot_window_bytes = chosen.randint(1, 4) * raft.snapshot_chunk_bytes
    raft.log_memory_bytes_max = small(4 * KIB, 16 * KIB, 64 * MIB)
    raft.append_bytes_max = small(200, 4 * KIB, MIB)
    return config
