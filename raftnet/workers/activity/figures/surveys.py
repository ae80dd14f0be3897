"""Reading the figures of worker pools, and the largest groups of a queue. Nothing is written.

*Figures* are the statistics that pools publish in keys. A *survey* is a request to a leader for the
names and ages of those keys, or for a queue's groups. A *gap* is a sentence about missing figures.
"""

from raftnet.client.calls import cluster, queues
from raftnet.client.calls.keylisting import list_keys
from raftnet.client.calls.operation import Question, Steps
from raftnet.client.calls.routing import LISTING_S, Router
from raftnet.client.calls.state import CallerState
from raftnet.errors import RaftnetError
from raftnet.wire import surveys
from raftnet.wire.frames import Kind
from raftnet.wire.slots import EVERY_SLOT, slot_of, subject_of_prefix
from raftnet.wire.statistics import Statistics, decode_statistics_reply
from raftnet.wire.surveys import Subject, Survey
from raftnet.workers.activity.figures.figureupdates import StoredValue, decode_records
from raftnet.workers.activity.figures.poolfigures import Figures


def _ask(leader: str, survey: Survey) -> Steps[Statistics]:
    """Send a survey to the leader at this address, and return its reply."""
    return (
        yield Question(
            Kind.SURVEY,
            surveys.encode_survey(survey),
            Kind.STATISTICS_REPLY,
            lambda _, body: decode_statistics_reply(body),
            leader,
        )
    )


def leader_of(caller: CallerState, queue: bytes) -> Steps[str]:
    """Return the address of the leader of a queue's shard."""
    yield queues.size(queue)  # updates the client's map if the queue has moved
    nodes = caller.client_state.routes.owner_of(slot_of(queue))
    leader = yield cluster.leader_status()._replace(nodes=nodes)
    return leader.address


def largest_groups(leader: str, queue: bytes) -> Steps[list[tuple[bytes, int]]]:
    """Return (group, number of messages) for a queue's largest groups, the largest first. `leader`
    is the address of the leader of the queue's shard."""
    reply = yield from _ask(leader, Survey(Subject.GROUPS, queue))
    return [(name, row["messages"] or 0) for name, row in reply.rows(surveys.GROUPS).items()]


def figures_at(leader: str, queue: bytes = b"") -> Steps[Figures]:
    """Return the figures of one queue, from the cluster whose leader has this address. With the
    default name b"", return those of all its queues."""
    reply = yield from _ask(leader, Survey(Subject.POOLS, queue))
    consumers = {name.decode(errors="replace") for name in reply.rows(surveys.CONSUMERS)}
    result = Figures([], consumers)
    # Each pool has a key QUEUE/raftnet.pools/ID. The survey has the version and age of each key,
    # but not its value. To read the values, list each folder QUEUE/raftnet.pools/ once.
    rows = reply.rows(surveys.POOLS)
    folders = dict.fromkeys(key[: key.rindex(b"/") + 1] for key in rows)
    for folder in folders:
        values = []
        listed_keys = yield from list_keys(folder)
        for key, version, value in listed_keys:
            row = rows.get(key)
            if not row:  # the survey has not reported this key
                continue
            age_ms = 0  # for a key that was written again after the survey
            if row["version"] == version:
                age_ms = row["age_ms"] or 0  # the type of a row allows None for any number
            values.append(StoredValue(key, value, age_ms / 1000))
        result.records += decode_records(values)
    if reply.numbers.get("full"):
        result.gaps.append("the nodes' memory or disk is full, so the figures may be out of date")
    if len(rows) >= surveys.ROWS_MAX:
        result.gaps.append(f"only the newest {len(rows):,} keys of pools were read")
    return result


def figures(caller: CallerState, names: list[bytes], timeout_s: float) -> Steps[Figures]:
    """Return the figures of the queues in `names`. If that is empty, return the figures of all
    shards that answer. `timeout_s` is the client's time limit."""
    result = Figures()
    routes = caller.client_state.routes
    for name in names:
        address = yield from leader_of(caller, name)
        queue_figures = yield from figures_at(address, name)
        result.add(queue_figures)
    if names:
        return result

    yield from Router(caller, timeout_s, timeout_s).find_map()
    if routes.map is None:  # an unsharded cluster
        leader = yield cluster.leader_status()
        return (yield from figures_at(leader.address))
    token_prefix = routes.home.grant.prefix  # the client may only use names that begin with this
    is_on_one_shard = subject_of_prefix(token_prefix) != EVERY_SLOT
    if is_on_one_shard:
        address = yield from leader_of(caller, token_prefix)
        return (yield from figures_at(address))
    for number in routes.map.in_use():
        try:
            # The negative `wait_s` shortens the time limit to LISTING_S.
            leader = yield cluster.leader_status()._replace(
                nodes=routes.nodes_of(number), wait_s=min(LISTING_S - timeout_s, 0.0)
            )
            shard_figures = yield from figures_at(leader.address)
            result.add(shard_figures)
        except RaftnetError as error:
            result.gaps.append(gap(number, error))
    return result


def gap(shard: int, problem: object) -> str:
    """Return the sentence that says why a shard's figures could not be read. `shard` is 0 for an
    unsharded cluster, and `problem` is an error or a text."""
    # A timeout has a short cause, such as "no leader", in its attribute `problem`.
    reason = getattr(problem, "problem", "") or problem
    if shard:
        return f"the figures of shard {shard} are missing: {reason}"
    return f"the figures are missing: {reason}"
