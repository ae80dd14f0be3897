"""AckPipeline: the acknowledgements that a consume() loop has sent without waiting for the replies.

They share one session, so they are executed in order and once, also after a leader change. The
loop's next lease follows them in that session, in the same request as the last of them. Commands of
a request are independent, so a stale receipt does not affect the lease. If the session fails, the
acknowledgements are repeated in a new one, which is harmless. After MOVED, they and the lease are
routed like single calls. (MOVED says that the queue is now on another shard.)

To *settle* a message is to ack, nack, release or reject it. An acknowledgement is *confirmed* when
its reply has arrived. While any is unconfirmed, the next call of the loop's thread or task waits
for it, unless that call is for another shard. So does closing the client. To that end, each thread
or task has a list `unsettled` of functions that run before its next call, and the pipeline
*registers* its method `_settle` there.

blocking/acks.py and aio/acks.py add the I/O.
"""

import abc
import math
import struct
from collections.abc import Callable
from typing import Any, NamedTuple

from raftnet.client.calls.heldleases import HeldLeases
from raftnet.client.calls.operation import Command, Resumes
from raftnet.client.core.networkerrors import NO_ANSWER
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.process import this_process
from raftnet.client.core.session import ClientSession
from raftnet.client.values.receipts import LeasedMessage
from raftnet.client.values.statuses import check_status
from raftnet.errors import MalformedError, NoAnswerError, RaftnetError
from raftnet.wire import queuecommands, queueresults
from raftnet.wire.commands import Status
from raftnet.wire.queueresults import Outcome
from raftnet.wire.requests import Reply
from raftnet.wire.slots import EVERY_SLOT, slot_of, subjects_of

# For speed, an ACK of one message and its usual result are prepared in advance.
_RECEIPT = struct.Struct(">QQ")  # message id, delivery
_ACK_OF_ONE = queuecommands.encode_ack([(0, 0)])[: -_RECEIPT.size]  # without its receipt
_ONE_DONE = Status.OK, queueresults.encode_outcomes_result([Outcome.DONE])


class Confirm(NamedTuple):
    """A step that waits for all acknowledgements. Its result is that of `lease`, which is sent
    after them and must not wait for messages."""

    lease: Command[Any] | None = None
    resumes: Resumes | None = None  # decides whether to keep waiting after a timeout


