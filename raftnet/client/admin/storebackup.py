"""Backs up an unsharded cluster, every shard of a store, or one shard on request.

A backup never leaves out a shard unless the caller names the one to save. The shards of a store are
saved one after the other, so a slot that moves meanwhile could be in none of their snapshots. The
backup therefore begins when every slot is on a shard, and counts only if no shard's map or parcel
has changed by its end.

backup.py reads one snapshot, and storage/storearchive.py has the format of a store's file.
"""

import time
from typing import Any

from raftnet.client.admin.backup import Backups, HeldSnapshot, Progress, ShardedError
from raftnet.client.admin.partialfile import PartialFile
from raftnet.client.blocking.link import Link, ask_node
from raftnet.client.calls import restoring
from raftnet.client.calls.store import Store, refusal
from raftnet.client.core.clocks import clock
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.shardsearch import LOCAL_MAP, read_view
from raftnet.errors import MalformedError, NoAnswerError
from raftnet.storage import storearchive
from raftnet.wire.address import format_address, parse_address
from raftnet.wire.frames import Kind
from raftnet.wire.shards import View
from raftnet.wire.slots import SLOTS

ATTEMPTS = 3  # to save all shards without a move in between
LOOK_PAUSE_S = 0.2  # between two looks whether a move has ended
_AFTER_MOVES = "run the backup again when `raftnet shards` shows no move"

# The snapshot of one cluster or shard, or those of all shards by their numbers.
type Saved = HeldSnapshot | dict[int, HeldSnapshot]


def save(
    client: Any, path: str, local: str | None, shard: int | None, force: bool, progress: Progress
) -> Saved:
    """Write a backup with a blocking client; see Client.backup."""
    with PartialFile(path, force) as file:
        backup = _Backup(client, file, progress)
        try:
            saved: Saved
            if local is not None:
                saved = backup.of_node(format_address(*parse_address(local)), shard)
            elif shard is not None:
                saved = backup.of_shard(shard)
            else:
                saved = backup.of_everything()
        except NoAnswerError as error:
            raise NoAnswerError(f"no backup was written: {error}", known=True) from error
        file.finish()
        return saved


class _Backup:
    """Fills one file."""

    def __init__(self, client: Any, file: PartialFile, progress: Progress) -> None:
        self._client = client
        self._file = file
        self._progress = progress
        self._store = Store(client._router())
        self._home = self._store.router.routes.home

    def of_everything(self) -> Saved:
        """Save the client's cluster, or all shards if it belongs to a store."""
        self._client._perform(self._store.find_map())
        if not self._store.map.shards:
            try:
                return self._backups(self._home).fill(self._file, None, self._progress)
            except ShardedError:
                self._progress("a shard was added; restarting the backup")
        self._check_redirects()
        for _ in range(ATTEMPTS):
            before = self._settled_views()
            saved = self._write_archive(sorted(before))
            if not restoring.differ(before, self._views()):
                return saved
            self._progress("the map of the shards has changed; restarting the backup")
        raise refusal(f"no backup was written, because slots keep moving: {_AFTER_MOVES}")

    def of_shard(self, number: int) -> HeldSnapshot:
        """Save one shard. An unsharded cluster is shard 1."""
        self._check_redirects()
        store = self._store
        self._client._perform(store.look(needs_shards=False))
        if number not in (store.map.in_use() or [1]):
            raise refusal(f"there is no shard {number}: `raftnet shards` lists the shards")
        store.need_answers([number])
        backups = self._backups(store.shards[number].nodes)
        return backups.fill(self._file, None, self._progress, may_be_shard=True)

    def of_node(self, address: str, shard: int | None) -> HeldSnapshot:
        """Save the state of one node. A node of a store must be of this `shard`."""
        node = self._home.endpoint.only(address)
        deadline = clock() + self._client.timeout_s
        backups = self._backups(self._home)

        def number_of_node() -> int:
            view = read_view(ask_node(node, Kind.READ, LOCAL_MAP, Kind.READ_REPLY, deadline))
            return view.number or 1

        if shard is not None and (number := number_of_node()) != shard:
            raise refusal(f"{address} is a node of shard {number}: name a node of shard {shard}")
        try:
            return backups.fill(self._file, address, self._progress, may_be_shard=bool(shard))
        except ShardedError:
            raise refusal(
                f"{address} holds only one shard of a store: omit --local to save all shards, or "
                "add --shard with its number to save that shard alone"
            ) from None

    def _check_redirects(self) -> None:
        if not self._client.endpoint.redirect:
            raise MalformedError("this backup asks several clusters: omit --no-redirect")

    def _backups(self, nodes: Nodes) -> Backups:
        return Backups(Link(nodes), self._client._request_ids, self._client.timeout_s)

    def _views(self) -> dict[int, View]:
        """Return the view of each shard in use. Raises an error unless all of them serve."""
        store = self._store
        self._client._perform(store.look())
        numbers = store.map.in_use()
        store.need(numbers)
        return {number: store.shards[number].view for number in numbers}

    def _settled_views(self) -> dict[int, View]:
        """Like `_views`, but wait until no slot is on its way between two shards."""
        deadline = clock() + self._client.timeout_s
        while True:
            views = self._views()
            if _is_settled(views):
                return views
            if clock() >= deadline:
                raise refusal(f"no backup was written, because slots are moving: {_AFTER_MOVES}")
            time.sleep(LOOK_PAUSE_S)

    def _write_archive(self, numbers: list[int]) -> dict[int, HeldSnapshot]:
        """Replace the contents of the file with the snapshots of these shards."""
        self._file.restart()
        saved = {number: self._append_shard(number) for number in numbers}
        self._file.write(storearchive.END)
        return saved

    def _append_shard(self, number: int) -> HeldSnapshot:
        held = self._backups(self._store.shards[number].nodes).fill(
            self._file,
            None,
            lambda text: self._progress(f"shard {number}: {text}"),
            may_be_shard=True,
            header=lambda size: storearchive.header(number, size),
        )
        self._file.write(storearchive.padding(held.size))
        return held


def _is_settled(views: dict[int, View]) -> bool:
    """Return whether every slot is on exactly one shard, and no move is in progress."""
    if any(view.parcel for view in views.values()):
        return False
    return all(sum(view.owns(slot) for view in views.values()) == 1 for slot in range(SLOTS))
