"""A stream of messages into one queue, pipelined: many are in flight at once.

Rules: a stream has its own channel, and a session that moves with its queue's slot. Each
message is a separate command, so its sequence does not depend on how commands are packed into
requests. The stream's thread may call the client between two ids, and so may the iterator of the
messages: the messages so far are then enqueued first. The lock is held whenever the session is
used, never while the caller's code runs.
"""

import threading
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from raftnet.client.blocking.runner import Runner
from raftnet.client.core.clocks import clock, session_clock
from raftnet.client.core.exchange import EarlierRequest
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.process import this_process
from raftnet.client.core.replacement import SESSION_IDLE_S
from raftnet.client.values.checks import message_data
from raftnet.client.values.messages import read_ids
from raftnet.client.values.statuses import check_status
from raftnet.errors import ErrorCode, NoAnswerError, RaftnetError, RefusedError
from raftnet.wire import queueresults
from raftnet.wire.requests import Reply, decode_reply
from raftnet.wire.slots import slot_of, slot_of_session

OUTCOME_LOST = (ErrorCode.SESSION_EXPIRED, ErrorCode.ALREADY_ACKNOWLEDGED)
_PLAIN_ID_BYTES = 8  # the size of an ENQUEUE's result; an ENQUEUE_WITH's is longer


class InFlight(NamedTuple):
    """Messages that were sent and not answered, and may have been enqueued."""

    session: bytes
    sequence: int  # of the first message
    messages: int


class Stream:
    """The body of Queue.enqueue_stream. `encode` makes the command for one message.
    `after_turn` is called after each wait for the node, and may raise to end the stream."""

    def __init__(
        self,
        client: Runner,
        queue: bytes,
        encode: Callable[[bytes], bytes],
        refusals: bool,
        after_turn: Callable[[], None] = lambda: None,
    ):
        self._client = client
        self._slot = slot_of(queue)
        self._unsettled = client._caller.unsettled
        self._timeout_s = client.timeout_s  # between two answers
        self._encode = encode
        self._refusals = refusals
        self._after_turn = after_turn
        self._lock = threading.Lock()

    def ids(self, messages: Iterable[str | bytes | None]) -> Iterator[int | RefusedError]:
        """Yield the id of each message, in order."""
        encode, lock = self._encode, self._lock
        client = self._client
        self._connect(client._perform(client._router().owner(self._slot)))
        self._session = session = self._pool.slot_sessions.take(
            self._slot, client._request_ids, SESSION_IDLE_S
        )
        self._used = 0.0
        self._unsettled.append(self._settle)
        try:
            for message in messages:
                if message is None:
                    yield from self._drain()
                    continue
                with lock:
                    session.submit(encode(message_data(message)))
                    if not session.full:
                        continue
                    self._turn(clock() + self._timeout_s, block=False)
                    while session.full:
                        self._await_answer()
                    answers = session.take_answers()
                for reply in answers:
                    yield from reply_ids(reply, self._refusals)
            yield from self._drain()
            if self._channel.link.process == this_process():
                self._pool.slot_sessions.give_back(self._slot, session, self._used)
        finally:
            # The requests in flight continue, and the next user of the link ignores their answers.
            self._unsettled.remove(self._settle)
            self._pool.give_back(self._channel)

    def _connect(self, nodes: Nodes) -> None:
        self._pool = self._client._pool_of(nodes)
        self._channel = self._pool.take()

    def take_ids(self) -> Iterator[int | RefusedError]:
        """Yield the ids that had arrived when `ids` ended with an error."""
        for reply in self._session.take_answers():
            yield from reply_ids(reply, self._refusals)

    def in_flight(self) -> InFlight | None:
        """Return the messages whose outcome is unknown after an error; see `resume_stream`."""
        session = self._session
        if session.known:
            return None
        return InFlight(
            session.session,
            session.lowest_unanswered,
            session.next_sequence - session.lowest_unanswered,
        )

    def _settle(self) -> None:
        """Wait until all messages so far are answered, unless the stream is waiting already."""
        if self._lock.acquire(blocking=False):
            try:
                deadline = clock() + self._timeout_s
                while self._session.unanswered:
                    self._exchange(deadline)
            finally:
                self._lock.release()

    def _drain(self) -> Iterator[int | RefusedError]:
        while True:
            with self._lock:
                # while we yielded, another call may have received the rest
                answers = self._session.take_answers()
                if not answers and self._session.unanswered:
                    self._await_answer()
                    continue
            if not answers:
                return
            for reply in answers:
                yield from reply_ids(reply, self._refusals)

    def _await_answer(self) -> None:
        session = self._session
        before, deadline = session.acknowledged, clock() + self._timeout_s
        while session.unanswered and session.acknowledged == before:
            self._turn(deadline)

    def _turn(self, deadline: float, block: bool = True) -> None:
        self._exchange(deadline, block)
        self._after_turn()

    def _exchange(self, deadline: float, block: bool = True) -> None:
        """Run one turn of the link. After MOVED, the same frames go to the queue's new owner."""
        client, link, session = self._client, self._channel.link, self._session
        client._nodes.awaited, self._used = link.awaited, session_clock()
        try:
            link.turn(session, deadline + link.timeouts.extra_s, block)
        except RaftnetError as error:
            if not client._routes.should_follow(error):
                raise
            session.connection_lost()
            router = client._router(deadline - clock() - self._timeout_s)
            nodes = client._perform(router.follow_session(self._slot, link.nodes, session))
            self._pool.give_back(self._channel)
            self._connect(nodes)
        finally:
            client._nodes.awaited = None


def resume_stream(
    client: Runner, session: bytes, sequence: int, late: bool, commands: list[bytes]
) -> list[int | RefusedError]:
    """Return the outcomes of messages that another process had in flight, enqueueing those that it
    had not. The two processes may even race.

    `commands` are those of the first messages. The result covers the request in which the first one
    was sent, which may have had more. Raises RefusedError with a code of OUTCOME_LOST if nobody
    can tell any more."""
    request = EarlierRequest(
        session, sequence, late, commands, next(client._request_ids) & 0xFFFFFFFF
    )
    deadline, router = clock() + client.timeout_s, client._router()
    client._settle()
    nodes, slot = client._nodes, slot_of_session(session)
    while request.answer is None:
        try:
            client._exchange(request, deadline, nodes)
        except NoAnswerError as error:
            if request.refused in OUTCOME_LOST:
                raise RefusedError(request.refused, str(error)) from error
            if slot is None or not client._routes.should_follow(error):
                raise
            nodes = client._perform(router.follow_session(slot, nodes, request))
    return list(reply_ids(decode_reply(request.answer), True))


def reply_ids(reply: Reply, refusals: bool) -> Iterable[int | RefusedError]:
    """Return the ids in a reply to single enqueues. A refused message has a RefusedError in its
    place if `refusals` is set; otherwise the first such error is raised."""
    if reply.first_message_id is not None:
        return range(reply.first_message_id, reply.first_message_id + reply.count)
    return _result_ids(reply.results or [], refusals)


def _result_ids(results: list[tuple[int, bytes]], refusals: bool) -> Iterator[int | RefusedError]:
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
