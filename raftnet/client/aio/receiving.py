"""Leases with late receipts, for the web process. Not part of the public library."""

from raftnet.client.aio.client import AsyncClient
from raftnet.client.calls import receives
from raftnet.client.calls.receives import Received
from raftnet.wire.queueresults import Outcome
from raftnet.wire.receives import Settle


async def receive(
    client: AsyncClient,
    queue: bytes,
    lease_s: float,
    count: int,
    wait_s: float,
    consumer: str | None,
    options: int,
) -> list[Received]:
    """Like AsyncQueue.lease, with the options of a RECEIVE."""
    return await client._perform(
        receives.receive(client._caller, queue, lease_s, count, wait_s, consumer, options)
    )


async def settle(client: AsyncClient, command: Settle) -> list[Outcome]:
    """Send a SETTLE, and return the outcome for each receipt."""
    return await client._perform(receives.settle(command))
