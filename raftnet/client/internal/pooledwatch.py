"""A short watch that borrows a connection from the client's pool, for raftnet's own code."""

from raftnet.client.client import Client
from raftnet.client.core.process import this_process
from raftnet.client.watching import WatchExchange, Watching, named, slot_of_watch


class PooledWatch(Watching):
    """Like Client.watch, but `close` ends the watch at the node and keeps the connection.

    `_channel` is borrowed from the pool, and its `link` manages the connection. `_exchange` sends
    the watch's request, and collects its events.
    """

    def __init__(
        self,
        client: Client,
        key: bytes | None = None,
        *,
        prefix: bytes | None = None,
        from_index: int = 0,
    ) -> None:
        watch_kind, name = named(key, prefix, queue=None)  # a watch of a key or of a prefix
        self._process = this_process()
        shard_nodes = client._routes.owner_of(slot_of_watch(client, watch_kind, name))
        self._pool = client._pool_of(shard_nodes)
        self._channel = self._pool.take()
        super().__init__(
            self._channel.link,
            watch_kind,
            name,
            from_index,
            local=False,
            timeout_s=client.timeout_s,
            say=lambda _text: None,
            client=client,
        )
        # Events may still arrive after `close`, when another call has the connection. That call
        # ignores them only if their request id differs from its own. So replace the base class's
        # exchange with one that takes its ids from the client's counter.
        self._request_ids = client._request_ids
        self._exchange = WatchExchange(
            watch_kind, name, from_index, local=False, request_ids=self._request_ids
        )

    def close(self) -> None:
        """End the watch, and return its connection to the pool. Call this only once. In a forked
        child, it leaves the parent's watch alone."""
        has_moved = self._link is not self._channel.link  # to a link of its own, at another shard
        is_confirmed = self._exchange.begun  # the node has answered the watch's request
        if is_confirmed and not has_moved and self._process == this_process():
            self._unwatch()
        else:
            # Closing the socket also ends the watch, and the channel reconnects on its next use.
            # A forked child closes only its own copy of the socket.
            self._link.close()
        self._pool.give_back(self._channel)
