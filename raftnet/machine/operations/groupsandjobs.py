"""Messages with a group or a keep time, as they enter and leave a queue (protocol.md, Groups;
protocol.md, Results).

These two attributes are a message's *tags*. A message with a keep time is a *job*: its outcome is
stored under a key for that long. A limited number of a group's messages, by default one, are
*inside* the group: ready, leased or waiting for a retry. The others are *behind*: they wait for
their turn, and are *let in* when a message leaves.

Every path into a queue calls `enter` for a message with tags, and every path out of it calls
`leave`. They keep the groups in order and write the keys of jobs, as part of the same change. A
dead letter keeps its tags, but joins no group and is no job.

During a transaction, `executor.journal` collects the calls that undo each change; otherwise it is
None.
"""

from typing import TYPE_CHECKING

from raftnet.machine.contents.groups import Groups
from raftnet.machine.contents.message import U64_MAX, Message, later
from raftnet.machine.contents.queue import Queue
from raftnet.machine.contents.settings import DEAD_LETTER_ENDING, DEFAULTS
from raftnet.wire import jobs

if TYPE_CHECKING:
    from raftnet.machine.executor import Executor

# The reasons of failed jobs whose history has none.
DEAD, EXPIRED, PURGED, MOVED = b"dead", b"expired", b"purged", b"moved"
# At most this many messages are let in for each that leaves, so a raised limit is reached
# gradually.
_LET_IN_MAX = 2


