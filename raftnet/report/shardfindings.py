"""The findings of `why` about a sharded store: stuck moves, restored shards, and missed syncs.

Each shard's view is read from one node's own state, so a shard without a leader has one too.
"""

from dataclasses import replace

from raftnet.client.blocking.link import ask_node
from raftnet.client.calls.store import entry_of
from raftnet.client.core.endpoint import Endpoint
from raftnet.errors import RaftnetError
from raftnet.report.clusterview import ClusterView, Finding, Look
from raftnet.wire import requests, shards, tokens
from raftnet.wire.commands import Status
from raftnet.wire.frames import Kind
from raftnet.wire.operations import Operation
from raftnet.wire.shards import ShardMap, View

PARCEL_S = 10           # a parcel is older only if something is wrong
SYNC = "Run `raftnet shards sync`"
_MOVER = "mover: "      # in a node's note


class ShardLook:
    """One shard's nodes, its view, and the IDs of its tokens if the client may list them."""

    def __init__(self, look: Look, endpoint: Endpoint, timeout_s: float, deadline: float) -> None:
        self.cluster = ClusterView(look)
        self.view: View | None = None
        self.token_ids: set[int] | None = None
        status = self.cluster.view
        if status is None or status.state_version < Operation.SHARDS.row.since:
            return
        address = next(asked for asked, each in look.answered.items() if each is status)

        def read(command: bytes) -> bytes:
            _, status, payload = requests.decode_read_reply(ask_node(
                endpoint.only(address), Kind.READ, requests.encode_read(True, command),
                Kind.READ_REPLY, deadline, timeout_s))
            if status != Status.OK:
                raise RaftnetError(f"status {status}")
            return payload

        try:
            self.view = shards.decode_view(read(shards.encode_shards()))
            if self.view.number and self.cluster.leader is not None:
                _, rows = tokens.decode_tokens_result(read(tokens.encode_tokens()))
                self.token_ids = {row.id for row in rows}
        except RaftnetError:
            pass        # the other findings say why, or the token's role is too low


def merged(newest: ShardMap, looks: list[ShardLook]) -> ShardMap:
    """Return the map merged with those of the looks that are of its store."""
    for look in looks:
        if look.view is not None and look.view.map.store_id == newest.store_id:
            newest = newest.merged(look.view.map)
    return newest


def of_store(told: dict[int, tuple[ShardLook, list[Finding]]], newest: ShardMap) -> list[Finding]:
    """Return each shard's own findings and those about the store, the problems first."""
    looks = {number: look for number, (look, _) in told.items()}
    found = []
    for number, (_, own) in sorted(told.items()):
        more = _explain(number, looks, newest)
        if any(finding.wrong for finding in more):
            own = [finding for finding in own if finding.kind != "all_well"]
        found += [replace(finding, text=f"shard {number}: {finding.text}", shard=number)
                  for finding in (*own, *more)]
    return sorted(found, key=lambda finding: not finding.wrong)


def _explain(number: int, looks: dict[int, ShardLook], newest: ShardMap) -> list[Finding]:
    """Return the findings about one shard as a part of its store."""
    look, listed = looks[number], newest.shards[number - 1]
    view, leader = look.view, look.cluster.leader
    if view is None or leader is None:
        return []
    if view.is_restored:
        return [Finding("shard_restored", "it was restored from a backup and serves nothing",
                        f"Run `raftnet shards sync {leader.address}`")]
    if not view.number and leader.cluster_id == listed.cluster_id:
        return [Finding("shard_needs_sync", "it has not joined the store yet", SYNC)]
    if (view.number, view.map.store_id) != (number, newest.store_id):
        return [Finding("shard_replaced", f"{leader.address} belongs to a different cluster",
                        "Start the shard's own nodes, or restore it from a backup")]
    found = []
    if view.parcel is not None and view.now_ms - view.parcel.packed_ms > 1000 * PARCEL_S:
        error = leader.note.partition(_MOVER)[2]
        found.append(Finding(
            "move_stuck", f"{len(view.parcel.rows)} of its slots have been on their way to shard "
            f"{view.parcel.target} for {(view.now_ms - view.parcel.packed_ms) // 1000} s, and "
            "their names are not served" + (f" (the mover's last error: {error})" if error else ""),
            f"The move completes once shard {view.parcel.target} has a leader that this shard can "
            "reach"))
    outdated = [what for what, differs in (
        ("map", view.map.merged(newest, number) != view.map and not any(
            each.view.parcel for each in looks.values() if each.view)),
        ("addresses", listed[:2] != entry_of(leader)[:2]),
        ("tokens", _tokens_differ(look, looks.get(1)))) if differs]
    if outdated:
        found.append(Finding("shard_needs_sync", f"its {' and '.join(outdated)} "
                             f"{'is' if outdated == ['map'] else 'are'} out of date", SYNC,
                             wrong="tokens" in outdated))
    return found


def _tokens_differ(look: ShardLook, master: ShardLook | None) -> bool:
    if master is None or master.view is None or look.view is None or not master.cluster.leader:
        return False
    if look.token_ids is None or master.token_ids is None:
        return look.view.token_serial != master.view.token_serial
    return look.token_ids != master.token_ids or look.view.token_serial != master.view.token_serial
