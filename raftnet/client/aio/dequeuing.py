"""Runs the DEQUEUE commands of an AsyncClient, whose caller may be cancelled at any time.

A DEQUEUE that waits at the node would remove a message that arrives after the cancellation. So a
dequeue takes up to three *steps*:

1. A DEQUEUE without a wait. If it finds messages, the call has ended.
2. A lease, which waits. If the caller is cancelled, any messages are released unchanged.
3. The ACK of the leased messages. The caller gets them afterwards, so they are delivered once.

Every step is `marked` as a DEQUEUE, and its result is a list of messages. So any step can stand in
for the first two steps of a later call, and may give it leased messages (cancelled.py).
"""

import functools
from collections.abc import Awaitable
from typing import Any, Protocol

from raftnet.client.aio.links import Links
from raftnet.client.calls import leases
from raftnet.client.calls.operation import OPERATION_AT, Command, follow
from raftnet.client.calls.state import CallerState
from raftnet.client.core import logs
from raftnet.client.core.clocks import clock
from raftnet.client.values.messages import Message
from raftnet.client.values.receipts import AsyncLeasedMessage
from raftnet.errors import NoAnswerError
from raftnet.wire import commands
from raftnet.wire.queueresults import Outcome

LEASE_S = 30.0  # if the program dies between the steps 2 and 3, its messages return after this time


class Runner(Protocol):
    """The parts of AsyncRunner that a dequeue uses."""

    _links: Links | None  # None once the client is closed

    @property
    def _caller(self) -> CallerState: ...

    async def _send(self, request: Command) -> Any: ...


async def dequeue(client: Runner, request: Command) -> list[Message] | None:
    """Return the result of `request`, a DEQUEUE. None means that it must be sent again."""
    command, read, wait_s, marked, _, _ = request
    links = client._links
    if wait_s <= 0:
        messages = await client._send(request)
    else:
        began = clock()
        messages = None
        if links is None or not links.has_parked(request):  # or else step 2 adopts that call
            # The step keeps its `wait_s`, which is part of the call's time limit.
            messages = await client._send(Command(_without_wait(command), read, wait_s, marked))
        if not messages:
            links = client._links  # for a release, even if the client is closed meanwhile
            messages = await _lease(client, request, max(wait_s - (clock() - began), 0.0))
    if messages and type(messages[0]) is AsyncLeasedMessage:
        return await _acknowledge(client, client._links or links, request, messages)
    return messages


@functools.lru_cache  # calls in a loop repeat the command
def _without_wait(command: bytes) -> bytes:
    queue, count, _ = commands.decode_dequeue(command[OPERATION_AT:])
    return commands.encode_dequeue(queue, count)


async def _lease(client: Runner, request: Command, wait_s: float) -> list | None:
    """Wait for the messages that `request` asks for, and lease them."""
    queue, count, _ = commands.decode_dequeue(request.command[OPERATION_AT:])
    lease = leases.lease_once(client._caller, queue, LEASE_S, count, wait_s, consumer=None)

    def send(step: Command) -> Awaitable[list | None]:
        return _send_step(client, step._replace(marked=request.marked))

    try:
        return await follow(lease, send)
    except NoAnswerError as error:
        if error.known:
            raise
        raise NoAnswerError(
            f"no message was dequeued: {error.problem or error}", known=True, problem=error.problem
        ) from error


async def _acknowledge(
    client: Runner, links: Links | None, request: Command, leased: list[AsyncLeasedMessage]
) -> list[Message] | None:
    """Remove the leased messages from their queue, and return them. Return None if their leases
    have ended, because they then belong to another consumer."""
    queue, _, _ = commands.decode_dequeue(request.command[OPERATION_AT:])
    receipts = [(message.id, message.delivery) for message in leased]
    messages = [Message(message.id, message.data) for message in leased]
    ack = leases.ack(receipts)

    def read_removed(status: int, payload: bytes) -> list[Message] | None:
        outcomes = zip(messages, ack.read(status, payload), strict=True)
        return [message for message, outcome in outcomes if outcome == Outcome.DONE] or None

    step = Command(ack.command, read_removed, marked=commands.encode_dequeue(queue, len(messages)))
    try:
        return await _send_step(client, step)
    except BaseException as error:
        if isinstance(error, NoAnswerError) and not error.known:
            # The messages may have left the queue, so raising the error could lose them.
            logs.warn(f"dequeued messages may be delivered again: {error}")
            return messages
        if links is not None and not links.home.loop.is_closed():
            # If the ACK was sent, it is executed first, and this changes nothing.
            links.run_in_background(leases.release(receipts))
        raise


async def _send_step(client: Runner, step: Command) -> list | None:
    """Send step 2 or 3. It leaves no resume token, because a resumed call begins with step 1."""
    caller = client._caller
    try:
        if client._links is None:
            raise NoAnswerError("the client was closed during the call", known=True)
        return await client._send(step)
    finally:
        caller.newest = None