class AckPipeline(abc.ABC):
    """The unconfirmed acknowledgements of one loop.

    The object is false if there are none, and always in a forked child. Their messages stay in
    `held` until they are confirmed. `say` gets a warning if some cannot be confirmed.
    """

    def __init__(
        self, client: Any, held: HeldLeases, say: Callable[[str], None], queue: bytes
    ) -> None:
        self._client = client
        self._slot = slot_of(queue)  # the hash bucket that decides the queue's shard
        self._held = held
        self._say = say
        self._process = this_process()
        self._unsent: list[LeasedMessage] = []
        self._sent: dict[int, list[LeasedMessage]] = {}  # by the sequence number of their ACK
        # The lease requests in flight, by sequence number. Each value is a list in which `confirm`
        # expects that request's reply.
        self._leases: dict[int, list[Reply]] = {}
        self._moved: list[LeasedMessage] = []  # their ACK was refused with MOVED
        # The delivery numbers of messages that an earlier request may have settled. For these, the
        # outcome STALE does not mean that the lease was lost.
        self._maybe_settled: set[int] = set()
        # The list `unsettled` of the thread or task that runs the loop. Until `own` is called, this
        # is a placeholder that belongs to no thread.
        self._runner_list: list[Any] = []
        self._registered_in: list[Any] | None = None  # the `unsettled` list that contains `_settle`

    def __bool__(self) -> bool:
        return bool(self._unsent or self._sent or self._moved) and self._process == this_process()

    @property
    def has_unsent(self) -> bool:
        """Whether an acknowledgement is waiting for `post` or `confirm`."""
        return bool(self._unsent)

    def own(self) -> None:
        """Record that the calling thread or task now runs the loop."""
        self._runner_list = self._client._caller.unsettled  # identifies the thread or task

    def is_usable(self) -> bool:
        """Return whether the calling thread or task may send through this pipeline.

        It must be the one that runs the loop, and not in a forked child. Its list `unsettled` must
        have no entry but this pipeline's. Another entry stands for unfinished requests, such as a
        job's buffered enqueues, which must be executed before the job's acknowledgement.
        """
        # Each thread or task has its own list, so the list also shows who is calling.
        unsettled = self._client._caller.unsettled
        if unsettled is not self._runner_list:  # the caller does not run the loop
            return False
        count = len(unsettled)
        if unsettled is self._registered_in:  # this pipeline has put its own entry into the list
            return count == 1 and self._process == this_process()
        return count == 0 and self._process == this_process()

    def is_apart_from(self, command: bytes) -> bool:
        """Return whether a command concerns only shards other than that of the loop's queue.

        Such a command cannot see the effect of the acknowledgements, so it need not wait for them.
        `command` is given without its length prefix.
        """
        routes = self._client._routes
        if routes.map is None:  # the cluster is not known to be sharded
            return False
        # Each name in the command hashes to a slot, which one shard owns. The numbers from
        # EVERY_SLOT on have no single owner. A command with such a number, or without any name, is
        # not known to go to another shard.
        slots = list(map(slot_of, subjects_of(command)))
        return bool(slots) and all(
            slot < EVERY_SLOT and routes.owner_of(slot) is not self._shard() for slot in slots
        )

    def add(self, message: LeasedMessage, maybe_settled: bool = False) -> None:
        """Queue the acknowledgement of a finished message. `post`, `confirm` or `finish` must
        follow. `maybe_settled` says that the program itself may have settled the message."""
        if maybe_settled:
            self._maybe_settled.add(message.delivery)
        self._unsent.append(message)
        message.settled = True

    @abc.abstractmethod
    def post(self) -> bool:
        """Send the new acknowledgements. Return whether all of them are written to the socket."""

    @abc.abstractmethod
    def confirm(self, lease: Command[Any] | None = None, resumes: Resumes | None = None) -> Any:
        """Wait for all acknowledgements. If `lease` is given, send it after them, and return its
        result. `resumes` decides whether to keep waiting after a timeout."""

    @abc.abstractmethod
    def finish(self, limit_s: float = math.inf) -> Any:
        """Wait for all acknowledgements, for `limit_s` or the client's time limit at most. Report
        those that remain unconfirmed, and give them up."""

    @abc.abstractmethod
    def _settle(self) -> Any:
        """Wait for all acknowledgements before another call of the same thread or task."""

    # --- the session

    def _shard(self) -> Nodes:
        """Return the shard of the loop's queue, as far as the client knows."""
        return self._client._routes.owner_of(self._slot)

    def _submit(
        self,
        session: ClientSession,
        lease: Command[Any] | None = None,
        replies: list[Reply] | None = None,
    ) -> None:
        """Submit the new acknowledgements to the session, and then the lease, whose reply is put in
        `replies`. Also make the next call of the loop's thread or task wait for them."""
        # `_runner_list` is the list `unsettled` of the loop's thread or task.
        if self._registered_in is not self._runner_list:
            self._unregister()
            self._registered_in = self._runner_list
            self._runner_list.append(self._settle)
            self._client._pipelines.add(self)
        messages = self._unsent[:]  # a copy, because another thread may add to the list
        if messages:
            # Count the messages first. Ctrl-C can strike at any function call, so there must be no
            # call between the return of `submit` and the `del`.
            count = len(messages)
            self._sent[session.submit(_encode_ack(messages))] = messages
            del self._unsent[:count]
        if lease is not None and replies is not None:
            # `submit` returns the request's sequence number, by which `_read` finds `replies`.
            self._leases[session.submit(lease.command)] = replies

    def _read(self, session: ClientSession) -> None:
        """Process the replies that have arrived. Raises RefusedError or MalformedError."""
        results = {}  # (status, payload) by sequence number
        for reply in session.take_answers():
            for sequence, result in enumerate(reply.results or (), reply.first_sequence):
                results[sequence] = result

        # For each lease request, `_leases` has the list in which `confirm` expects the reply.
        for sequence in self._leases.keys() & results.keys():
            replies = self._leases.pop(sequence)
            # Reply(first_sequence, count, first_message_id, results)
            replies.append(Reply(sequence, 1, None, [results.pop(sequence)]))
        # The remaining results are those of ACKs.
        for sequence, result in results.items():
            messages = self._sent[sequence]
            if result == _ONE_DONE and len(messages) == 1:  # a fast path for the usual result
                self._note_confirmed(messages[0], is_stale=False)
            else:
                status, payload = result
                if status == Status.MOVED:
                    self._moved += messages
                else:
                    outcomes = _outcomes(status, payload, len(messages))
                    for message, outcome in zip(messages, outcomes):
                        self._note_confirmed(message, outcome == Outcome.STALE)
            del self._sent[sequence]
        if not session.unanswered and (self._sent or self._leases):
            raise MalformedError("unexpected reply: it has no result for an acknowledgement")

    def _ack_moved(self) -> Command[None]:
        """Return the command that acknowledges the messages whose queue has moved."""
        messages = self._moved[:]

        def read(status: int, payload: bytes) -> None:
            for message, outcome in zip(messages, _outcomes(status, payload, len(messages))):
                self._note_confirmed(message, outcome == Outcome.STALE)
            del self._moved[: len(messages)]

        return Command(_encode_ack(messages), read)

    def _note_confirmed(self, message: LeasedMessage, is_stale: bool) -> None:
        """Record that a message's acknowledgement is confirmed.

        A stale receipt is reported as a lost lease. It is not reported if an earlier request may
        have settled the message, because that makes the receipt stale too.
        """
        message.note_end(is_stale)  # sets `message.settled`, and `message.lost` if it is stale
        if message.delivery in self._maybe_settled:
            self._maybe_settled.remove(message.delivery)
        elif is_stale:
            self._held.report_lost(message)

    def _forget_session(self, was_interrupted: bool = False) -> None:
        """Mark all unconfirmed acknowledgements as unsent, so that a new session repeats them.

        `was_interrupted` says that an exception such as Ctrl-C has ended the old session. The first
        acknowledgement may have been executed, which makes the receipt stale. So a stale receipt in
        the repeat is then not reported as a lost lease.
        """
        messages = []
        for batch in (self._moved, *self._sent.values()):
            messages += batch
        self._moved = []
        if was_interrupted:
            # Ctrl-C may have come in the middle of `_submit`, so include the unsent ones too.
            self._maybe_settled.update(message.delivery for message in messages + self._unsent)
        self._unsent[:0] = messages
        self._sent.clear()
        self._leases.clear()  # the old session's lease requests will get no reply

    def _give_up(self, error: RaftnetError) -> None:
        """Give up the unconfirmed acknowledgements after this error, and report them.

        The failed session has put them back into `_unsent`. Their messages are no longer held, so
        the leases expire.
        """
        messages, self._unsent = self._unsent, []
        if not self:  # no unconfirmed acknowledgement is left
            self._unregister()
        for message in messages:
            self._held.drop(message)
        self._report(messages, error)

    def _stop_waiting(self) -> None:
        """Stop waiting for the acknowledgements in flight, and report them as unconfirmed."""
        self._unregister()
        in_flight = []
        for batch in list(self._sent.values()):
            in_flight += batch
        self._report(in_flight, NO_ANSWER)

    def _report(self, messages: list[LeasedMessage], why: object) -> None:
        if messages:
            ids = ", ".join(str(message.id) for message in messages)
            self._say(
                f"finished jobs may be redelivered (message ids: {ids}), because their "
                f"acknowledgements were not confirmed: {why}"
            )

    def _unregister(self) -> None:
        """Remove this pipeline from the thread's or task's list `unsettled`, and from the client.
        Later calls, and closing the client, then no longer wait for it."""
        registered, self._registered_in = self._registered_in, None
        if registered is not None:
            registered.remove(self._settle)
            self._client._pipelines.discard(self)


