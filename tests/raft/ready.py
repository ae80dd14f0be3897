"""What a core wants done after each input, all at once: a Ready, for tests to look into."""

from dataclasses import dataclass

from raftnet.raft.core import Raft
from raftnet.raft.describe import (
    describe_entries,
    describe_hard_state,
    describe_message,
    describe_read,
    describe_snapshot,
)
from raftnet.raft.entry import Entry
from raftnet.raft.types import HardState, Outgoing, ReadState, SnapshotId, SnapshotMeta


@dataclass(slots=True)
class Ready:
    """Everything, in the order in which it must be done."""

    job: int  # number of its disk work, 0 where there is none
    messages: list[Outgoing]  # may leave at once
    hard_state: HardState | None  # make durable, before the entries
    entries: list[Entry]  # make durable
    messages_after_sync: list[Outgoing]  # leave when the job is durable
    committed: list[Entry]  # apply in order
    reads: list[ReadState]  # serve once applied_index >= read.index
    rewound: bool = False
    committed_from_file: tuple[int, int] | None = None
    chunk: tuple[int, bytes] | None = None
    received: SnapshotId | None = None
    install: SnapshotMeta | None = None
    doubted: SnapshotId | None = None


def ready_of(core: Raft, apply: bool = True) -> Ready | None:
    """What there is now, a disk job at most; None: nothing. Without `apply` nothing committed is
    handed out."""
    core.act()
    alone = bool(core._queued)
    job = core._queued.popleft() if alone else core._make_job()
    found = Ready(0, [], None, [], [], [], [])
    if job is not None:
        found = Ready(
            job.number,
            [],
            job.hard_state,
            job.entries,
            job.promises,
            [],
            [],
            job.rewound,
            chunk=job.chunk,
            install=job.install,
        )
        if alone:
            return found  # an install, or what comes before it
    log = core.log
    if apply and log.applied_index < log.commit_index:
        found.committed_from_file = log.hand_to_apply_from_file()
        while found.committed_from_file is None and log.applied_index < log.commit_index:
            found.committed.append(log.next_to_apply())
    found.messages = core.take_messages()
    found.reads, core.reads_done = core.reads_done, []
    found.received, core.received = core.received, None
    found.doubted, core.doubted = core.doubted, None
    return found if found != Ready(0, [], None, [], [], [], []) else None


def describe_ready(node_id: int, ready: Ready) -> str:
    """All of a Ready in its own order, parts that are empty left out."""
    parts = [f"{node_id} job {ready.job}" if ready.job else f"{node_id} no job"]
    parts += [f"send {describe_message(node_id, to, message)}" for to, message in ready.messages]
    if ready.hard_state is not None:
        parts.append(f"state {describe_hard_state(ready.hard_state)}")
    if ready.entries:
        parts.append(f"write {describe_entries(ready.entries)}")
    if ready.chunk is not None:
        parts.append(f"write {len(ready.chunk[1])}B of the snapshot at {ready.chunk[0]}")
    if ready.install is not None:
        parts.append(f"install {describe_snapshot(ready.install)}")
    parts += [
        f"after sync {describe_message(node_id, to, message)}"
        for to, message in ready.messages_after_sync
    ]
    if ready.committed_from_file is not None:
        parts.append("apply from the file {}..{}".format(*ready.committed_from_file))
    if ready.committed:
        parts.append(f"apply {describe_entries(ready.committed)}")
    parts += [describe_read(read) for read in ready.reads]
    if ready.received is not None:
        parts.append(f"received snapshot {ready.received.index}/{ready.received.term}")
    if ready.doubted is not None:
        parts.append(f"doubted snapshot {ready.doubted.index}/{ready.doubted.term}")
    return "; ".join(parts)
