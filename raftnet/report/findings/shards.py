"""The findings of the command `why` about shards. Some follow from one shard's own state, and the
web process reports these too. For the others, `why` compares all shards of a store.

A *store* is a set of clusters, its *shards*, which are numbered from 1. Names are divided into
*slots*, and the store's *map* says which shard owns each slot. A shard's *view* is its own number
and its own copy of the map. A *parcel* holds the slots that are moving to another shard. A shard is
*lost* if an operator has given it up, and *in use* unless it was removed and owns no slots. A
*sync* (`raftnet shards sync`) brings the maps and tokens of all shards up to date.

A *look* has the answers of one poll of the nodes. `look.shard` is the number of the shard that was
polled, and `look.store` the newest map. `now` is the polled cluster. Its class, ClusterView, is
unrelated to a shard's view. A finding is `wrong` if it is a fault, and not only a note.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from raftnet.client.blocking.link import ask_node
from raftnet.client.calls.store import entry_of
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.values.statuses import check_status
from raftnet.errors import RaftnetError
from raftnet.manual import page_path
from raftnet.report.clusterview import ClusterView, Finding, Look
from raftnet.report.findings.kinds import KINDS, LEADING, NOW
from raftnet.wire import requests, tokens
from raftnet.wire.frames import Kind
from raftnet.wire.shards import ShardMap, View
from raftnet.wire.slots import FIRST_SHARD

PARCEL_S = 10  # a parcel is older only if something is wrong
SYNC = "Run `raftnet shards sync`"
_MOVER = "mover: "  # in a node's note, this precedes the last error of the process that moves slots
# These kinds of finding mean that a shard is down.
_DOWN = ("nobody_answers", "no_cluster", "no_quorum", "quorum_lost", "shard_replaced")


# --- one shard


def view_of(now: ClusterView) -> View | None:
    """Return the shard number and map that the polled cluster has reported. Return None if it
    reported none, or if it is not the expected shard of the expected store."""
    view = now.look.views.get(now.cluster_id)
    newest_map = now.look.store
    if view is None or newest_map is None:
        return None
    if view.number == now.look.shard and view.map.store_id == newest_map.store_id:
        return view
    return None


def retired(now: ClusterView) -> Finding | None:
    """If the cluster has left its store, return the only finding to report about it. Otherwise
    return None. A cluster leaves if it is lost, removed, or replaced by its backup."""
    view = view_of(now)
    newest_map = now.look.store
    polled_number = now.look.shard
    if newest_map is not None and polled_number in newest_map.lost and not now.look.answered:
        advice = "Replace its addresses in the server list by those of other shards"
        if polled_number in newest_map.owners:  # the map still gives it slots
            advice = (
                "Its slots have no owner yet: "
                f"run `raftnet shards remove {polled_number} --accept-loss` again"
            )
        return Finding("shard_lost", "it was given up, so its nodes must not start again", advice)
    if view is None or newest_map is None:
        return None

    if view.number not in newest_map.in_use():
        is_lost = view.number in newest_map.lost
        claims_slots = view.map.slots_of(view.number)  # according to its own map
        # A shard that was removed in the normal way is harmless. That excludes one that was
        # restored from a backup.
        if not claims_slots and not view.is_restored and not is_lost:
            return Finding(
                "shard_removed",
                "it was removed from the store but is still running",
                "Stop its nodes once 10 minutes have passed since the removal, and "
                "remove them from server lists",
                wrong=False,
            )
        fate = "removed from the store"
        if is_lost:
            fate = "given up"
    else:
        # A shard that is restored from a backup gets a new cluster id. So if only this cluster's
        # own map still lists its id, the restored cluster has taken its place.
        id_in_own_map = view.map.shards[view.number - 1].cluster_id
        id_in_newest_map = newest_map.shards[view.number - 1].cluster_id
        is_replaced = now.cluster_id == id_in_own_map and now.cluster_id != id_in_newest_map
        if not is_replaced:
            return None
        fate = "replaced by its backup"
    running_address = now.contact
    return Finding(
        "shard_given_up",
        f"it was {fate}, but {running_address} is still running and "
        "claims names that now belong to another cluster",
        "Stop its nodes now, because "
        "clients with an old map may still use them, and remove them from server lists",
    )


def own_state(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report a shard that was restored and has not been synced, and a move that is stuck."""
    view = view_of(now)
    leader = now.leader
    if view is None or leader is None:
        return
    if view.is_restored:
        yield Finding(
            "shard_restored",
            "it was restored from a backup and serves nothing",
            f"Run `raftnet shards sync {leader.address}`",
        )
    elif view.parcel is not None:
        age_ms = view.now_ms - view.parcel.packed_ms  # both by the shard's own clock
        if age_ms <= 1000 * PARCEL_S:  # a healthy move is over within this time
            return
        slot_count = len(view.parcel.rows)  # a parcel has one row for each slot
        text = (
            f"{slot_count} of its slots have been on their way to shard "
            f"{view.parcel.target} for {age_ms // 1000} s, and their names are not served"
        )
        # `note` is a free text in the leader's status. If the process that moves slots has failed,
        # the text contains the label _MOVER, followed by that error.
        _, _, error = leader.note.partition(_MOVER)
        if error:
            text += f" (the mover's last error: {error})"
        yield Finding(
            "move_stuck",
            text,
            f"The move completes once shard {view.parcel.target} has a leader that this shard can "
            "reach",
        )


