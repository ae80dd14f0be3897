"""An AsyncClient's knowledge of its store, for the web process. Not part of the public library.

A *store* is a set of clusters, its *shards*. The *map* says which shard owns each *slot*, a group
of names. A *view* is one shard's copy of the map. The *root* of a name, the part before its first
slash, decides its slot (wire/slots.py).
"""

from raftnet.client.aio.client import AsyncClient
from raftnet.client.aio.runner import Guard
from raftnet.client.calls import queues
from raftnet.client.calls.operation import Question, follow
from raftnet.client.core.shardsearch import LOCAL_MAP, read_view
from raftnet.wire.frames import Kind
from raftnet.wire.requests import decode_status
from raftnet.wire.shards import View
from raftnet.wire.slots import (
    EVERY_SLOT,
    Subject,
    subject_of_prefix,
)
from raftnet.wire.statistics import Statistics


def meet(client: AsyncClient, address: str, cluster_id: bytes, view: View) -> None:
    """Update the client's map with the view of the node at `address`, as if the client had
    connected to that node and read the view itself."""
    client._routes.meet(address, cluster_id, view)


def set_guard(client: AsyncClient, guard: Guard) -> None:
    """Make each request to a named node, except a STATUS, await its reply through `guard`. The
    guard can fail the request early."""
    client._guard = guard


def home_of(client: AsyncClient) -> int:
    """Return the number of the client's own cluster, or 0 if its map does not list it."""
    return client._routes.number_of(client._nodes.cluster_id)


def shard_of(client: AsyncClient, subject: Subject | None) -> int:
    """Return the number of the shard that owns a name or slot, or 0 if `subject` is None."""
    if subject is None:
        return 0
    return client.shard_of(subject)


async def local_view(client: AsyncClient, address: str) -> View:
    """Return the view of the node at `address`, from its own state. This needs no leader."""
    return await client._perform(
        Question(Kind.READ, LOCAL_MAP, Kind.READ_REPLY, lambda _, body: read_view(body), address)
    )


async def queues_page(
    client: AsyncClient, after: bytes, limit: int, prefix: bytes, beside: bytes = b""
) -> tuple[queues.Names, bytes]:
    """Return one page of queue names like Client.queues_page, from as few shards as possible.

    With `beside`, only the shard that owns the queue of that name is asked. Otherwise, if `prefix`
    contains a whole root, as b"mail/" does, only that root's shard is asked. In all other cases,
    every shard is asked.

    The page is complete for the names that begin with `prefix`, but may also have other names. The
    second result is the `after` of the next page, or b"" at the end.
    """
    if beside:
        about = beside
    elif subject_of_prefix(prefix) == EVERY_SLOT:
        about = b""  # ask all shards
    else:
        about = prefix
    # Run the usual listing, but tell each of its reads which name decides the shard.
    return await follow(
        queues.page(client._caller, after, limit, None),
        lambda question: client._perform(question._replace(about=about)),
    )


async def statistics(client: AsyncClient, shard: int) -> Statistics:
    """Return the statistics of a shard's leader. Shard 0 is the client's own cluster."""
    if not shard:
        return await client.statistics()
    question = Question(
        Kind.STATUS,
        b"",
        Kind.STATUS_REPLY,
        lambda _, body: decode_status(body).address,
        of_leader=True,
        nodes=client._routes.nodes_of(shard),
    )
    leader_address = await client._perform(question)
    return await client.statistics(leader_address)
