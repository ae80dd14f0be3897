"""Runs an operation of calls/ that is not part of the public library, for raftnet's own code."""

import contextlib
import functools
import math
from collections.abc import Callable, Hashable
from typing import Any, NoReturn

from raftnet.client.blocking.stopping import Stop
from raftnet.client.calls import keys, leases
from raftnet.client.calls.operation import Operation, Question
from raftnet.client.calls.routing import Router
from raftnet.client.calls.state import CallerState, HasQueues
from raftnet.client.client import Client
from raftnet.client.queue import Queue
from raftnet.client.values.checks import key_name, queue_name
from raftnet.client.values.receipts import LeasedMessage
from raftnet.errors import RaftnetError
from raftnet.wire.frames import Kind
from raftnet.wire.slots import slot_of
from raftnet.wire.watches import WatchWhat, decode_watch_event, encode_watch

_LEASE_WAIT_S = 20.0  # the longest wait that protocol.md recommends
# Each use of a cluster by a Client, or by its queues, jobs and locks, begins with one of these.
_ENTRANCES = (
    "_send",
    "_ask",
    "_exchange",
    "_pool_of",
    "_check_usable",
    "watch",
    "backup",
    "snapshot",
)


def perform(client: Any, call: Callable[[CallerState], Operation[Any]]) -> Any:
    """Run the operation that `call` returns for the current thread or task, and return its result.
    With an AsyncClient, return an awaitable."""
    return client._perform(call(client._caller))


def router_of(client: Any) -> Router:
    """Return the Router for one operation that addresses shards itself."""
    return client._router()


def reserve_keys(client: Client, app: HasQueues) -> None:
    """Make the client refuse the reserved keys of the app's queues, also before those exist."""
    client._client_state.apps.add(app)


def refuse_requests(client: Client, refuse: Callable[..., NoReturn]) -> None:
    """Make the client call `refuse` instead of using its cluster, until `allow_requests`. This
    shadows its methods, so that other clients pay for no check."""
    for name in _ENTRANCES:
        setattr(client, name, refuse)


def allow_requests(client: Client) -> None:
    """Undo `refuse_requests`, if it was called."""
    for name in _ENTRANCES:
        vars(client).pop(name, None)


def shard_of(client: Client, queue: str) -> Hashable:
    """Return a value that the queues of one shard share, as far as the client knows."""
    return client._caller.client_state.routes.owner_of(slot_of(queue_name(queue)))


def lease_until_stopped(
    queue: Queue, lease_s: float, count: int, stop: Stop
) -> list[LeasedMessage]:
    """Like Queue.lease with a long wait, but another thread can end the wait without leaving a
    message leased to nobody. Returns [] if no message has arrived."""
    client = queue._client
    lease = leases.lease_once(client._caller, queue._name, lease_s, count, _LEASE_WAIT_S, None)
    return client._perform(lease, functools.partial(client._send, stop=stop))


def try_to_connect(client: Client, key: str, limit_s: float) -> None:
    """Connect to the leader of a key's shard before the first call. Give up after `limit_s`.
    Do nothing if the client has no timeout, because `limit_s` could not be enforced then."""
    if client.timeout_s == math.inf:
        return
    # A call's time limit is the client's `timeout_s` plus the call's `wait_s`. Choose `wait_s`,
    # which may be negative, so that the sum is `limit_s`.
    read = keys.get(key, None)._replace(wait_s=limit_s - client.timeout_s)
    with contextlib.suppress(RaftnetError):
        client._perform(read)


def wait_for_new_key(client: Client, key: bytes, wait_s: float) -> bytes | None:
    """Wait until a key exists, and return its value. Return None if no node has reported the key
    within `wait_s`.

    This is much cheaper than Client.watch. It needs no connection of its own, and the node does not
    confirm that it is still the leader. So if the key existed before the call, its value may be
    stale."""
    watch = encode_watch(local=True, what=WatchWhat.KEY, from_index=0, name=key_name(key))
    return client._perform(Question(Kind.WATCH, watch, Kind.WATCH_EVENT, _new_value, wait_s=wait_s))


def _new_value(_: CallerState, event: bytes) -> bytes:
    """Return the key's value from the body of a WATCH_EVENT."""
    changes = decode_watch_event(event).changes
    assert changes, "the watch ends only with a change"
    return changes[0].value
