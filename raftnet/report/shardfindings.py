"""The findings about shards: those that one shard's own state shows, which the web process reports
too, and those for which `why` compares all shards of a store.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from raftnet.client.blocking.link import ask_node
from raftnet.client.calls.store import entry_of
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.values.statuses import check_status
from raftnet.errors import RaftnetError
from raftnet.report.clusterview import ClusterView, Finding, Look
from raftnet.report.kinds import KINDS, LEADING, NOW
from raftnet.wire import requests, tokens
from raftnet.wire.frames import Kind
from raftnet.wire.shards import ShardMap, View
from raftnet.wire.slots import FIRST_SHARD

PARCEL_S = 10  # a parcel is older only if something is wrong
SYNC = "Run `raftnet shards sync`"
_MOVER = "mover: "  # in a node's note
_DOWN = ("nobody_answers", "no_quorum", "quorum_lost", "shard_replaced")


# --- one shard


def view_of(now: ClusterView) -> View | None:
    """Return the cluster's view, if it is the shard that the look is about."""
    view, store = now.look.views.get(now.cluster_id), now.look.store
    is_ours = (
        view and store and (view.number, view.map.store_id) == (now.look.shard, store.store_id)
    )
    return view if is_ours else None


def retired(now: ClusterView) -> Finding | None:
    """Return the only finding about a cluster that has no place in its store any more."""
    view, store, number = view_of(now), now.look.store, now.look.shard
    if store is not None and number in store.lost and not now.look.answered:
        return Finding(
            "shard_lost",
            "it was given up, so its nodes must not start again",
            f"Its slots have no owner yet: run `raftnet shards remove {number} --accept-loss` again"
            if number in store.owners
            else "Replace its addresses in the server list by those of other shards",
        )
    if view is None or store is None:
        return None
    if view.number not in store.in_use():
        if not (view.map.slots_of(view.number) or view.is_restored or view.number in store.lost):
            return Finding(
                "shard_removed",
                "it was removed from the store but is still running",
                "Stop its nodes once 10 minutes have passed since the removal, and "
                "remove them from server lists",
                wrong=False,
            )
        fate = "given up" if view.number in store.lost else "removed from the store"
    elif (
        view.map.shards[view.number - 1].cluster_id
        == now.cluster_id
        != store.shards[view.number - 1].cluster_id
    ):
        fate = "replaced by its backup"
    else:
        return None
    return Finding(
        "shard_given_up",
        f"it was {fate}, but {now.contact} is still running and "
        "claims names that now belong to another cluster",
        "Stop its nodes now, because "
        "clients with an old map may still use them, and remove them from server lists",
    )


