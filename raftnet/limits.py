"""The limits of the protocol (protocol.md, Limits), which must be the same on every node.

Clients import them from here, because the settings of a node (config.py) are slow to load.
"""

from dataclasses import dataclass

KIB = 1024
MIB = 1024 * KIB


@dataclass(slots=True)
class WireConfig:
    """Limits that stand in protocol.md."""

    frame_bytes_max: int = 8 * MIB          # header included
    request_bytes_max: int = 2 * MIB        # body of a client's REQUEST
    message_bytes_max: int = 1 * MIB        # one message of a queue
    queue_name_bytes_max: int = 255
    result_bytes_max: int = 4 * MIB         # messages returned to one REQUEST


@dataclass(slots=True)
class MachineConfig:
    """Limits of the replicated state: the same on every node, or their states would differ."""

    session_expiry_ms: int = 600_000        # replicated time without use
    sessions_max: int = 100_000             # beside as many as may wait (waiters_max)
    closed_sessions_max: int = 1_000_000    # over it, a closed session counts as an open one
    kept_reply_bytes_max: int = 256 * MIB   # near it, results get smaller; none is evicted
    expiries_per_entry_max: int = 1_000     # effect of one entry on sessions and waiters, each
    execute_operations_max: int = 1_000
    dequeue_count_max: int = 10_000
    waiters_max: int = 100_000
    wait_ms_max: int = 3_600_000            # of one waiting dequeue, replicated time
    listings_per_request_max: int = 10      # QUEUES in one request: each may sort all names
    lease_ms_max: int = 43_200_000          # half a day; an EXTEND counts anew
    leases_max: int = 2_000_000             # of all queues
    receipts_per_command_max: int = 10_000  # of one ACK, NACK or the like
    delay_ms_max: int = 2_592_000_000       # 30 days; also of a back-off
    ttl_ms_max: int = 31_536_000_000        # a year; of messages, keys and deduplication
    priorities: int = 8                     # of messages: 0, the ordinary one, to 7
    history_max: int = 16                   # events kept of one message: the first, the newest
    history_text_bytes_max: int = 1_024     # of consumers and reasons in them; two always fit
    settings_max: int = 1_000_000           # configured queues
    dedup_ids_max: int = 2_000_000          # of all queues
    keys_max: int = 10_000_000
    conditions_max: int = 1_000             # of one TRANSACT
    purge_count_max: int = 10_000           # of one PURGE; all that a request moves or passes over
    overflow_extra_max: int = 16            # dead letters of one enqueue beyond those it brings
    overflow_extra_bytes: int = 64          # and one more for so many bytes that it brings
    redrive_count_max: int = 1_000          # messages of one REDRIVE
    shown_count_max: int = 1_000            # leases, messages or waiters of one listing
    page_work_max: int = 5_000              # messages, events and KiB that a LIST_MESSAGES examines
    ids_per_command_max: int = 1_000        # of one CANCEL_MESSAGES or PROMOTE
    list_count_max: int = 10_000            # keys of one KV_LIST
    served_per_entry_max: int = 1_000       # messages for waiters of queues with groups or limits
    subscribers_max: int = 100              # of one topic
    subscriptions_max: int = 100_000
    copies_per_request_max: int = 1_000_000     # of messages that are enqueued to topics
    schedules_max: int = 10_000
    schedule_message_bytes_max: int = 64 * KIB
