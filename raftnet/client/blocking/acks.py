"""BlockingAcks: the I/O of an AckPipeline (calls/acks.py) for the blocking client.

A consume() loop sends its acknowledgements without waiting for the replies. One is *unconfirmed*
until its reply arrives. The base class keeps the new ones in `_unsent`, and in `_moved` those that
were refused because their queue has moved to another shard.

While replies are missing, the loop holds a *channel*: a connection (`link`) with a session
(connectionpool.py). The loop cannot read replies while a job runs. So during a long job a
background thread reads them, and sends the acknowledgements again if the leader has changed. The
lock is held whenever the channel is used, never while the program's code runs.
"""

import contextlib
import math
import threading
from collections.abc import Callable
from typing import Any

from raftnet.client.blocking.connectionpool import Channel, Pool
from raftnet.client.blocking.repeating import RepeatingThread
from raftnet.client.blocking.stopping import END_S
from raftnet.client.calls import returns
from raftnet.client.calls.acks import AckPipeline, fail_next_call, is_moved
from raftnet.client.calls.heldleases import HeldLeases
from raftnet.client.calls.operation import Command, Resumes
from raftnet.client.calls.prefixes import named_result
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
        # Whether the channel is being used. A caller that gets the lock and finds this flag set is
        # a signal handler that has interrupted this code.
        self._is_busy = False
        self._pool_and_channel: tuple[Pool, Channel] | None = None  # only while replies are missing
        self._is_written = True  # whether all that `post` has taken is written to the socket
        self._thread: RepeatingThread | None = None
        self._has_sent_lately = False  # whether the loop has sent any since the last check

    def post(self) -> bool:
        """Send the new acknowledgements. Return whether all of them are written to the socket."""
        if not self._unsent:
            return self._is_written and not self._is_busy  # the thread may be sending
        if not self._lock.acquire(blocking=False):
            return False
        try:
            self._is_busy = self._has_sent_lately = True
            self._is_written = False
            if self._thread is None:
                self._start_thread()
            channel = self._channel()
            link = channel.link
            session = channel.session
            self._submit(session)
            # Connecting or finding the leader could block, so that is left to `_wait`.
            if link.connection is not None and link.search.is_healthy:
                acknowledged_before = session.acknowledged
                # Send, and take the replies that have already arrived.
                link.turn(session, clock() + self._client._timeout_s, block=False)
                # Process the replies if new ones have arrived, or if none is missing.
                if session.acknowledged != acknowledged_before or not session.unanswered:
                    self._read(session)
                self._is_written = not (session.has_unsent or self._moved)
        except RaftnetError:  # `confirm` sends them again, and raises the error
            self._discard_channel()
        except BaseException:
            self._discard_channel(was_interrupted=True)
            raise
        finally:
            self._is_busy = False
            self._lock.release()
        return self._is_written

    def confirm(self, lease: Command[Any] | None = None, resumes: Resumes | None = None) -> Any:
        """Wait for all acknowledgements. If a `lease` command is given, send it after them and
        return its result; otherwise return None.

        After a timeout, the function `resumes` decides whether to keep trying. If the call is
        interrupted or fails, the messages that the lease has got are returned to their queue.
        """
        replies: list[Reply] = []  # receives the lease's reply
        try:
            self._wait(self._client._timeout_s, lease, replies, resumes=resumes)
            if lease is None:
                return None
            if is_moved(replies[0]):  # the queue is on another shard, so send the lease there
                return self._client._send(lease)
            return named_result(lease, replies[0], self._client._nodes)
        except BaseException:
            if lease is not None and replies:
                with contextlib.suppress(RaftnetError):
                    self._client._perform_within(returns.give_back_reply(lease, replies[0]), END_S)
            raise

    def finish(self, limit_s: float = math.inf) -> None:
        """Wait for all acknowledgements, for `limit_s` or the client's time limit at most, and end
        the background thread. Those that remain unconfirmed are reported in a warning. Does nothing
        in a forked child."""
        if self._process != this_process():
            return
        try:
            # With `gives_up`, a failed request causes the warning, and no exception.
            self._wait(min(limit_s, self._client._timeout_s), gives_up=True)
        except NoAnswerError:  # so this is a timeout on the lock, which the background thread holds
            self._stop_waiting()  # gives the warning, and keeps later calls from waiting for them
        finally:
            self._end_thread()

    def _settle(self) -> None:
        """Wait for all acknowledgements. The thread that runs the consume() loop calls this before
        it sends any other request.

        After a timeout, that other request has no time left, so it fails with NoAnswerError and is
        not sent. Any other error is ignored, and the request is sent and gets its own result. The
        unconfirmed acknowledgements are kept and sent again later, and `finish` warns if they are
        never confirmed."""
        if self._process != this_process():  # a forked child leaves them to its parent
            self._unregister()
            return
        try:
            self._wait(self._client._timeout_s)
        except RaftnetError as error:
            fail_next_call(error)  # raises NoAnswerError after a timeout, and ignores other errors

    def _wait(
        self,
        limit_s: float,
        lease: Command[Any] | None = None,
        replies: list[Reply] | None = None,
        gives_up: bool = False,
        resumes: Resumes | None = None,
    ) -> None:
        """Take the lock, send what is pending, and wait for all replies, for at most `limit_s`.

        The reply to `lease` is appended to `replies`. After a timeout, the function `resumes`
        decides whether to retry. With `gives_up`, a failed request causes a warning instead of an
        exception.

        If the lock is not free in time, this raises NoAnswerError with an unknown outcome. It does
        nothing in a signal handler that has interrupted the use of the channel.
        """
        deadline = clock() + limit_s
        if not self._lock.acquire(timeout=min(limit_s, threading.TIMEOUT_MAX)):
            raise NoAnswerError("the request timed out", known=False, problem=NO_ANSWER)
        was_busy = self._is_busy  # true only in such a signal handler: the lock is reentrant
        try:
            self._is_busy = True
            # There is work if an acknowledgement is unconfirmed (`self` is then true), a channel
            # must go back to its pool, or a lease must be sent.
            if not was_busy and (self or self._pool_and_channel or lease):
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
        """Send the pending acknowledgements and `lease`, read all replies, and return the channel
        to its pool.

        The reply to `lease`, if there is one, is appended to `replies`. After any exception, the
        channel is discarded. The caller holds the lock.
        """
        channel = self._channel()
        try:
            self._submit(channel.session, lease, replies)
            try:
                if channel.session.unanswered:
                    self._client._run(channel, channel.session, deadline)
            except NoAnswerError as error:
                # `_continue` retries as long as the function `resumes` allows it, and then raises.
                self._client._continue(channel, error, resumes)
            self._read(channel.session)
            if self._moved:  # these acknowledgements belong to another shard
                self._client._route(self._ack_moved(), stop=None)
        except RaftnetError:
            self._discard_channel()
            raise
        except BaseException:  # such as Ctrl-C
            try:
                lease_commands_in_flight = self._leases
                if lease_commands_in_flight:  # they may have taken messages
                    self._await_lease(channel)
            finally:
                self._discard_channel(was_interrupted=True)
            raise
        self._unregister()  # later calls need not wait for this pipeline
        self._is_written = True  # no acknowledgement is left to write; `post` returns this flag
        borrowed, self._pool_and_channel = self._pool_and_channel, None
        assert borrowed is not None
        pool, _ = borrowed
        pool.give_back(channel)

    def _await_lease(self, channel: Channel) -> None:
        """Get the reply to an interrupted lease, so that its messages can be given back."""
        channel.link.close()  # part of a frame may have been sent or read
        channel.session.connection_lost()
        with contextlib.suppress(RaftnetError):
            channel.link.finish(channel.session, clock() + END_S)
            self._read(channel.session)

    def _channel(self) -> Channel:
        """Return the pipeline's channel, and take one from the pool of the queue's shard if
        needed."""
        if self._pool_and_channel is None:
            pool = self._client._pool_of(self._shard())
            self._pool_and_channel = pool, pool.take(writes=True)
        _, channel = self._pool_and_channel
        return channel

    def _discard_channel(self, was_interrupted: bool = False) -> None:
        """Close the channel after a failure. The unconfirmed acknowledgements are sent again later,
        in a new session.

        `was_interrupted` says that the cause was an exception such as Ctrl-C. The acknowledgements
        may then have been executed, so a stale receipt in the repeat is not reported as a lost
        lease.
        """
        borrowed, self._pool_and_channel = self._pool_and_channel, None
        if borrowed is not None:
            pool, channel = borrowed
            pool.discard(channel)
        self._forget_session(was_interrupted)
        if not self:  # nothing is unconfirmed
            self._unregister()  # later calls need not wait for this pipeline

    def _watch(self) -> None:
        """Check whether the loop is busy with a long job. If so, read the missing replies for it.

        The background thread calls this every WATCH_S. A job counts as long if the loop has sent no
        acknowledgement since the previous check. Once the replies are read, the thread has no work
        left and ends. The next acknowledgement starts a new one.
        """
        has_sent, self._has_sent_lately = self._has_sent_lately, False
        if has_sent or not self._lock.acquire(blocking=False):
            return
        try:
            # A refusal is ignored here. The loop's next request gets it again, and raises it.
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
        thread = self._thread
        if thread is not None:
            thread.end()  # if this is interrupted, `_watch` repeats it
            self._thread = None