def own_state(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report a shard that was restored and has not been synced, and a move that is stuck."""
    view, leader = view_of(now), now.leader
    if view is None or leader is None:
        return
    if view.is_restored:
        yield Finding(
            "shard_restored",
            "it was restored from a backup and serves nothing",
            f"Run `raftnet shards sync {leader.address}`",
        )
    elif view.parcel is not None and view.now_ms - view.parcel.packed_ms > 1000 * PARCEL_S:
        error = leader.note.partition(_MOVER)[2]
        yield Finding(
            "move_stuck",
            f"{len(view.parcel.rows)} of its slots have been on their way to shard "
            f"{view.parcel.target} for {(view.now_ms - view.parcel.packed_ms) // 1000} s, and "
            "their names are not served" + (f" (the mover's last error: {error})" if error else ""),
            f"The move completes once shard {view.parcel.target} has a leader that this shard can "
            "reach",
        )


def of_shard(number: int, findings: list[Finding]) -> list[Finding]:
    """Return the findings with their shard's number, and the way out if that shard is down."""
    way_out = (
        f'. If shard {number} is lost for good, restore its backup (see "Backups" in '
        "raftnet/docs/shards.md), or give up its data with `raftnet shards remove "
        f"{number} --accept-loss`"
    )
    return (
        [
            replace(
                finding,
                text=f"shard {number}: {finding.text}",
                shard=number,
                advice=finding.advice + way_out * (finding.kind in _DOWN),
            )
            for finding in findings
        ]
        if number
        else findings
    )


# --- all shards of a store


class Checked(NamedTuple):
    """A shard with its own findings, and the IDs of its tokens if the client may list them."""

    look: Look
    findings: list[Finding]
    token_ids: set[int] | None = None


def token_ids(look: Look, endpoint: Endpoint, timeout_s: float, deadline: float) -> set[int] | None:
    """Return the IDs of a shard's tokens; None without a leader, or if the role is too low."""
    now = ClusterView(look)
    if now.leader is None or view_of(now) is None:
        return None
    try:
        _, status, payload = requests.decode_read_reply(
            ask_node(
                endpoint.only(now.server),
                Kind.READ,
                requests.encode_read(True, tokens.encode_tokens()),
                Kind.READ_REPLY,
                deadline,
                timeout_s,
            )
        )
        check_status(status, payload)
        return {row.id for row in tokens.decode_tokens_result(payload)[1]}
    except RaftnetError:
        return None


def unchecked(checked: list[Checked], newest: ShardMap) -> list[int]:
    """Return the numbers of the shards that `why` has yet to check."""
    done = {
        each.look.shard
        for each in checked
        if not retired(ClusterView(each.look._replace(store=newest)))
        or set(newest.shards[each.look.shard - 1].addresses) <= each.look.found.keys()
    }
    return [number for number in newest.in_use() if number not in done]


def of_store(checked: list[Checked], newest: ShardMap) -> list[Finding]:
    """Return each shard's own findings and those about the store, the most urgent first."""
    found, members = [], []
    for each in sorted(checked, key=lambda each: each.look.shard):
        now = ClusterView(each.look._replace(store=newest))
        if finding := retired(now):
            found += of_shard(each.look.shard, [finding])
        elif each.look.shard in newest.in_use():
            members.append((now, each))
    views = [view for now, _ in members if (view := view_of(now))]
    master = next(
        (
            (view, each.token_ids)
            for now, each in members
            if now.leader
            and (view := view_of(now))
            and view.owns(FIRST_SHARD)
            and view.number == newest.owner_of(FIRST_SHARD)
        ),
        None,
    )
    for now, each in members:
        more = list(
            _compared(now, each.token_ids, newest, master, any(view.parcel for view in views))
        )
        found += [
            finding
            for finding in each.findings
            if finding.kind != "all_well" or not any(other.wrong for other in more)
        ] + of_shard(now.look.shard, more)
    return sorted(
        found,
        key=lambda finding: (
            not finding.wrong,
            finding.wrong and KINDS[finding.kind].level != NOW,
            finding.kind not in LEADING,
            finding.shard,
        ),
    )


def _compared(
    now: ClusterView,
    ids: set[int] | None,
    newest: ShardMap,
    master: tuple[View, set[int] | None] | None,
    is_moving: bool,
) -> Iterator[Finding]:
    """Report how one shard differs from the newest map, and from the master copy of the tokens."""
    number, view, leader = now.look.shard, now.look.views.get(now.cluster_id), now.leader
    listed = newest.shards[number - 1]
    if view is None or leader is None or view.is_restored:
        return
    if not view.number and leader.cluster_id == listed.cluster_id:
        yield Finding("shard_needs_sync", "it has not joined the store yet", SYNC)
    elif view_of(now) is None:
        yield Finding(
            "shard_replaced",
            f"{leader.address} belongs to a different cluster",
            "Start the shard's own nodes",
        )
    elif outdated := [
        what
        for what, differs in (
            ("map", view.map.merged(newest, number) != view.map and not is_moving),
            ("addresses", listed[:2] != entry_of(leader)[:2]),
            (
                "tokens",
                master
                and (
                    view.token_serial != master[0].token_serial
                    or None not in (ids, master[1])
                    and ids != master[1]
                ),
            ),
        )
        if differs
    ]:
        yield Finding(
            "shard_needs_sync",
            f"its {' and '.join(outdated)} {'is' if outdated == ['map'] else 'are'} out of date",
            SYNC,
            wrong="tokens" in outdated,
        )
