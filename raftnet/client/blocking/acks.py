"""BlockingAcks: the I/O of an AckPipeline for the blocking client.

Rules: it holds a channel only while replies are missing. Nobody reads them while a job runs, so
during a long job a thread does, and sends the acknowledgements again if the leader has changed. The
lock is held whenever the channel is used, never while the program's code runs.
"""

import contextlib
import math
import threading
from collections.abc import Callable
from typing import Any

from raftnet.client.blocking.pool import Channel, Pool
from raftnet.client.blocking.repeating import RepeatingThread
from raftnet.client.blocking.stopping import END_S
from raftnet.client.calls import returns
from raftnet.client.calls.acks import AckPipeline, fail_next_call, is_moved
from raftnet.client.calls.heldleases import HeldLeases
from raftnet.client.calls.steps import Command, Resumes, result_of
from raftnet.client.core.clocks import clock
from raftnet.client.core.networkerrors import NO_ANSWER
from raftnet.client.core.process import this_process
from raftnet.errors import NoAnswerError, RaftnetError, RefusedError
from raftnet.wire.requests import Reply

WATCH_S = 0.1  # how often the thread checks whether the loop has stopped reading replies


class BlockingAcks(AckPipeline):
    """The unconfirmed acknowledgements of one Consumer's loop."""

    def __init__(
        self, client: Any, held: HeldLeases, say: Callable[[str], None], queue: bytes
    ) -> None:
        super().__init__(client, held, say, queue)
        self._lock = threading.RLock()
        self._is_busy = False  # with the lock: a signal handler has interrupted this code
        self._taken: tuple[Pool, Channel] | None = None
        self._is_written = True
        self._thread: RepeatingThread | None = None
        self._has_posted = False  # since the thread last checked

    def post(self) -> bool:
        """Send the new acknowledgements. Return whether all of them are written to the socket."""
        if not self._unsent:
            return self._is_written and not self._is_busy  # the thread may be sending
        if not self._lock.acquire(blocking=False):
            return False
        try:
            self._is_busy = self._has_posted = True
            self._is_written = False
            if self._thread is None:
                self._start_thread()
            channel = self._channel()
            link, session = channel.link, channel.session
            self._submit(session)
            if link.connection is not None and link.search.is_healthy:
                before = session.acknowledged
                link.turn(session, clock() + self._client._timeout_s, block=False)
                if session.acknowledged != before or not session.unanswered:
                    self._read(session)
                self._is_written = not (session.has_unsent or self._moved)
        except RaftnetError:  # `confirm` tries again, and raises the error
            self._discard()
        except BaseException:
            self._discard(was_interrupted=True)
            raise
        finally:
            self._is_busy = False
            self._lock.release()
        return self._is_written

    def confirm(self, lease: Command[Any] | None = None, resumes: Resumes | None = None) -> Any:
        """Wait for all acknowledgements, and return the result of `lease`."""
        replies: list[Reply] = []
        try:
            self._wait(self._client._timeout_s, lease, replies, resumes=resumes)
            if lease is not None and is_moved(replies[0]):
                return self._client._send(lease)
            return None if lease is None else result_of(lease, replies[0])
        except BaseException:
            if lease is not None and replies:
                with contextlib.suppress(RaftnetError):
                    self._client._perform_within(returns.give_back_reply(lease, replies[0]), END_S)
            raise

    def finish(self, limit_s: float = math.inf) -> None:
        """Wait for all acknowledgements, for `limit_s` or the client's time limit at most."""
        if self._process != this_process():
            return
        try:
            self._wait(min(limit_s, self._client._timeout_s), gives_up=True)
        except NoAnswerError:  # the thread has held the lock all that time
            self._stop_waiting()
        finally:
            self._end_thread()

    def _settle(self) -> None:
        if self._process != this_process():  # the parent waits for them
            self._unregister()
            return
        try:
            self._wait(self._client._timeout_s)
        except RaftnetError as error:
            fail_next_call(error)

    def _wait(
        self,
        limit_s: float,
        lease: Command[Any] | None = None,
        replies: list[Reply] | None = None,
        gives_up: bool = False,
        resumes: Resumes | None = None,
    ) -> None:
        deadline = clock() + limit_s
        if not self._lock.acquire(timeout=min(limit_s, threading.TIMEOUT_MAX)):
            raise NoAnswerError("the request timed out", False, problem=NO_ANSWER)
        was_busy = self._is_busy
        try:
            self._is_busy = True
            if not was_busy and (self or self._taken or lease):
                self._exchange(deadline, lease, replies, resumes)
        except RaftnetError as error:
            if not gives_up:
                raise
            self._give_up(error)
        finally:
            self._is_busy = was_busy
            self._lock.release()

    def _exchange(
        self,
        deadline: float,
        lease: Command[Any] | None,
        replies: list[Reply] | None,
        resumes: Resumes | None,
    ) -> None:
        channel = self._channel()
        try:
            self._submit(channel.session, lease, replies)
            try:
                if channel.session.unanswered:
                    self._client._run(channel, channel.session, deadline)
            except NoAnswerError as error:
                self._client._continue(channel, error, resumes)
            self._read(channel.session)
            if self._moved:
                self._client._route(self._ack_moved(), None)
        except RaftnetError:
            self._discard()
            raise
        except BaseException:
            try:
                if self._leases:
                    self._await_lease(channel)
            finally:
                self._discard(was_interrupted=True)
            raise
        self._unregister()
        self._is_written = True
        taken, self._taken = self._taken, None
        assert taken is not None
        taken[0].give_back(channel)

    def _await_lease(self, channel: Channel) -> None:
        """Get the reply to an interrupted lease, so that its messages can be given back."""
        channel.link.close()  # part of a frame may have been sent or read
        channel.session.connection_lost()
        with contextlib.suppress(RaftnetError):
            channel.link.finish(channel.session, clock() + END_S)
            self._read(channel.session)

    def _channel(self) -> Channel:
        if self._taken is None:
            pool = self._client._pool_of(self._shard())
            self._taken = pool, pool.take(writes=True)
        return self._taken[1]

    def _discard(self, was_interrupted: bool = False) -> None:
        taken, self._taken = self._taken, None
        if taken is not None:
            pool, channel = taken
            pool.discard(channel)
        self._forget_session(was_interrupted)
        if not self:
            self._unregister()

    def _watch(self) -> None:
        """Wait for the replies if the loop has sent nothing for a while, and then end."""
        has_posted, self._has_posted = self._has_posted, False
        if has_posted or not self._lock.acquire(blocking=False):
            return
        try:
            # The loop's own next request meets a refusal again, and raises it.
            with contextlib.suppress(RefusedError):
                self._wait(self._client._timeout_s)
            self._end_thread()
        except RaftnetError:
            pass  # the next check tries again
        finally:
            self._lock.release()

    def _start_thread(self) -> None:
        self._thread = thread = RepeatingThread(self._watch, WATCH_S, "raftnet acks")
        try:
            thread.start()
        except BaseException:
            self._end_thread()
            raise

    def _end_thread(self) -> None:
        if (thread := self._thread) is not None:
            thread.end()  # if this is interrupted, `_watch` repeats it
            self._thread = None
