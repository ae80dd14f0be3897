"""A stream of messages into one queue, pipelined: many are in flight at once.

A stream has its own *channel*, a connection (`link`) from the pool (connectionpool.py). One *turn*
sends and receives once on it. The stream's *session* gives each message a sequence number, so that
a retry enqueues it only once. Each message is a separate command, so its number does not depend on
how commands are packed into requests. The session moves between shards together with its queue's
*slot*, the group of names that the queue belongs to (core/slotsessions.py).

The program may make other calls during the stream: between two ids, or in the iterator of the
messages. Such a call first waits until the messages so far are enqueued. The lock is held whenever
the session is used, never while the caller's code runs.
"""

import threading
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from raftnet.client.blocking.runner import Runner
from raftnet.client.calls.prefixes import named_ids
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
    """The implementation of Queue.enqueue_stream.

    `encode` makes the command for one message. With `refusals`, a refused message yields its
    RefusedError in place of an id; otherwise that error is raised. `after_turn` is called after
    each wait for the node, and may raise to end the stream.
    """

    def __init__(
        self,
        client: Runner,
        queue: bytes,
        encode: Callable[[bytes], bytes],
        refusals: bool,
        after_turn: Callable[[], None] = lambda: None,
    ):
        self._client = client
        self._queue = queue
        self._slot = slot_of(queue)
        # A list of functions. Before this thread sends any other request, it calls each of them, to
        # wait for its earlier writes.
        self._before_next_request = client._caller.unsettled
        self._timeout_s = client.timeout_s  # the longest wait for the next answer
        self._encode = encode
        self._yields_refusals = refusals
        self._after_turn = after_turn
        self._lock = threading.Lock()

    def ids(self, messages: Iterable[str | bytes | None]) -> Iterator[int | RefusedError]:
        """Enqueue the messages, and yield the id of each, in order. A None among the messages waits
        until all earlier ones are answered, and yields their ids."""
        encode = self._encode
        lock = self._lock
        client = self._client
        owner = client._perform(client._router().owner(self._slot))
        self._connect(owner)
        session = self._pool.slot_sessions.take(self._slot, client._request_ids, SESSION_IDLE_S)
        self._session = session
        self._used_at = 0.0  # when the session was last used, by `session_clock`; set by each turn
        self._before_next_request.append(self._settle)
        try:
            for message in messages:
                if message is None:
                    yield from self._drain()
                    continue
                with lock:
                    session.submit(encode(message_data(message)))
                    if not session.full:  # less than a whole frame is unsent: collect more
                        continue
                    self._turn(clock() + self._timeout_s, block=False)
                    while session.full:  # that frame is still unsent: answers will make room
                        self._await_answer()
                    answers = session.take_answers()
                for reply in answers:
                    yield from self._ids_of(reply)
            yield from self._drain()
            if self._channel.link.process == this_process():  # not in a forked child
                self._pool.slot_sessions.give_back(self._slot, session, self._used_at)
        finally:
            # The requests in flight continue, and the next user of the link ignores their answers.
            self._before_next_request.remove(self._settle)
            self._pool.give_back(self._channel)

    def _connect(self, nodes: Nodes) -> None:
        """Take a channel to this shard."""
        self._pool = self._client._pool_of(nodes)
        self._channel = self._pool.take()

    def take_ids(self) -> Iterator[int | RefusedError]:
        """Yield the ids that had arrived when `ids` ended with an error."""
        for reply in self._session.take_answers():
            yield from self._ids_of(reply)

    def _ids_of(self, reply: Reply) -> Iterable[int | RefusedError]:
        ids = reply_ids(reply, self._yields_refusals)
        return named_ids(ids, self._queue, self._channel.link.nodes)

    def in_flight(self) -> InFlight | None:
        """Return the messages whose outcome is unknown after an error, or None if there are none.
        `resume_stream` can ask for their outcome."""
        session = self._session
        were_not_executed = session.known  # holds for all unanswered messages
        if were_not_executed:
            return None
        session_id = session.session
        first_sequence = session.lowest_unanswered
        return InFlight(session_id, first_sequence, session.next_sequence - first_sequence)

    def _settle(self) -> None:
        """Wait until all messages so far are answered.

        If the lock is held, this returns at once. The stream itself is then sending or waiting, as
        when this call comes from `after_turn` or a signal handler.
        """
        if self._lock.acquire(blocking=False):
            try:
                deadline = clock() + self._timeout_s
                while self._session.unanswered:
                    self._exchange(deadline)
            finally:
                self._lock.release()

    def _drain(self) -> Iterator[int | RefusedError]:
        """Wait for the answers to all messages so far, and yield their ids as they arrive."""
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
                yield from self._ids_of(reply)

    def _await_answer(self) -> None:
        """Wait until one more request is answered, or none is left."""
        session = self._session
        acknowledged_before = session.acknowledged  # the number of the last answered message
        deadline = clock() + self._timeout_s
        while session.unanswered and session.acknowledged == acknowledged_before:
            self._turn(deadline)

    def _turn(self, deadline: float, block: bool = True) -> None:
        self._exchange(deadline, block)
        self._after_turn()

    def _exchange(self, deadline: float, block: bool = True) -> None:
        """Send and receive once on the link.

        If the queue has moved to another shard, switch to that shard instead. The next call of this
        method then sends the unanswered messages there.
        """
        client = self._client
        link = self._channel.link
        session = self._session
        self._used_at = session_clock()  # decides whether a later stream may reuse the session
        client._nodes.awaited = link.awaited  # lets other threads ask what the stream waits for
        try:
            # `extra_s` extends the deadline on a slow network.
            link.turn(session, deadline + link.timeouts.extra_s, block)
        except RaftnetError as error:
            if not client._routes.should_follow(error):  # any error but MOVED
                raise
            session.connection_lost()  # marks the unanswered messages to be sent again
            # Added to the router's time limit, so that the retry ends by the same deadline.
            limit_change_s = deadline - clock() - self._timeout_s
            router = client._router(limit_change_s)
            nodes = client._perform(router.follow_session(self._slot, link.nodes, session))
            self._pool.give_back(self._channel)
            self._connect(nodes)
        finally:
            client._nodes.awaited = None


