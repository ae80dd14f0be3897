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

    def _unwatch(self) -> None:
        """Send UNWATCH without waiting for a reply. If that fails, close the connection."""
        connection = self._link.connection
        if connection is None:
            return
        frame = encode_frame(
            Kind.UNWATCH,
            next(self._request_ids) & 0xFFFFFFFF,  # a request id has 32 bits
            encode_unwatch(self._exchange._request_id),
        )
        try:
            connection.send(frame, clock() + END_S)
        except BaseException as error:
            self._link.close()  # which also ends the watch
            # Ignore only a network error. A *foreign* OSError was raised by the program itself,
            # such as a TimeoutError from a signal handler.
            if not isinstance(error, OSError) or is_foreign(error):
                raise