def is_moved(reply: Reply) -> bool:
    """Return whether a request got the status MOVED, so that nothing of it was executed."""
    if reply.results is None:
        return False
    status, _ = reply.results[0]
    return status == Status.MOVED


def fail_next_call(error: RaftnetError) -> None:
    """Handle an error that a call has met while it waited for the acknowledgements.

    After a timeout the call has no time left, so raise NoAnswerError for it. After any other error,
    do nothing: the call is sent, and gets its own result.
    """
    if isinstance(error, NoAnswerError) and error.problem:  # only a timeout has a `problem`
        raise NoAnswerError(
            f"the request timed out and was not executed; last error: {error.problem}",
            known=True,  # the call was certainly not executed
            problem=error.problem,
        ) from error


def _encode_ack(messages: list[LeasedMessage]) -> bytes:
    if len(messages) == 1:
        return _ACK_OF_ONE + _RECEIPT.pack(messages[0].id, messages[0].delivery)
    return queuecommands.encode_ack([(message.id, message.delivery) for message in messages])


def _outcomes(status: int, payload: bytes, count: int) -> list[int]:
    """Return the outcomes of an ACK of `count` receipts. Raises RefusedError or MalformedError."""
    check_status(status, payload)
    outcomes = queueresults.decode_outcomes_result(payload)
    if len(outcomes) != count:
        raise MalformedError(f"the reply has {len(outcomes)} outcomes for {count} receipts")
    return outcomes
