"""The functions behind `raftnet shards` and `GET /shards`. They are not part of the public library.

Each takes a Client. `table` and `listed` also take an AsyncClient, and then return an awaitable.
"""

import time
from collections.abc import Callable
from typing import Any

from raftnet.client.calls.moves import MAX_SIZE, Move, Moves
from raftnet.client.calls.recovery import Recovery
from raftnet.client.calls.routing import OTHER_SHARD_S
from raftnet.client.calls.steps import Steps
from raftnet.client.calls.store import LOOK_S, Store
from raftnet.errors import MalformedError, NoAnswerError, RefusedError
from raftnet.wire.shards import Shard
from raftnet.wire.slots import SLOTS, slot_of

TITLES = "SHARD", "SLOTS", "MOVING", "LEADER", "ADDRESSES"
OnMove = Callable[[Move], object]


def _store(client: Any) -> Store:
    if not client.endpoint.redirect:
        raise MalformedError("this command asks several clusters: omit --no-redirect")
    return Store(client._router())


def table(client: Any) -> Any:
    """Return a row for each shard. An unsharded cluster is shard 1."""
    return client._perform(_table(_store(client)))


def _table(store: Store) -> Steps[list[dict[str, Any]]]:
    yield from store.look(needs_shards=False)
    if not store.map.shards:
        home = store.shards[1]
        return [
            {
                "number": 1,
                "addresses": list(home.entry.addresses),
                "leader": home.leader.address,
                "slots": SLOTS,
                "moving": 0,
            }
        ]
    moving = {
        number: state.view.parcel.slots
        for number, state in store.shards.items()
        if state.view.parcel
    }
    rows = []
    for number in store.map.in_use():
        state = store.shards.get(number)
        entry = state.entry if state else store.map.shards[number - 1]
        rows.append(
            {
                "number": number,
                "addresses": list(entry.addresses),
                "leader": state and state.leader.address,
                "slots": store.map.owners.count(number),
                "moving": moving.get(number, 0).bit_count(),
            }
        )
    return rows


def cells(row: dict[str, Any]) -> tuple[str, ...]:
    """Return the texts of a row of `table`, in the order of TITLES."""
    return (
        str(row["number"]),
        str(row["slots"]),
        str(row["moving"]),
        row["leader"] or "-",
        ",".join(row["addresses"]),
    )


def listed(client: Any) -> Any:
    """Return the number of the client's own cluster, and the list of shards, which is empty if
    that is unsharded. The number is 0 if the cluster does not answer, but the list is known."""
    return client._perform(_listed(_store(client)))


def _listed(store: Store) -> Steps[tuple[int, tuple[Shard, ...]]]:
    routes = store.router.routes
    yield from store.find_map()
    try:
        view = yield from store.view(routes.home, OTHER_SHARD_S if routes.map else None)
    except NoAnswerError:
        if routes.map is None:
            raise
        return 0, routes.map.shards
    return view.number or 1, store.map.shards


def where(client: Any, names: list[bytes]) -> list[int]:
    """Return the number of the shard that owns each name, or that it is moving to."""
    return client._perform(_where(_store(client), names))


def _where(store: Store, names: list[bytes]) -> Steps[list[int]]:
    """The client's map may be outdated, so each owner is asked, if it answers."""
    routes = store.router.routes
    yield from store.find_map()
    asked = set() if routes.map else {1}
    while left := {store.map.owners[slot_of(name)] for name in names} - asked:
        asked.add(min(left))
        try:
            yield from store.view(routes.nodes_of(min(left)), LOOK_S)
        except (NoAnswerError, RefusedError):
            continue
    return [store.map.owners[slot_of(name)] for name in names]


def add(client: Any, addresses: list[str]) -> tuple[int, list[str]]:
    """Add a shard. Returns its number, and a line about each shard that was not updated."""
    store = _store(client)
    return client._perform(store.add(addresses)), store.unsynced()


def sync(client: Any, addresses: list[str], accepts_loss: bool) -> tuple[list[str], list[str]]:
    """Update all shards. Returns lines about accepted losses, and about shards left out."""
    return _recovering(client, addresses, lambda recovery: recovery.resume(accepts_loss))


def give_up(client: Any, numbers: list[int], addresses: list[str]) -> tuple[list[str], list[str]]:
    """Remove shards that are lost for good. Returns the same as `sync`."""
    return _recovering(client, addresses, lambda recovery: recovery.give_up(numbers))


def _recovering(
    client: Any, addresses: list[str], steps: Callable[[Recovery], Steps[None]]
) -> tuple[list[str], list[str]]:
    store = _store(client)
    recovery = Recovery(store, addresses, time.time)
    client._perform(steps(recovery))
    client._perform(store.sync())
    return recovery.losses, store.unsynced()


def move(
    client: Any, names: list[bytes], target: int, max_size: int = MAX_SIZE, on_move: OnMove = bool
) -> list[str]:
    """Move names to a shard. Like the next two, it returns a line about each shard left out."""
    return _moving(client, lambda moves: moves.move(names, target), max_size, on_move)


def rebalance(client: Any, max_size: int = MAX_SIZE, on_move: OnMove = bool) -> list[str]:
    """Give all shards the same number of slots, and about the same amount of data."""
    return _moving(client, Moves.rebalance, max_size, on_move)


def remove(client: Any, number: int, max_size: int = MAX_SIZE, on_move: OnMove = bool) -> list[str]:
    """Empty a shard, and take it off the list."""
    return _moving(client, lambda moves: moves.remove(number), max_size, on_move)


def _moving(
    client: Any, steps: Callable[[Moves], Steps[None]], max_size: int, on_move: OnMove
) -> list[str]:
    """Run moves, and then tell the other shards, also if only some of the moves were possible."""
    store, done = _store(client), []

    def note(move: Move) -> None:
        done.append(move)
        on_move(move)

    try:
        client._perform(steps(Moves(store, max_size, note)))
    except RefusedError:
        if done:
            client._perform(store.look_and_sync())
        raise
    return client._perform(store.look_and_sync())
