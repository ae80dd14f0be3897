"""The commands RECEIVE and SETTLE, for the web process. Not part of the public library.

They are the leases that the SQS API uses, whose receipts may still be used after the lease has
ended (*late* receipts).
"""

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
    """Lease messages like AsyncQueue.lease, but with a RECEIVE. `options` are that command's
    flags."""
    return await client._perform(
        receives.receive(client._caller, queue, lease_s, count, wait_s, consumer, options)
    )


async def settle(client: AsyncClient, command: Settle) -> list[Outcome]:
    """Send a SETTLE, and return the outcome for each receipt."""
    return await client._perform(receives.settle(command))
