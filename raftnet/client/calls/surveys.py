"""Reading the figures of worker pools, and the largest groups of a queue. Nothing is written."""

from raftnet.client.calls import cluster, queues
from raftnet.client.calls.keylisting import list_keys
from raftnet.client.calls.routing import LISTING_S, Router
from raftnet.client.calls.state import CallerState
from raftnet.client.calls.steps import Question, Steps
from raftnet.client.values.figureupdates import StoredValue, decode_records
from raftnet.client.values.poolfigures import Figures
from raftnet.errors import ErrorCode, RaftnetError, RefusedError
from raftnet.wire import surveys
from raftnet.wire.frames import Kind
from raftnet.wire.slots import EVERY_SLOT, slot_of, subject_of_prefix
from raftnet.wire.statistics import Statistics, decode_statistics_reply
from raftnet.wire.surveys import Subject, Survey


def _ask(leader: str, survey: Survey) -> Steps[Statistics]:
    try:
        return (
            yield Question(
                Kind.SURVEY,
                surveys.encode_survey(survey),
                Kind.STATISTICS_REPLY,
                lambda _, body: decode_statistics_reply(body),
                leader,
            )
        )
    except RefusedError as error:
        if error.code != ErrorCode.UNKNOWN_KIND and "does not know frame kind" not in str(error):
            raise
        raise RefusedError(
            ErrorCode.UNKNOWN_KIND,
            f"the leader {leader} is too old to report "
            "tasks and groups: upgrade raftnet on all nodes",
        ) from error


def leader_of(caller: CallerState, queue: bytes) -> Steps[str]:
    """Return the address of the leader of a queue's shard."""
    yield queues.size(queue)  # follows a move
    nodes = caller.client_state.routes.owner_of(slot_of(queue))
    return (yield cluster.leader_status()._replace(nodes=nodes)).address


def largest_groups(leader: str, queue: bytes) -> Steps[list[tuple[bytes, int]]]:
    """Return groups with their numbers of messages, the largest first."""
    told = yield from _ask(leader, Survey(Subject.GROUPS, queue))
    return [(name, row["messages"] or 0) for name, row in told.rows(surveys.GROUPS).items()]


def figures_at(leader: str, queue: bytes = b"") -> Steps[Figures]:
    """Return the figures of one queue, or of all queues of this leader's cluster."""
    told = yield from _ask(leader, Survey(Subject.POOLS, queue))
    found = Figures([], {name.decode(errors="replace") for name in told.rows(surveys.CONSUMERS)})
    rows = told.rows(surveys.POOLS)
    for folder in dict.fromkeys(key[: key.rindex(b"/") + 1] for key in rows):
        values = []
        for key, version, value in (yield from list_keys(folder)):
            if row := rows.get(key):
                age_ms = row["age_ms"] or 0 if row["version"] == version else 0
                values.append(StoredValue(key, value, age_ms / 1000))
        found.records += decode_records(values)
    if told.numbers.get("full"):
        found.gaps.append("the nodes' memory or disk is full, so the figures may be out of date")
    if len(rows) >= surveys.ROWS_MAX:
        found.gaps.append(f"only the newest {len(rows):,} keys of pools were read")
    return found


def figures(caller: CallerState, names: list[bytes], timeout_s: float) -> Steps[Figures]:
    """Return the figures of these queues. Without any, return those of all shards that answer."""
    found, routes = Figures(), caller.client_state.routes
    for name in names:
        found.add((yield from figures_at((yield from leader_of(caller, name)), name)))
    if names:
        return found
    yield from Router(caller, timeout_s, timeout_s).find_map()
    if routes.map is None:
        return (yield from figures_at((yield cluster.leader_status()).address))
    if subject_of_prefix(prefix := routes.home.grant.prefix) != EVERY_SLOT:
        return (yield from figures_at((yield from leader_of(caller, prefix))))
    for number in routes.map.in_use():
        try:
            leader = yield cluster.leader_status()._replace(
                nodes=routes.nodes_of(number), wait_s=min(LISTING_S - timeout_s, 0.0)
            )
            found.add((yield from figures_at(leader.address)))
        except RaftnetError as error:
            found.gaps.append(gap(number, error))
    return found


def gap(shard: int, problem: object) -> str:
    """Return the sentence for a shard, or with 0 a cluster, whose figures could not be read."""
    return (
        f"the figures{f' of shard {shard}' if shard else ''} are missing: "
        f"{getattr(problem, 'problem', '') or problem}"
    )