def of_shard(number: int, findings: list[Finding]) -> list[Finding]:
    """Return the findings labelled with their shard's number; unchanged if that is 0. A finding
    that means the shard is down also gets advice on how to recover from its loss."""
    if not number:
        return findings
    recovery = (
        f". If shard {number} is lost for good, restore its backup, or give up its data with "
        f'`raftnet shards remove {number} --accept-loss`. See "A shard that is lost for good" in '
        f"{page_path('operating/shards.md')}"
    )
    labelled = []
    for finding in findings:
        advice = finding.advice
        if finding.kind in _DOWN:
            advice += recovery
        text = f"shard {number}: {finding.text}"
        labelled.append(replace(finding, text=text, shard=number, advice=advice))
    return labelled


# --- all shards of a store


class Checked(NamedTuple):
    """A shard with its own findings, and the IDs of its tokens if the client may list them."""

    look: Look
    findings: list[Finding]
    token_ids: set[int] | None = None


def token_ids(look: Look, endpoint: Endpoint, timeout_s: float, deadline: float) -> set[int] | None:
    """Return the IDs of a shard's access tokens. Return None if the shard has no leader, or if the
    request fails, as it does if this client's role may not list tokens."""
    now = ClusterView(look)
    if now.leader is None or view_of(now) is None:
        return None
    try:
        reply = ask_node(
            endpoint.only(now.server),
            Kind.READ,
            requests.encode_read(True, tokens.encode_tokens()),  # True: a local read
            Kind.READ_REPLY,
            deadline,
            timeout_s,
        )
        _, status, payload = requests.decode_read_reply(reply)
        check_status(status, payload)
        _, rows = tokens.decode_tokens_result(payload)
        return {row.id for row in rows}
    except RaftnetError:
        return None


def unchecked(checked: list[Checked], newest: ShardMap) -> list[int]:
    """Return the numbers of the shards that `why` has yet to check.

    A checked cluster may have left the store, for example because its backup has replaced it. The
    same shard number may then run at other addresses. Such a number counts as checked only if all
    addresses that the newest map lists for it were asked."""
    done = set()
    for shard in checked:
        look = shard.look
        departure_finding = retired(ClusterView(look._replace(store=newest)))
        is_in_store = departure_finding is None
        if is_in_store or set(newest.shards[look.shard - 1].addresses) <= look.found.keys():
            done.add(look.shard)
    return [number for number in newest.in_use() if number not in done]


