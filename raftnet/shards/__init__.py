"""The functions behind `raftnet shards` and `GET /shards`. They are not part of the public library.

- moves.py: moves slots. moveplans.py chooses them, and moveroom.py checks that they fit.
- recovery.py: takes a restored shard back, or gives up a lost one.
- mover.py: the child process of a node that delivers a parcel.

Each function here takes a Client. `table` and `listed` also take an AsyncClient, and then return an
awaitable. A generator of Steps yields requests, which `_send` sends.

A *store* is a set of clusters, its *shards*. Every name belongs to a *slot*, and the *map* says
which shard owns each slot. A *view* is one shard's own copy of the map, with its number. A *parcel*
holds the slots that are leaving a shard. To *sync* is to give every shard the newest map.
"""

import time
from collections.abc import Callable
from typing import Any

from raftnet.client.calls.operation import Steps
from raftnet.client.calls.routing import OTHER_SHARD_S
from raftnet.client.calls.store import LOOK_S, Store
from raftnet.client.internal.running import perform, router_of
from raftnet.errors import MalformedError, NoAnswerError, RefusedError
from raftnet.shards.moves import MAX_SIZE, Move, Moves
from raftnet.shards.recovery import Recovery
from raftnet.wire.shards import Shard
from raftnet.wire.slots import SLOTS, slot_of

TITLES = "SHARD", "SLOTS", "MOVING", "LEADER", "ADDRESSES"
OnMove = Callable[[Move], object]


def _store(client: Any) -> Store:
    """Return a Store, the object through which the client sends requests to all shards. Raises
    MalformedError if the client is set not to follow redirects."""
    if not client.endpoint.redirect:
        raise MalformedError("this command asks several clusters: omit --no-redirect")
    return Store(router_of(client))


def _send(client: Any, steps: Steps[Any]) -> Any:
    """Send the requests that `steps` yields, and return its result."""
    return perform(client, lambda _: steps)


def table(client: Any) -> Any:
    """Return a row for each shard. An unsharded cluster is shard 1."""
    return _send(client, _table(_store(client)))


