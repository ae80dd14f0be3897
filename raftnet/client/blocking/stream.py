"""A stream of messages into one queue, pipelined: many are on their way at once.

Rules: a stream has a channel of its own while it lasts. The thread that began it may call the
client between two ids, and so may the iterator that gives the messages: what the stream was given
before is then in the queue first. The lock is held wherever the session is touched, never while
somebody else's code runs.
"""

import threading
from collections.abc import Callable, Iterable, Iterator

from raftnet.client.blocking.pool import Pool
from raftnet.client.core.clocks import clock
from raftnet.client.values.checks import message_data
from raftnet.client.values.messages import read_ids
from raftnet.client.values.statuses import check_status
from raftnet.errors import RefusedError
from raftnet.wire import queueresults
from raftnet.wire.requests import Reply

_PLAIN_ID_BYTES = 8         # of an ENQUEUE's result; an ENQUEUE_WITH's is longer


class Stream:
    """`encode` makes the command of one message; the rest is Queue.enqueue_stream's to explain."""

    def __init__(self, pool: Pool, streams: "list[Stream]", timeout_s: float,
                 encode: Callable[[bytes], bytes], refusals: bool):
        self._pool = pool
        self._streams = streams         # those of this thread that are under way
        self._timeout_s = timeout_s     # between two answers
        self._encode = encode
        self._refusals = refusals
        self._lock = threading.Lock()

    def ids(self, messages: Iterable[str | bytes | None]) -> Iterator[int | RefusedError]:
        """The id of each message, in order."""
        encode, lock = self._encode, self._lock
        self._channel = channel = self._pool.take()
        timeouts = channel.link.timeouts
        session = channel.session
        self._streams.append(self)
        try:
            for message in messages:
                if message is None:
                    yield from self._drain()
                    continue
                with lock:
                    session.submit(encode(message_data(message)))
                    if not session.full:
                        continue
                    deadline = clock() + self._timeout_s
                    channel.link.turn(session, deadline, block=False)
                    while session.full:         # no room for more: wait for answers
                        channel.link.turn(session, deadline + timeouts.extra_s)
                    answers = session.take_answers()
                for reply in answers:
                    yield from _reply_ids(reply, self._refusals)
            yield from self._drain()
        except BaseException:
            # Nobody will ask for what is on its way: it goes on, and later answers are passed over.
            channel.session = self._pool.new_session()
            raise
        finally:
            self._streams.remove(self)
            self._pool.give_back(channel)

    def settle(self) -> None:
        """Have all answered that was given to the stream, unless it is doing so now."""
        if self._lock.acquire(blocking=False):
            try:
                self._channel.link.finish(self._channel.session, clock() + self._timeout_s)
            finally:
                self._lock.release()

    def _drain(self) -> Iterator[int | RefusedError]:
        session, link = self._channel.session, self._channel.link
        while True:
            with self._lock:
                answers = session.take_answers()
                # while we yielded, another call may have brought the rest
                if not answers and session.unanswered:
                    before, deadline = session.acknowledged, clock() + self._timeout_s
                    while session.unanswered and session.acknowledged == before:
                        link.turn(session, deadline + link.timeouts.extra_s)
                    continue
            if not answers:
                return
            for reply in answers:
                yield from _reply_ids(reply, self._refusals)


def _reply_ids(reply: Reply, refusals: bool) -> Iterable[int | RefusedError]:
    """The ids of a frame of single enqueues, with a RefusedError in the place of each that was
    refused, or raised at the first."""
    if reply.first_message_id is not None:
        return range(reply.first_message_id, reply.first_message_id + reply.count)
    return _result_ids(reply.results or [], refusals)


def _result_ids(results: list[tuple[int, bytes]],
                refusals: bool) -> Iterator[int | RefusedError]:
    for status, payload in results:
        try:
            check_status(status, payload)
        except RefusedError as error:
            if not refusals:
                raise
            yield error
            continue
        if len(payload) == _PLAIN_ID_BYTES:
            yield from read_ids(payload, 1)
        else:
            for message_id, _ in queueresults.decode_enqueue_with_result(payload):
                yield message_id
