"""Polling: decides when the pool reads the cancel requests of its queues.

A *cancel request* is a key that `cancel(running=True)` writes for a leased message. The pool polls
a queue's requests while it has jobs of that queue, and once more after it has given a job back. So
an idle pool sends nothing.

A redelivered message is *held*: it waits briefly for a poll before it starts, because its cancel
request may have outlived the pool that had the message before.
"""

import itertools
import math
from collections.abc import Iterator

from raftnet.workers.core.actions import Action, Cancel, Poll
from raftnet.workers.core.jobs import FINISHED, READY, Job, Jobs

POLL_S = 0.5  # the time between two polls of a queue
HOLD_S = 1.0  # the longest hold of a message, so that one shard cannot delay the others


class Polling:
    """Sends the Poll and Cancel requests. Each queue has at most one of each in flight."""

    def __init__(self, jobs: Jobs, outbox: list[Action]) -> None:
        self.wake_at = math.inf  # when the next polls are due; infinite in an idle pool
        self.held_until = math.inf  # when the hold of the first READY job ends
        self.due: dict[str, None] = {}  # an ordered set of queues to poll even without a job
        self._jobs = jobs
        self._outbox = outbox
        self._poll_sent_at: dict[str, float] = {}  # for each queue with a Poll in flight
        self._cancelling: set[str] = set()  # the queues with a Cancel in flight

    def tick(self, now: float) -> None:
        """Send the polls if they are due, and schedule the next polls unless the pool is idle."""
        if now >= self.wake_at:
            self.wake_at = math.inf
            self._poll_queues(now)
        has_queues_to_poll = self._jobs or self.due
        if self.wake_at == math.inf and has_queues_to_poll:
            self.wake_at = now + POLL_S

    def _poll_queues(self, now: float) -> None:
        jobs_by_queue: dict[str, list[Job]] = {queue: [] for queue in self.due}
        for job in self._unfinished_jobs():
            jobs_by_queue.setdefault(job.message.queue, []).append(job)
        for queue, jobs in jobs_by_queue.items():
            if queue not in self._poll_sent_at:
                self.due.pop(queue, None)
                self._send_poll(queue, jobs, now)

    def holds(self, job: Job, now: float) -> bool:
        """Return whether a redelivered message has to wait for a poll.

        If no poll of the message's queue is in flight, send one. If the message has to wait, set
        `held_until` to the end of its hold. `PoolCore.wake_at` includes that time, so the pool
        tries to start the job then, even if the poll is still unanswered.
        """
        queue = job.message.queue
        if queue not in self._poll_sent_at:
            # Only the READY jobs (those that wait for a worker) need `is_polled` from this poll.
            # The cancel requests that it finds still apply to all unfinished jobs of the queue.
            ready = [other for other in self._jobs.by_state[READY] if other.message.queue == queue]
            self._send_poll(queue, ready, now)
        held_until = self._poll_sent_at[queue] + HOLD_S
        if now >= held_until:
            return False
        self.held_until = held_until
        return True

    def polled(self, poll: Poll, ids: set[int] | None) -> list[Job]:
        """Note that a Poll has ended, and return the unfinished jobs that have a cancel request.

        `ids` are the messages with a request, or None if the cluster did not answer. The requests
        for all other messages are completed with a Cancel.
        """
        del self._poll_sent_at[poll.queue]
        for job in poll.jobs:
            job.is_polled = True
        if ids is None:
            self.due[poll.queue] = None
        if not ids:
            return []
        jobs = [
            job
            for job in self._unfinished_jobs()
            if job.message.id in ids and job.message.queue == poll.queue
        ]
        other_ids = ids.difference(job.message.id for job in jobs)
        if other_ids:
            self._send_cancel(poll.queue, sorted(other_ids))
        return jobs

    def cancelled(self, cancel: Cancel, is_done: bool) -> None:
        """Answer a Cancel. If it is not done, the next poll finds its requests again."""
        self._cancelling.remove(cancel.queue)
        if not is_done:
            self.due[cancel.queue] = None

    def _unfinished_jobs(self) -> Iterator[Job]:
        return itertools.chain(*self._jobs.by_state[:FINISHED])

    def _send_poll(self, queue: str, jobs: list[Job], now: float) -> None:
        self._poll_sent_at[queue] = now
        self._outbox.append(Poll(queue, jobs))

    def _send_cancel(self, queue: str, ids: list[int]) -> None:
        """Send a Cancel. If the queue has one in flight, leave the ids to the next poll."""
        if queue in self._cancelling:
            self.due[queue] = None
        else:
            self._cancelling.add(queue)
            self._outbox.append(Cancel(queue, ids))