def _table(store: Store) -> Steps[list[dict[str, Any]]]:
    """Ask all shards, and return the rows of `table`. If a shard does not answer, the "leader"
    field of its row is None."""
    # Fill `store.shards` with the state of each shard that answers. An unsharded cluster is
    # accepted, and counts as shard 1.
    yield from store.look(needs_shards=False)
    if not store.map.shards:  # the cluster is unsharded
        cluster = store.shards[1]
        return [
            {
                "number": 1,
                "addresses": list(cluster.entry.addresses),  # of its current members
                "leader": cluster.leader.address,
                "slots": SLOTS,
                "moving": 0,
            }
        ]
    moving = {  # by shard number: the slots in its parcel, one bit each
        number: state.view.parcel.slots
        for number, state in store.shards.items()
        if state.view.parcel
    }
    rows = []
    for number in store.map.in_use():
        state = store.shards.get(number)
        if state is None:  # the shard has not answered
            entry = store.map.shards[number - 1]
            leader = None
        else:
            entry = state.entry  # has the current members, as its leader reports them
            leader = state.leader.address
        rows.append(
            {
                "number": number,
                "addresses": list(entry.addresses),
                "leader": leader,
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
    """Return the shard number of the client's own cluster, and the list of all shards.

    An unsharded cluster has the number 1 and an empty list. If the client's own cluster does not
    answer, but a map was found, the result is 0 and the shards of that map.
    """
    return _send(client, _listed(_store(client)))


def _listed(store: Store) -> Steps[tuple[int, tuple[Shard, ...]]]:
    """Return the shard number of the client's own cluster, and all shards. The number is 0 if that
    cluster does not answer, and 1 if it is unsharded."""
    routes = store.router.routes
    yield from store.find_map()
    limit_s = None  # the client's usual time limit
    if routes.map:  # the shards are known, and only the number is missing: wait briefly for it
        limit_s = OTHER_SHARD_S
    try:
        view = yield from store.view(routes.home, limit_s)  # ask the client's own cluster
    except NoAnswerError:
        if routes.map is None:
            raise
        return 0, routes.map.shards
    # An unsharded cluster's view has no number. `store.map` is `routes.map`, or else a default map.
    return view.number or 1, store.map.shards


def where(client: Any, names: list[bytes]) -> list[int]:
    """Return the number of the shard that owns each name, or that it is moving to."""
    return _send(client, _where(_store(client), names))


def _where(store: Store, names: list[bytes]) -> Steps[list[int]]:
    """Return the number of each name's shard.

    The client's map may be outdated, so each owner is asked for its own map first. That may show
    further owners to ask. An owner that does not answer is skipped.
    """
    routes = store.router.routes
    yield from store.find_map()
    asked = set()  # shard numbers
    # An unsharded cluster has just been asked, and has no map. `store.map` is then a default map,
    # in which shard 1 owns every slot.
    if not routes.map:
        asked.add(1)
    while True:
        owners = [store.map.owners[slot_of(name)] for name in names]
        not_asked = set(owners) - asked
        if not not_asked:
            return owners
        number = min(not_asked)
        asked.add(number)
        try:
            # Reading a shard's view merges it into `store.map`.
            yield from store.view(routes.nodes_of(number), limit_s=LOOK_S)
        except NoAnswerError, RefusedError:
            continue


def add(client: Any, addresses: list[str]) -> tuple[int, list[str]]:
    """Add a shard. Returns its number, and a line about each shard that did not get the new map."""
    store = _store(client)
    # The client's servers may include the new shard's nodes.
    store.router.routes.home.takes_first_cluster = True
    number = _send(client, store.add(addresses))
    return number, store.unsynced()


def sync(client: Any, addresses: list[str], accepts_loss: bool) -> tuple[list[str], list[str]]:
    """Let the shards that were restored from a backup serve again, and then give all shards the
    newest map.

    If slots have moved since such a backup was taken, their data may be lost. This then raises
    RefusedError, unless `accepts_loss`. `addresses` are further nodes to ask, for shards that are
    not at the addresses in the map.

    Returns two lists of lines: about the losses that were accepted, and about the shards that did
    not get the map.
    """
    return _recover_and_sync(client, addresses, lambda recovery: recovery.resume(accepts_loss))


def give_up(client: Any, numbers: list[int], addresses: list[str]) -> tuple[list[str], list[str]]:
    """Remove the shards with these numbers, which are lost for good, and give their slots to the
    others.

    `addresses` are further nodes to ask, for surviving shards that are not at the addresses in the
    map. Returns two lists of lines: about the losses, and about the shards that did not get the new
    map.
    """
    return _recover_and_sync(client, addresses, lambda recovery: recovery.give_up(numbers))


def _recover_and_sync(
    client: Any, addresses: list[str], steps: Callable[[Recovery], Steps[None]]
) -> tuple[list[str], list[str]]:
    """Run the `steps` of a recovery, and then sync the shards.

    `addresses` are further nodes to ask, for shards that are not at the addresses in the map.
    Returns two lists of lines: about the losses that were accepted, and about the shards that did
    not get the new map.
    """
    store = _store(client)
    recovery = Recovery(store, addresses, time.time)
    _send(client, steps(recovery))
    _send(client, store.sync())
    return recovery.losses, store.unsynced()


def move(
    client: Any, names: list[bytes], target: int, max_size: int = MAX_SIZE, on_move: OnMove = bool
) -> list[str]:
    """Move the slots of these names to the shard `target`, and then sync the shards.

    `max_size` limits the bytes of one move. `on_move` is called for each move; the default, `bool`,
    does nothing. Returns a line about each shard that did not get the new map.
    """
    return _move_and_sync(client, lambda moves: moves.move(names, target), max_size, on_move)


def rebalance(client: Any, max_size: int = MAX_SIZE, on_move: OnMove = bool) -> list[str]:
    """Give all shards the same number of slots, and about the same amount of data. The arguments
    and the result are those of `move`."""
    return _move_and_sync(client, Moves.rebalance, max_size, on_move)


def remove(client: Any, number: int, max_size: int = MAX_SIZE, on_move: OnMove = bool) -> list[str]:
    """Move all slots off a shard, and take it off the list. `max_size`, `on_move` and the result
    are those of `move`."""
    return _move_and_sync(client, lambda moves: moves.remove(number), max_size, on_move)


def _move_and_sync(
    client: Any, make_steps: Callable[[Moves], Steps[None]], max_size: int, on_move: OnMove
) -> list[str]:
    """Move slots, and then sync the shards, also if only some moves were possible.

    `make_steps` gets a Moves object, which plans and performs moves of at most `max_size` bytes
    each. Returns a line about each shard that did not get the new map.
    """
    store = _store(client)
    done = []

    def note(move: Move) -> None:
        done.append(move)
        on_move(move)

    try:
        mover = Moves(store, max_size, note)
        _send(client, make_steps(mover))
    except RefusedError:
        if done:
            _send(client, store.look_and_sync())
        raise
    return _send(client, store.look_and_sync())
