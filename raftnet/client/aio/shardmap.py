"""An AsyncClient's knowledge of its store, for the web process. Not part of the public library."""

from raftnet.client.aio.client import AsyncClient
from raftnet.client.calls import queues
from raftnet.client.calls.steps import Question, follow
from raftnet.client.values.statuses import check_status
from raftnet.wire.frames import Kind
from raftnet.wire.requests import decode_read_reply, decode_status, encode_read
from raftnet.wire.shards import View, decode_view, encode_shards
from raftnet.wire.slots import (
    EVERY_SLOT,
    FIRST_SHARD,
    Subject,
    slot_of,
    subject_of_prefix,
)
from raftnet.wire.statistics import Statistics


def learn(client: AsyncClient, view: View) -> None:
    """Give the client a shard's view, unless it uses another store."""
    known = client._routes.map
    if known is None or known.store_id == view.map.store_id:
        client._routes.learn(view)


def shard_of(client: AsyncClient, subject: Subject | None) -> int:
    """Return the owner of a name or a slot by the client's map, or 0 if there is none."""
    known = client._routes.map
    if known is None or subject is None or (slot := slot_of(subject)) > FIRST_SHARD:
        return 0
    return known.owner_of(slot)


async def local_view(client: AsyncClient, address: str) -> View:
    """Return the view in one node's own state."""
    def read(_: object, body: bytes) -> View:
        _index, status, payload = decode_read_reply(body)
        check_status(status, payload)
        return decode_view(payload)

    return await client._perform(Question(Kind.READ, encode_read(True, encode_shards()),
                                          Kind.READ_REPLY, read, address))


async def queues_page(client: AsyncClient, after: bytes, limit: int,
                      prefix: bytes) -> tuple[queues.Names, bytes]:
    """Like Client.queues_page, for a caller that wants only names with this prefix. If the prefix
    includes a whole root, only that root's shard is asked."""
    about = b"" if subject_of_prefix(prefix) == EVERY_SLOT else prefix
    return await follow(queues.page(client._caller, after, limit, None),
                        lambda question: client._perform(question._replace(about=about)))


async def statistics(client: AsyncClient, shard: int) -> Statistics:
    """Return the statistics of a shard's leader. Shard 0 is the client's own cluster."""
    if not shard:
        return await client.statistics()
    return await client.statistics(await client._perform(Question(
        Kind.STATUS, b"", Kind.STATUS_REPLY, lambda _, body: decode_status(body).address,
        of_leader=True, nodes=client._routes.nodes_of(shard))))
