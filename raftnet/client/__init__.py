"""The raftnet client library: queues, keys and transactions. Each request is executed at most
once, even if it is retried.

    from raftnet.client import Client

    with Client(["127.0.0.1:5001"]) as client:
        client.queue("jobs").enqueue("hello")
        for message in client.queue("jobs").consume():
            with message:
                print(message.text)

help(Client) and help(Queue) describe the methods. Their arguments and results use these types,
each of which has its own help():

    messages        Message, LeasedMessage, Receipt, Outcome, Consumer, Enqueued, Purged, Moved
    SQS messages    unwrap_sqs(message) returns Contents: the body, and each Attribute by name
    queues          QueueSize, Description, Inspected, Event, Reason, LeaseUnderWay, Bound
    inspection      MessagePage, Listed, Counts, Waiter, IdOutcomes
    queue settings  Setting, Overflow, Expired
    jobs            Job, JobOutcome, JobProgress, Schedule
    keys            KeyItem (a KvItem), KeyMapping, Condition, ConditionKind, NO_CONDITION
    listed keys     ListedKey, KeyPage
    locks           Lock, Leadership
    watches         Watching, WatchEvent
    the cluster     Endpoint, NodeStatus, MemberStatus, Changed, HeldSnapshot, Entry, EntryKind
    access control  Grant, Role, TokenRow, Credential
    statistics      Statistics, Limit, PeerStatistics, QueueStatistics, Table

For asyncio, use AsyncClient and AsyncQueue, which have the same methods. They return
AsyncLeasedMessage, AsyncConsumer, AsyncJob, AsyncLock, AsyncLeadership and AsyncWatching.

A job can raise Reject(reason) to make its message a dead letter, or Retry(delay_s) to have it
retried later. Both work in a worker's function and inside `with message:`. A worker pool stops a
job by raising Cancelled or SoftTimeLimit inside it.

Every error is a subclass of RaftnetError, with a one-line message that explains what to do:

    MalformedError      an argument is invalid
    RefusedError        the request was not executed; `code` is an ErrorCode
    StateRefusedError   a RefusedError caused by the state of a queue or key; `status` is a Status
    NoAnswerError       the request timed out; if `known` is false, it may have been executed
    JobError            a job failed, is unknown, or did not finish in time; see `state`, `reason`
    LockError           waiting for a lock timed out, or the lock was lost
    StorageError        a local file operation failed; DiskFullError if the disk is full

To watch keys and queues, see help("raftnet.client.watching"). Anything else in this package is
internal and may change in any version.
"""

import sys
from typing import TYPE_CHECKING

from raftnet.client.admin.backup import HeldSnapshot
from raftnet.client.admin.changes import Changed
from raftnet.client.blocking.job import Job
from raftnet.client.calls.schedules import Schedule
from raftnet.client.client import Client
from raftnet.client.consumer import Consumer
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.formerlayout import add_former_names
from raftnet.client.keymapping import KeyMapping
from raftnet.client.locks import Leadership, Lock
from raftnet.client.queue import Moved, Queue
from raftnet.client.values.endings import Cancelled, Reject, Retry, SoftTimeLimit
from raftnet.client.values.messages import (Enqueued, IdOutcomes, KeyItem, KeyPage, ListedKey,
                                            Message, MessagePage, Purged, QueueSize, unwrap_sqs)
from raftnet.client.values.receipts import AsyncLeasedMessage, LeasedMessage, Receipt
from raftnet.client.values.results import JobOutcome, JobProgress
from raftnet.client.values.watchevents import WatchEvent
from raftnet.client.watching import Watching
from raftnet.errors import (DiskFullError, ErrorCode, JobError, LockError, MalformedError,
                            NoAnswerError, RaftnetError, RefusedError, StateRefusedError,
                            StorageError)
from raftnet.raft.entry import Entry, EntryKind
from raftnet.security.credentials import Credential
from raftnet.wire.auth import Grant, Role
from raftnet.wire.commands import Status
from raftnet.wire.envelope import Attribute, Contents
from raftnet.wire.kvcommands import NO_CONDITION, Condition, ConditionKind, KvItem
from raftnet.wire.listings import Counts, Listed, Waiter
from raftnet.wire.queuecommands import Expired, Overflow, Setting
from raftnet.wire.queueresults import (Bound, Description, Event, Inspected, LeaseUnderWay, Outcome,
                                       Reason)
from raftnet.wire.requests import MemberStatus, NodeStatus
from raftnet.wire.statistics import Limit, PeerStatistics, QueueStatistics, Statistics, Table
from raftnet.wire.tokens import TokenRow

if TYPE_CHECKING:
    from raftnet.client.aio.client import AsyncClient
    from raftnet.client.aio.consumer import AsyncConsumer
    from raftnet.client.aio.job import AsyncJob
    from raftnet.client.aio.locks import AsyncLeadership, AsyncLock
    from raftnet.client.aio.queue import AsyncQueue
    from raftnet.client.aio.watching import AsyncWatching
    from raftnet.workers import worker       # started by name; for tools like PyInstaller

__all__ = [
    "AsyncClient", "AsyncConsumer", "AsyncJob", "AsyncLeadership", "AsyncLeasedMessage",
    "AsyncLock", "AsyncQueue", "AsyncWatching", "Attribute", "Bound", "Cancelled", "Changed",
    "Client", "Condition", "ConditionKind", "Consumer", "Contents", "Counts", "Credential",
    "Description", "DiskFullError", "Endpoint", "Enqueued", "Entry", "EntryKind", "ErrorCode",
    "Event", "Expired", "Grant", "HeldSnapshot", "IdOutcomes", "Inspected", "Job", "JobError",
    "JobOutcome", "JobProgress", "KeyItem", "KeyMapping", "KeyPage", "KvItem", "Leadership",
    "LeaseUnderWay", "LeasedMessage", "Limit", "Listed", "ListedKey", "Lock", "LockError",
    "MalformedError", "MemberStatus", "Message", "MessagePage", "Moved", "NO_CONDITION",
    "NoAnswerError", "NodeStatus", "Outcome", "Overflow", "PeerStatistics", "Purged", "Queue",
    "QueueSize", "QueueStatistics", "RaftnetError", "Reason", "Receipt", "RefusedError", "Reject",
    "Retry", "Role", "Schedule", "Setting", "SoftTimeLimit", "StateRefusedError", "Statistics",
    "Status", "StorageError", "Table", "TokenRow", "Waiter", "WatchEvent", "Watching", "unwrap_sqs"]

add_former_names()


def __getattr__(name: str) -> object:
    """The asyncio client, which is loaded only where it is asked for."""
    if not name.startswith("Async") or name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from raftnet.client.aio import client, consumer, job
    return getattr({"AsyncConsumer": consumer, "AsyncJob": job}.get(name, client), name)


def __dir__() -> list[str]:
    """All public names, except for help(), whose pages for them would have thousands of lines."""
    from traceback import walk_stack
    callers = [frame.f_globals.get("__name__") for frame, _ in walk_stack(sys._getframe())]
    return ["Client", "Queue"] if "pydoc" in callers else __all__
