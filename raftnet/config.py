"""Every setting of a node, with its unit: one dataclass a part.

The limits of the protocol are defined in limits.py. The others may differ from node to node.
"""

from dataclasses import dataclass, field

from raftnet.limits import KIB, MIB, MachineConfig, WireConfig


@dataclass(slots=True)
class RaftConfig:
    """The core's times and bounds. Times in milliseconds of the node's own monotonic clock."""

    heartbeat_ms: int = 100                 # a leader speaks this often, or less often on a slow
    heartbeat_ms_max: int = 1_000           # network, down to this (raft/timing.py)
    election_timeout_ms: int = 500          # drawn anew from [timeout, 2 * timeout); it follows
    election_timeout_ms_max: int = 20_000   # the network between these
    disk_overdue_ms: int = 3000             # a job older than this: step down, do not campaign
    retry_after_gone_ms_min: int = 10       # an election lost after the leader's death is tried
    retry_after_gone_ms_max: int = 50       # again after this, doubling
    append_bytes_max: int = 1 * MIB         # entries of one append stop once they reach this
    in_flight_appends_max: int = 64         # a follower, not yet acknowledged
    in_flight_bytes_max: int = 16 * MIB     # a follower, not yet acknowledged
    uncommitted_bytes_max: int = 64 * MIB   # then propose raises BusyError
    log_memory_bytes_max: int = 32 * MIB    # applied entries kept in memory for followers
    snapshot_chunk_bytes: int = 256 * KIB   # of one SNAPSHOT message
    snapshot_window_bytes: int = 4 * MIB    # of them on their way to a follower, unanswered
    lone_founder_ms: int = 500              # a node founds alone only after that: its directory may
                                            # have been emptied, and then its cluster dials it


@dataclass(slots=True)
class GatewayConfig:
    """How client requests become batches."""

    batch_bytes_max: int = 1 * MIB          # an entry stops growing once it reaches this, in bytes
                                            # or in work (machine/cost.py)
    batch_frames_max: int = 5_000
    costly_work: int = 32 * KIB             # a request with more work lets others go first
    costly_shared_work: int = 64 * KIB      # of such requests in one entry, while others ask too,
    costly_shared_ms: int = 1_000           # and so long after they did;
    costly_ahead_ms: int = 40               # else work for so long may be proposed and not applied
    eager_bytes: int = 256 * KIB            # proposed even while the disk is busy
    waiting_bytes_max: int = 64 * MIB       # requests not yet proposed; then BUSY
    deadline_grain_ms: int = 50             # replicated deadlines are coalesced to this
    apply_slice_ms: int = 10                # of committed entries in a turn; one is always begun
    apply_work_max: int = 256 * KIB         # of one entry in a turn, as machine/cost.py counts; the
                                            # rest is applied beside the loop
    steps_turn_max: int = 1_000             # in a turn, of what is done for very many at once
    held_turn_max: int = 500                # requests heard in a turn that were held before
    answers_turn_max: int = 5_000           # that leave in a turn
    orphan_wait_ms: int = 5_000             # a new leader cancels a wait nobody came back for
    log_reply_bytes_max: int = 1 * MIB      # entries in one LOG reply
    reads_waiting_max: int = 10_000         # questions without an answer yet; then BUSY
    reads_turn_bytes_max: int = 2 * MIB     # answers to questions in one turn of the loop,
    reads_slice_ms: int = 10                # which take no longer; one is always answered
    statistics_waiting_max: int = 100       # questions for STATISTICS; then BUSY
    statistics_queues_max: int = 2_500      # in one answer
    lock_waiters_max: int = 100_000         # clients in line for locks; then BUSY
    lock_turn_ms: int = 750                 # for a called waiter to take its lock; then the next
    watches_max: int = 50_000               # at one node; then BUSY
    watches_per_client_max: int = 10_000    # on one connection; then TOO_LARGE
    watch_ring_bytes_max: int = 16 * MIB    # newest changes of keys, kept for who comes back
    watch_ring_changes_max: int = 50_000
    watch_backlog_bytes_max: int = 1 * MIB  # above it, a connection is told nothing more for now
    watch_turn_bytes_max: int = 8 * MIB     # told in one turn of the loop, to all
    watch_turn_told_max: int = 4_000        # watches that are told the same in one turn
    watch_turn_scan_max: int = 20_000       # changes looked at in one turn for who is behind
    watch_progress_entries: int = 500       # a watch without events is told the index, once it is
    watch_progress_ms: int = 1_000          # so far behind, and so long after it was told last


@dataclass(slots=True)
class NetConfig:
    """Sockets. Times in milliseconds."""

    read_bytes: int = 256 * KIB             # one recv
    output_bytes_max: int = 32 * MIB        # a peer that reads slower than this is dropped
    output_pause_bytes: int = 4 * MIB       # above it, nothing more is read from that client
    buffer_bytes_max: int = 128 * MIB       # of all clients: answers not taken, unfinished frames
    untaken_ms: int = 60_000                # a client that takes nothing of what waits for it
    connections_max: int = 12_000           # clients, if so many files may be open
    member_connections: int = 32            # places that are kept for other nodes
    guests_max: int = 64                    # who comes beyond these may ask for little
    guest_ms: int = 100                     # and keeps that place for so long at least
    strangers_max: int = 1_024              # with a secret: connections before their AUTH
    strangers_queued_max: int = 4_096       # further ones wait unread
    stranger_ms_min: int = 1_000            # after this, one may lose its slot to a newer one
    stranger_ms_max: int = 30_000           # after this, it is closed
    idle_ms: int = 5_000                    # a client without anything under way: then another one
                                            # may have its place
    dial_timeout_ms: int = 3_000            # to connect and be greeted; more where that was slow
    dial_timeout_ms_max: int = 30_000
    dial_backoff_ms_min: int = 4            # a dying process may listen a moment longer than it
                                            # holds its connections
    dial_backoff_ms_max: int = 2_000
    redial_ms_max: int = 250                # where no process listens; half of lone_founder_ms
    half_closed_ms: int = 5_000             # answers to a client that sends no more take no longer
    unfinished_frame_ms: int = 60_000       # a client's frame that was begun, without a byte more
    vanished_ms: int = 12_000               # a machine that is silent for so long, though asked
    listen_backlog: int = 512
    look_ups_max: int = 16                  # names looked up at a time, a thread each
    addresses_max: int = 8                  # of one name, tried by one dial