def of_store(checked: list[Checked], newest: ShardMap) -> list[Finding]:
    """Return each shard's own findings and those about the store, the most urgent first. `checked`
    has a result for each polled shard, with its look, its findings and the ids of its tokens."""
    findings = []
    in_use = []
    for result in sorted(checked, key=lambda result: result.look.shard):
        cluster = ClusterView(result.look._replace(store=newest))
        departure_finding = retired(cluster)  # None unless the cluster has left the store
        if departure_finding:
            # `of_shard` labels findings with the number of their shard.
            findings += of_shard(result.look.shard, [departure_finding])
        elif result.look.shard in newest.in_use():
            in_use.append((cluster, result))

    views = [view_of(cluster) for cluster, _ in in_use]
    is_moving = any(view and view.parcel for view in views)
    master_tokens = _master_tokens(in_use, newest)  # the copy that all shards should have
    for cluster, result in in_use:
        differences = list(
            _differences(cluster, result.token_ids, newest, master_tokens, is_moving)
        )
        # If a difference is a real problem, drop the shard's own finding that all is well.
        is_wrong = any(difference.wrong for difference in differences)
        for finding in result.findings:
            if not (is_wrong and finding.kind == "all_well"):
                findings.append(finding)
        findings += of_shard(cluster.look.shard, differences)
    return sorted(findings, key=_urgency)


def _urgency(finding: Finding) -> tuple[bool, bool, bool, int]:
    """Return a sort key: urgent problems (level NOW) first, then other problems, and then mere
    notes, which are not `wrong`. Within each of these, the kinds in LEADING come first, and then
    the shard's number decides."""
    is_lesser_problem = finding.wrong and KINDS[finding.kind].level != NOW
    return not finding.wrong, is_lesser_problem, finding.kind not in LEADING, finding.shard


class _Tokens(NamedTuple):
    """One shard's copy of the access tokens. `serial` is the highest serial number of a token.
    `ids` is None if the tokens could not be listed."""

    serial: int
    ids: set[int] | None

    def differs_from(self, other: _Tokens) -> bool:
        if self.serial != other.serial:
            return True
        return self.ids is not None and other.ids is not None and self.ids != other.ids


def _master_tokens(shards: list[tuple[ClusterView, Checked]], newest: ShardMap) -> _Tokens | None:
    """Return the ids and the highest serial number of the access tokens in their master copy.
    `shards` pairs each cluster with the result of its check.

    The master copy is on the shard that owns the pseudo-slot FIRST_SHARD. Return None if that shard
    has no leader, or if its own map and the newest one disagree on that owner."""
    for cluster, result in shards:
        view = view_of(cluster)
        if cluster.leader is None or view is None:
            continue
        if view.owns(FIRST_SHARD) and view.number == newest.owner_of(FIRST_SHARD):
            return _Tokens(view.token_serial, result.token_ids)
    return None


def _differences(
    now: ClusterView,
    ids: set[int] | None,
    newest: ShardMap,
    master: _Tokens | None,
    is_moving: bool,
) -> Iterator[Finding]:
    """Report how one shard differs from the newest map, and from the master copy of the tokens.
    `ids` are the ids of its own tokens. While any slots are moving, the maps may differ."""
    number = now.look.shard
    view = now.look.views.get(now.cluster_id)
    leader = now.leader
    listed = newest.shards[number - 1]
    if view is None or leader is None or view.is_restored:
        return
    # The map lists this cluster, but the cluster does not know yet that it is a shard.
    if not view.number and leader.cluster_id == listed.cluster_id:
        yield Finding("shard_needs_sync", "it has not joined the store yet", SYNC)
        return
    # Unlike the plain look-up above, `view_of` also checks the shard's number and the store's id.
    is_other_cluster = view_of(now) is None
    if is_other_cluster:
        yield Finding(
            "shard_replaced",
            f"{leader.address} belongs to a different cluster",
            "Start the shard's own nodes",
        )
        return

    outdated = []
    # The shard's map is outdated if it would learn anything from the newest one.
    if view.map.merged(newest, number) != view.map and not is_moving:
        outdated.append("map")
    actual = entry_of(leader)  # the cluster's current id and addresses
    if (listed.cluster_id, listed.addresses) != (actual.cluster_id, actual.addresses):
        outdated.append("addresses")
    # `token_serial` is the highest serial number of this shard's tokens.
    if master is not None and _Tokens(view.token_serial, ids).differs_from(master):
        outdated.append("tokens")
    if outdated:
        verb = "are"
        if outdated == ["map"]:
            verb = "is"
        yield Finding(
            "shard_needs_sync",
            f"its {' and '.join(outdated)} {verb} out of date",
            SYNC,
            wrong="tokens" in outdated,
        )
