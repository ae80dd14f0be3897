"""Polling: decides when the pool reads the requests to cancel running jobs.

A queue is polled while the pool has jobs of it, and once more after a job was given back. So an
idle pool sends nothing. A redelivered message waits briefly for a poll before it starts, because
its request may have outlived another pool.
"""

import itertools
import math

from raftnet.client.workers.core.actions import Action, Cancel, Poll
from raftnet.client.workers.core.jobs import FINISHED, READY, Job, Jobs

POLL_S = 0.5
HOLD_S = 1.0        # the longest wait of a message, so that one shard cannot hold up the others


class Polling:
    """Each queue has at most one Poll and one Cancel in flight."""

    def __init__(self, jobs: Jobs, actions: list[Action]) -> None:
        self.wake_at = self.held_until = math.inf
        self.due: dict[str, None] = {}      # the queues to poll even if they have no job
        self._jobs, self._outbox = jobs, actions
        self._polls: dict[str, float] = {}      # when each was sent
        self._cancels: set[str] = set()

    def tick(self, now: float) -> None:
        """Poll the queues whose time has come."""
        if now >= self.wake_at:
            self.wake_at = math.inf
            queues: dict[str, list[Job]] = {queue: [] for queue in self.due}
            for job in itertools.chain(*self._jobs.by_state[:FINISHED]):
                queues.setdefault(job.message.queue, []).append(job)
            for queue, jobs in queues.items():
                if queue not in self._polls:
                    self.due.pop(queue, None)
                    self._send(queue, jobs, now)
        if self.wake_at == math.inf and (self._jobs or self.due):
            self.wake_at = now + POLL_S

    def holds(self, job: Job, now: float) -> bool:
        """Return whether a redelivered message has to wait for a poll."""
        if (queue := job.message.queue) not in self._polls:
            self._send(queue, [each for each in self._jobs.by_state[READY]
                               if each.message.queue == queue], now)
        if is_held := now < self._polls[queue] + HOLD_S:
            self.held_until = self._polls[queue] + HOLD_S
        return is_held

    def _send(self, queue: str, jobs: list[Job], now: float) -> None:
        self._polls[queue] = now
        self._outbox.append(Poll(queue, jobs))

    def polled(self, poll: Poll, ids: set[int] | None) -> list[Job]:
        """Return the jobs that have a request, and complete the requests of other messages."""
        del self._polls[poll.queue]
        for job in poll.jobs:
            job.is_polled = True
        if ids is None:
            self.due[poll.queue] = None
        if not ids:
            return []
        own = [job for job in itertools.chain(*self._jobs.by_state[:FINISHED])
               if job.message.id in ids and job.message.queue == poll.queue]
        if others := ids.difference(job.message.id for job in own):
            if poll.queue in self._cancels:
                self.due[poll.queue] = None
            else:
                self._cancels.add(poll.queue)
                self._outbox.append(Cancel(poll.queue, sorted(others)))
        return own

    def cancelled(self, cancel: Cancel, is_done: bool) -> None:
        """Answer a Cancel."""
        self._cancels.remove(cancel.queue)
        if not is_done:
            self.due[cancel.queue] = None