class GroupsAndJobs:
    """Lets messages into their groups, and writes the keys of jobs, for all queues."""

    __slots__ = ("_executor",)

    def __init__(self, executor: Executor) -> None:
        self._executor = executor

    def why_no_jobs(self, name: bytes, queue: Queue, count: int) -> bytes:
        """Return why the queue cannot take `count` new jobs, or b"" if it can."""
        if queue.subscribers:
            return b"a topic takes no jobs"
        if name.endswith(DEAD_LETTER_ENDING):
            return b"a dead-letter queue takes no jobs"
        if len(name) > jobs.JOB_QUEUE_BYTES_MAX:
            return b"the name of a queue with jobs has at most 229 bytes"
        executor = self._executor
        if len(executor.kv.by_key) + count > executor.config.keys_max:
            return b"keys_max"
        return b""

    def enter(self, name: bytes, queue: Queue, message: Message, due_ms: int = 0) -> None:
        """Add a new or redriven message to the queue, and create its key if it is a job.

        With `due_ms`, the message is delayed until that time, and joins its group only then.
        """
        executor = self._executor
        queue.has_tags = True
        if message.keep_ms:  # a job, whose key does not expire while it is pending
            executor.kv.put(
                jobs.job_key(name, message.id), jobs.PENDING, 0, executor.now_ms, executor.journal
            )
        if due_ms:
            executor.deliveries.delay(name, queue, due_ms, message)
        else:
            self.join(name, queue, message)

    def join(self, name: bytes, queue: Queue, message: Message) -> None:
        """Make a message ready. The message goes behind instead if its group is full, or if other
        messages of the group are behind already."""
        group = message.group
        if group and not self.admit(queue, group):
            self._put_behind(name, queue, message)
        else:
            self._executor.deliveries.put(name, queue, message)

    def admit(self, queue: Queue, group: bytes) -> bool:
        """Count one more message as inside a group, if the group has room and no message is behind.
        Return whether it did."""
        if queue.groups is None:
            queue.groups = Groups()
        groups = queue.groups
        inside_count = groups.inside.get(group, 0)
        # A group with no message inside has none behind either.
        if inside_count and (
            inside_count >= _limit_of(queue) or groups.first_behind(group) is not None
        ):
            return False
        self._count(groups, group, 1)
        return True

    def take_in(self, queue: Queue, message: Message) -> None:
        """Move a message from behind to inside its group, even if the group is full. A RECEIVE with
        the option BATCH does this to lease several messages of one group together."""
        assert queue.groups is not None
        self.remove_behind(queue, message)
        self._count(queue.groups, message.group, 1)

    def rejoin(self, name: bytes, queue: Queue, message: Message) -> None:
        """Move a message from inside its group to its old position behind. Call this for a message
        that was leased in a batch, together with others of the group, and was not completed."""
        self._put_behind(name, queue, message)
        # This lets the first message in only if the group has room. With a limit of one, that is
        # when no other message of the batch is still inside.
        self._let_in(name, queue, message.group)

    def _put_behind(self, name: bytes, queue: Queue, message: Message) -> None:
        """Make a message wait for its turn in its group. It can still expire there."""
        executor = self._executor
        queue.put_behind(message)
        # Make sure that the executor checks this queue when the message expires.
        if message.expires_ms:
            executor.deliveries.expiries.note(name, message.expires_ms, message.place)
        if executor.journal is not None:
            executor.journal.append((queue.remove_behind, message))
        executor.touched(name)

    def leave(
        self,
        name: bytes,
        queue: Queue,
        message: Message,
        state: bytes = jobs.DONE,
        text: bytes = b"",
        is_inside: bool = True,
    ) -> None:
        """Record the outcome of a message that was removed, and let the next of its group in.

        `state` and `text` become the value of the job's key, if that key still exists. `is_inside`
        is False if the message had not entered its group, and so frees no place there.
        """
        if message.origin:  # a dead letter
            return
        executor = self._executor
        group = message.group
        keep_ms = message.keep_ms
        if keep_ms:
            key = jobs.job_key(name, message.id)
            now_ms = executor.now_ms
            if executor.kv.find(key, now_ms) is not None:
                executor.kv.put(
                    key,
                    jobs.encode_job_value(state, text),
                    later(now_ms, keep_ms),
                    now_ms,
                    executor.journal,
                )
        if group and is_inside:
            self._let_in(name, queue, group)

    def fail(
        self,
        name: bytes,
        queue: Queue,
        message: Message,
        word: bytes,
        reason: bytes = b"",
        is_inside: bool = True,
    ) -> None:
        """Call `leave` with the state FAILED, for a message that no consumer completed.

        The stored text is the first of these that is not empty: `reason`, the newest text in the
        message's history, and `word`, a default such as b"purged".
        """
        text = reason
        if not text:
            newest_first = (event.text for event in reversed(message.history) if event.text)
            text = next(newest_first, word)
        self.leave(name, queue, message, jobs.FAILED, text, is_inside)

    def remove_behind(self, queue: Queue, message: Message) -> None:
        """Remove a message that waits for its turn."""
        queue.remove_behind(message)
        if self._executor.journal is not None:
            self._executor.journal.append((queue.put_behind, message))

    def _let_in(self, name: bytes, queue: Queue, group: bytes) -> None:
        """Let waiting messages into a group, in place of one that has just left it.

        They go to the end of the queue, so that groups take turns.
        """
        deliveries = self._executor.deliveries
        groups = queue.groups
        assert groups is not None
        # The stored count still includes the message that has left.
        still_inside = groups.inside[group] - 1
        admitted = 0
        limit = _limit_of(queue)
        while admitted < _LET_IN_MAX and still_inside + admitted < limit:
            message = queue.take_behind(group)
            if message is None:
                break
            if self._executor.journal is not None:
                self._executor.journal.append((queue.put_behind, message))
            # Make a copy of the message ready. Its new *place*, the number that orders it in the
            # queue, is higher than all others.
            new_place = deliveries.place()
            deliveries.put(name, queue, message.at(new_place, message.ready_ms))
            admitted += 1
        if admitted != 1:  # one out and one in leaves the count as it is
            net_change = admitted - 1
            self._count(groups, group, net_change)

    def _count(self, groups: Groups, group: bytes, change: int) -> None:
        """Change the number of messages inside a group, and undo that if the transaction fails."""
        groups.count(group, change)
        if self._executor.journal is not None:
            self._executor.journal.append((groups.count, group, -change))


def _limit_of(queue: Queue) -> int:
    """Return how many messages of one group may be inside. The setting 0 means no limit."""
    return (queue.settings or DEFAULTS).group_limit or U64_MAX