def resume_stream(
    client: Runner, session: bytes, sequence: int, late: bool, commands: list[bytes]
) -> list[int | RefusedError]:
    """Ask for the outcome of messages that another process had in flight, and return the id or
    refusal of each.

    `session` is the id of that process's session, and `sequence` is the number of its first
    unanswered message. `commands` enqueue the messages from that number on. Messages that were not
    enqueued yet are enqueued now, even if that process is still running. `late` means that the
    session may have expired. Messages are then enqueued only if the cluster still has the session.

    The result is the reply to the original request that began with the first message, so it may
    have more items than `commands`. Raises RefusedError with a code of OUTCOME_LOST if the cluster
    no longer knows the outcome.
    """
    request_id = next(client._request_ids) & 0xFFFFFFFF  # a request id has 32 bits
    request = EarlierRequest(session, sequence, late, commands, request_id)
    deadline = clock() + client.timeout_s
    router = client._router()
    client._settle()  # this thread's streams and acknowledgements go first
    nodes = client._nodes
    slot = slot_of_session(session)  # None if the session cannot move between shards
    while request.answer is None:
        try:
            client._exchange(request, deadline, nodes)
        except NoAnswerError as error:
            # A refusal arrives as NoAnswerError too, because the other process's attempt may have
            # been executed.
            refusal_code = request.refused
            if refusal_code in OUTCOME_LOST:
                raise RefusedError(refusal_code, str(error)) from error
            if slot is None or not client._routes.should_follow(error):  # any error but MOVED
                raise
            nodes = client._perform(router.follow_session(slot, nodes, request))
    return list(reply_ids(decode_reply(request.answer), refusals=True))


def reply_ids(reply: Reply, refusals: bool) -> Iterable[int | RefusedError]:
    """Return the ids in a reply to single enqueues. A refused message has a RefusedError in its
    place if `refusals` is set; otherwise the first such error is raised."""
    if reply.first_message_id is not None:  # the short form of a reply: the ids are consecutive
        return range(reply.first_message_id, reply.first_message_id + reply.count)
    results = reply.results or []
    return queueresults.decode_single_ids(results) or _result_ids(results, refusals)


def _result_ids(results: list[tuple[int, bytes]], refusals: bool) -> Iterator[int | RefusedError]:
    """Yield the message ids in a list of (status, payload). For a refused message, yield its
    RefusedError if `refusals` is set, or else raise it."""
    for status, payload in results:
        try:
            check_status(status, payload)
        except RefusedError as error:
            if not refusals:
                raise
            yield error
            continue
        if len(payload) == _PLAIN_ID_BYTES:  # an ENQUEUE; one with options has a longer result
            yield from read_ids(payload, 1)
        else:
            for message_id, _ in queueresults.decode_enqueue_with_result(payload):
                yield message_id