@dataclass(slots=True)
class SnapshotConfig:
    """When the log is compacted, and how much of it stays."""

    log_bytes_min: int = 64 * MIB           # a smaller log is left alone
    log_per_snapshot: int = 2               # else: larger than so many times the last snapshot
    paged_message_bytes: int = 80           # each counts as so much of that snapshot
    commands_max: int = 500_000             # or after so many commands, to keep a replay short
    tail_bytes: int = 16 * MIB              # of the log kept below a snapshot, for slow followers
    held_log_bytes_max: int = 1024 * MIB    # while a follower installs, the log is cut above this
    absent_ms: int = 600_000                # beside a backlog, the log waits so long for a member
    check_ms: int = 3_600_000               # between two replays of the snapshot and the log
    verify_step_bytes: int = 1 * MIB        # of the snapshot's pages are verified
    verify_step_ms: int = 1_000             # this often,
    verify_pause_ms: int = 21_600_000       # with this pause after the last page
    slice_bytes: int = 256 * KIB            # of an installed one, built into a machine in a turn
    slice_messages: int = 10_000            # of a replaced machine, given back in a turn
    retry_ms: int = 60_000                  # after one that failed
    kept_ms: int = 60_000                   # a replaced snapshot stays readable for a backup
    kept_max: int = 2                       # so many replaced ones
    askers_max: int = 100                   # clients that wait for a snapshot; then BUSY
    shrink_factor: int = 4                  # files so many times larger than the state are replaced
    shrink_wait_ms: int = 5_000             # once the state has stopped shrinking for this long
    small_state_bytes: int = 4 * MIB        # is not worth shrinking, and needs no free disk space
    page_slack_bytes: int = 32 * MIB        # of page files, beyond twice their live bodies
    obsolete_bytes_min: int = 1 * MIB       # that a snapshot must free when disk space is short
    disk_margin_bytes_max: int = 256 * MIB  # kept free in addition to twice the state's size


@dataclass(slots=True)
class MemoryConfig:
    """What a node may use, and how near to that it may come."""

    limit_bytes: int = 0                    # of this process; 0: not known, and nothing is refused
    warn_percent: int = 75                  # of the limit: people are told
    full_percent: int = 90                  # what would make queues and keys hold more is refused
    reserve_percent: int = 5                # small writes may use this much more,
    reserve_end_percent_max: int = 98       # but never more than this
    keys_only_percent: int = 1              # the last part of that reserve is not for enqueues
    exchange_percent: int = 10              # above the limit, for writes that also remove data
    margin_percent: int = 10                # each ends only so far below where it begins
    buffers_divisor: int = 16               # requests that wait, and entries kept in memory, each
    buffers_bytes_min: int = 4 * MIB        # have this part of the limit, and at least so much
    clients_divisor: int = 8                # buffer_bytes_max has this part, where that is less
    look_ms: int = 500                      # between two looks; sooner where it could be full
    look_ms_min: int = 50                   # before that,
    growth_bytes_per_ms: int = 256 * KIB    # if it grew as fast as this
    return_bytes: int = 16 * MIB            # return free memory when the state has shrunk so much


@dataclass(slots=True)
class PagingConfig:
    """How message bodies are moved to page files (machine/paging/)."""

    share_bytes: int = 8 * MIB              # a quarter of the memory budget for bodies
    unpaged_bytes: int = 4 * MIB            # of all queues, before paging starts; at most a share
    limit_divisor: int = 32                 # a share is at most this part of the memory limit
    body_bytes_min: int = 128               # at least 1; paging a smaller body saves too little
    page_bytes: int = 128 * KIB             # a page is full from this size on
    open_pages_max: int = 2_048             # further queues share one page
    write_bytes: int = MIB                  # of full pages, before a write starts
    check_bytes: int = MIB                  # of input, between two checks of the budget
    read_ahead_pages: int = 32


@dataclass(slots=True)
class Config:
    """All of a node's settings."""

    raft: RaftConfig = field(default_factory=RaftConfig)
    wire: WireConfig = field(default_factory=WireConfig)
    machine: MachineConfig = field(default_factory=MachineConfig)
    gateway: GatewayConfig = field(default_factory=GatewayConfig)
    net: NetConfig = field(default_factory=NetConfig)
    snapshot: SnapshotConfig = field(default_factory=SnapshotConfig)
    memory: MemoryConfig = field(default_factory=MemoryConfig)
    paging: PagingConfig = field(default_factory=PagingConfig)
    log_lines_per_second: int = 3           # of one kind of action; the rest is counted
