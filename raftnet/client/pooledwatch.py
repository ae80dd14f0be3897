"""A short watch that borrows a connection from the client's pool, for raftnet's own code."""

from raftnet.client.blocking.pool import END_S
from raftnet.client.client import Client
from raftnet.client.core.clocks import clock
from raftnet.client.core.networkerrors import is_foreign
from raftnet.client.core.process import this_process
from raftnet.client.watching import WatchExchange, Watching, named, slot_of_watch
from raftnet.wire.frames import Kind, encode_frame
from raftnet.wire.watches import encode_unwatch


class PooledWatch(Watching):
    """Like Client.watch, but `close` ends the watch at the node and keeps the connection."""

    def __init__(
        self,
        client: Client,
        key: bytes | None = None,
        *,
        prefix: bytes | None = None,
        from_index: int = 0,
    ) -> None:
        what, name = named(key, prefix, None)
        self._process = this_process()
        self._pool = client._pool_of(client._routes.owner_of(slot_of_watch(client, what, name)))
        self._channel = self._pool.take()
        super().__init__(
            self._channel.link,
            what,
            name,
            from_index,
            local=False,
            timeout_s=client.timeout_s,
            say=lambda _text: None,
            client=client,
        )
        # With the client's request ids, the connection's next user ignores the last frames.
        self._request_ids = client._request_ids
        self._exchange = WatchExchange(what, name, from_index, False, self._request_ids)

    def close(self) -> None:
        """End the watch, and return its connection to the pool. Call this only once. In a forked
        child, it leaves the parent's watch alone."""
        has_moved = self._link is not self._channel.link  # to another shard
        if self._exchange.begun and not has_moved and self._process == this_process():
            self._unwatch()
        else:
            self._link.close()
        self._pool.give_back(self._channel)

    def _unwatch(self) -> None:
        """Send UNWATCH without waiting for a reply. If that fails, close the connection."""
        connection = self._link.connection
        if connection is None:
            return
        frame = encode_frame(
            Kind.UNWATCH,
            next(self._request_ids) & 0xFFFFFFFF,
            encode_unwatch(self._exchange._request_id),
        )
        try:
            connection.send(frame, clock() + END_S)
        except BaseException as error:
            self._link.close()  # which also ends the watch
            if not isinstance(error, OSError) or is_foreign(error):
                raise
