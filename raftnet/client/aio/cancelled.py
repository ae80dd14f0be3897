"""CancelledCalls: keeps cancelled calls from losing messages.

A cancelled dequeue or lease stays in flight and is *parked* for PARK_S. The next call for the same
messages *adopts* it, and gets its answer. So a loop with a timeout around each dequeue keeps its
place among the waiting consumers, and sends nothing. If no such call comes, the wait at the node is
ended, and any messages go back to their queue. A dequeue has several steps, and each of them can be
parked (dequeuing.py).

To end a wait, its request is sent again on a second connection, which is then half-closed. The node
cancels the request or returns the stored reply (protocol.md, Connections). No reply is lost, other
calls continue, and nodes of every version support this.

Each call holds a *slot* (CallSlot, slots.py) on the *link*, the client's shared connection.
`link.give_back` frees a slot, and `link.discard` also abandons the slot's session. A cancelled
call's slot has no `future`. It keeps its `request` only if that takes messages. An outcome is
`known` if the request was certainly not executed.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from typing import Any, NamedTuple

from raftnet.client.aio.link import AsyncLink
from raftnet.client.aio.slots import CallSlot
from raftnet.client.calls import returns
from raftnet.client.calls.operation import OPERATION_AT, Command, follow
from raftnet.client.core.clocks import clock
from raftnet.client.core.session import RESEND_S
from raftnet.errors import NoAnswerError, RaftnetError
from raftnet.wire.commands import Status

PARK_S = 0.2  # how long a cancelled call can be adopted


class _Parked(NamedTuple):
    slot: CallSlot
    until: float  # by `clock`: when parking ends


class CancelledCalls:
    """The cancelled calls of one link. `start` runs a coroutine as a background task, and
    `run_internal` sends a command on behalf of the library."""

    def __init__(
        self,
        link: AsyncLink,
        start: Callable[[Coroutine[Any, Any, None]], object],
        run_internal: Callable[[Command], Awaitable[Any]],
    ) -> None:
        self._link = link
        self._start = start
        self._run_internal = run_internal
        self.parked: dict[int, _Parked] = {}  # by slot number, oldest first
        self.park_s = PARK_S  # becomes 0 when the client closes
        self._timer: asyncio.TimerHandle | None = None
        link.on_abandoned = self._on_unawaited_end

    # --- cancelling a call

    def abandon(self, slot: CallSlot, future: asyncio.Future[CallSlot]) -> None:
        """Take over the slot of a command whose caller was cancelled while it awaited `future`.

        A dequeue or lease that may have taken messages is parked. The slot of any other command is
        freed, now or when its answer arrives.
        """
        if self._link.loop.is_closed():  # nothing can be sent any more
            return
        if future.done() and not future.cancelled():
            if future.exception() is not None:
                self._link.discard(slot)
                return
            # The answer had already arrived. The result is the slot that holds it, which is another
            # call's if `_hand_over` has passed that call's messages on.
            slot = future.result()
        slot.future = None
        request = slot.request
        session = slot.session
        assert request is not None
        takes_messages = returns.gets_messages(request)
        if not takes_messages:  # the command may still be executed, but no message can be lost
            slot.request = None
        is_answered = not session.unanswered
        if is_answered:
            self._on_unawaited_end(slot, error=None)
        elif session.known:  # it was never sent, or always refused
            self._link.discard(slot)
        elif slot.request is not None:  # a dequeue or lease that is in flight
            self._park(slot)
        elif slot.number not in self._link.in_flight:  # it failed just after it was cancelled
            self._link.discard(slot)

    def _park(self, slot: CallSlot) -> None:
        """Keep the slot's call for `park_s`, during which another call may adopt it."""
        self.parked[slot.number] = _Parked(slot, clock() + self.park_s)
        if self._timer is None:
            self._timer = self._link.loop.call_later(self.park_s, self._on_timer)

    # --- adopting a parked call

    def has_parked(self, request: Command) -> bool:
        """Return whether a parked call has asked for the messages that `request` asks for."""
        return any(
            slot.request is not None and returns.can_adopt(request, slot.request)
            for slot, _ in self.parked.values()
        )

    def adopt(
        self, request: Command, limit_s: float
    ) -> tuple[CallSlot, asyncio.Future[CallSlot]] | None:
        """Find a parked call that can stand in for `request`, and return its slot and a future for
        its answer. Returns None if there is no such call.

        The parked call must have its answer already, or be a wait with the same operation that ends
        within `limit_s`.
        """
        # Only a dequeue or lease (`takes`) can adopt a call. It needs `marked`, the part of the
        # command that stays the same in a repeated call, which `can_adopt` compares.
        if request.marked is None or not returns.takes(request.command):
            return None
        now = clock()
        for slot, _ in self.parked.values():
            earlier = slot.request
            assert earlier is not None
            if not returns.can_adopt(request, earlier):
                continue
            is_answered = not slot.session.unanswered
            if is_answered:
                future = self._link.loop.create_future()
                slot.future = future
                future.set_result(slot)
            elif earlier.command[OPERATION_AT] != request.command[OPERATION_AT]:
                continue  # its errors and its resume token would not fit `request`
            elif slot.waits and slot.deadline <= now + limit_s:
                future = self._link.expect(slot, slot.deadline - now)
            else:
                continue
            del self.parked[slot.number]
            return slot, future
        return None

    # --- answers to abandoned calls

    def _on_unawaited_end(self, slot: CallSlot, error: RaftnetError | None) -> None:
        """Handle the end of a call that nobody awaits. `error` is None if it was answered.

        Messages in the answer go to another waiting call, or stay parked. In all other cases the
        slot is freed.
        """
        if error is not None:
            self.parked.pop(slot.number, None)
            # Only a dequeue or lease keeps its `request`. Report it if it may have been executed.
            if slot.request is not None and not slot.session.known:
                self._report_unknown([slot], str(error))
            self._link.discard(slot)
        elif not _messages_in(slot) or slot.request is None:  # the call has taken no message
            self.parked.pop(slot.number, None)
            self._link.give_back(slot)
        elif not self._hand_over(slot):  # no other call is waiting for these messages
            self._park(slot)

    def _hand_over(self, slot: CallSlot) -> bool:
        """Give the messages in a cancelled call's reply to another call that waits for the same
        kind of messages. Returns whether there was such a call.

        That call's own request is still in flight and no longer needed, so it is parked.
        """
        assert slot.request is not None
        for other in self._link.in_flight.values():
            future = other.future
            if future is None or future.done():
                continue
            # The other call must ask for such messages (calls/returns.py).
            if other.request is None or not returns.can_adopt(other.request, slot.request):
                continue
            # A parked DEQUEUE may have to return a copy, so it does not replace a parked lease.
            if returns.removes(other.request) and not returns.removes(slot.request):
                continue
            self.parked.pop(slot.number, None)
            future.set_result(slot)  # its caller continues with this slot, which holds the reply
            other.future = None
            self._park(other)
            return True
        return False

    # --- parked calls that nobody adopted

    def _on_timer(self) -> None:
        """End the parked calls whose time is over: return the messages of the answered ones to
        their queues, and end the waits of the others. Then set the timer for the remaining calls.
        """
        now = clock()
        self._timer = None
        soon = now + self.park_s / 4  # include calls parked at about the same time
        waiting = []
        for slot, until in list(self.parked.values()):
            if until > soon:
                continue
            if not slot.session.unanswered:
                del self.parked[slot.number]
                self._start(self._return_messages(slot))
            elif slot.waits or slot.number not in self._link.in_flight:
                # The request may be waiting for messages at the node. Or its call has failed just
                # after it was cancelled, and the outcome is unknown. Both must be sent again.
                del self.parked[slot.number]
                waiting.append(slot)
            else:  # its answer is on the way; use PARK_S, because `park_s` is 0 while closing
                self.parked[slot.number] = _Parked(slot, now + PARK_S)
        if waiting:
            self._start(self._end_waits(waiting))
        if self.parked:
            until = min([parked.until for parked in self.parked.values()])
            self._timer = self._link.loop.call_later(max(0.0, until - now), self._on_timer)

    async def _end_waits(self, slots: list[CallSlot]) -> None:
        """Make the node cancel these waiting requests, or return their results, by sending them
        again on a half-closed second connection."""
        link = self._link
        second_link = AsyncLink(link.nodes, half_close=True)
        second_link.search.target = link.address or None  # dial the same node
        # The node counts these requests as in flight on the first connection until that is closed.
        # So have the first link drop its connection once no call is left on it.
        link.has_moved_calls = True
        futures = []
        for slot in slots:
            link.in_flight.pop(slot.number, None)
            link.forget_sent(slot)  # so that the request is sent again
            futures.append(second_link.begin(slot, slot.session, RESEND_S, waits=True))
        try:
            outcomes = await asyncio.gather(*futures, return_exceptions=True)
        except asyncio.CancelledError:  # as when closing the client has run out of time
            unanswered = [slot for slot in slots if slot.session.unanswered]
            self._report_unknown(unanswered, "timed out")
            raise
        finally:
            second_link.close()
        for slot, outcome in zip(slots, outcomes, strict=True):
            slot.future = None  # `begin` has set one, but the slot is still a cancelled call's
            if isinstance(outcome, RaftnetError):
                self._on_unawaited_end(slot, outcome)
            else:
                self._on_unawaited_end(slot, error=None)

    async def _return_messages(self, slot: CallSlot) -> None:
        """Return the messages in the slot's reply to their queue, and report dequeued messages that
        could not be returned."""
        request = slot.request
        payload = _messages_in(slot)
        assert request is not None
        self._link.give_back(slot)  # frees only the slot
        try:
            return_commands = returns.give_back(request, payload)  # a generator of commands
            await follow(return_commands, self._run_internal)  # sends each of them
        except (RaftnetError, asyncio.CancelledError) as error:
            if returns.removes(request):  # a lease expires anyway
                self._report(
                    [request],
                    "removed messages that could not all be returned to the "
                    f"queue: {error or 'timed out'}",
                    [(each.id, each.data) for each in returns.removed(request, payload)],
                )
            if not isinstance(error, RaftnetError):
                raise

    # --- reporting lost messages

    def _report_unknown(self, slots: list[CallSlot], why: str) -> None:
        """Report that the dequeues among these calls have an unknown outcome, and so may have lost
        messages."""
        dequeues = [
            slot.request
            for slot in slots
            if slot.request is not None and returns.removes(slot.request)
        ]
        if dequeues:
            self._report(dequeues, f"may have removed messages; if so, they are lost: {why}")

    def _report(
        self, requests: list[Command], text: str, messages: Iterable[tuple[int, bytes]] = ()
    ) -> None:
        """Call the event loop's exception handler, which logs the problem by default."""
        names = {returns.queue_of(request.marked or request.command) for request in requests}
        queues = ", ".join(sorted(names))
        self._link.loop.call_exception_handler(
            {
                "message": f"raftnet: a cancelled dequeue ({queues}) {text}",
                "messages": list(messages),
            }
        )

    # --- closing

    def end_calls(self) -> None:
        """Fail the program's calls in flight, because the client is closing. The library's own
        (`internal`) calls continue.

        An error with `known=True` tells the caller that its call had no effect. That also holds for
        a dequeue or lease that may have been executed: it is parked, and any messages that it takes
        go back to their queue.
        """
        self._link.lanes.close_for_program()  # fails the calls that wait for their turn to be sent
        for slot in list(self._link.in_flight.values()):
            future = slot.future
            exchange = slot.exchange  # the call's session, or its read
            if future is None or future.done() or slot.number in self._link.internal:
                continue
            if exchange.known:  # certainly not executed
                error = NoAnswerError("the client was closed during the call", known=True)
            elif slot.request is not None and returns.gets_messages(slot.request):
                error = NoAnswerError("the client was closed during the call", known=True)
                slot.future = None
                self._park(slot)
            else:
                error = NoAnswerError(
                    "the client was closed during the call; the request may have "
                    "been executed (outcome unknown)",
                    known=False,
                    resume=exchange.resume,
                )
            future.set_exception(error)
            if slot.streaming:
                future.exception()  # mark as retrieved: the caller checks it later

    def end_parking(self) -> None:
        """End all parked calls now, and each later one as soon as it is parked."""
        self.park_s = 0.0
        # The time 0.0 is in the past, so all of them are due.
        self.parked = {slot.number: _Parked(slot, 0.0) for slot, _ in self.parked.values()}
        self.stop_timer()
        self._on_timer()

    def stop_timer(self) -> None:
        """Cancel the timer, so that the parked calls stay as they are."""
        if self._timer is not None:
            self._timer.cancel()


def _messages_in(slot: CallSlot) -> bytes:
    """Return the encoded messages in the slot's reply, or b"" if it has none."""
    results = slot.reply().results
    if not results:
        return b""
    status, payload = results[0]
    if status != Status.OK:
        return b""
    return payload
