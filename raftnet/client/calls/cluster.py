"""Operations on the cluster: status, statistics and the log."""

from raftnet.client.calls.state import CallerState
from raftnet.client.calls.steps import Items, ItemSteps, Question, Steps
from raftnet.client.values.arguments import (
    checked_address,
    checked_integer,
    checked_limit,
)
from raftnet.client.values.statistics import encode_question
from raftnet.errors import ErrorCode, RefusedError
from raftnet.raft.entry import Entry, decode_entries
from raftnet.wire import requests
from raftnet.wire.frames import Kind
from raftnet.wire.requests import NodeStatus
from raftnet.wire.statistics import QueueStatistics, Statistics, decode_statistics_reply

LOG_PAGE = 10_000


def status(address: str) -> Question[NodeStatus]:
    """Ask the node at `address` for its status."""
    if address is not None:
        checked_address(address, "address")

    def read(caller: CallerState, body: bytes) -> NodeStatus:
        found = requests.decode_status(body)
        nodes = caller.client_state.nodes
        nodes.reached(nodes.way_to(address), found.address)
        nodes.learn_from(found)
        return found

    return Question(Kind.STATUS, b"", Kind.STATUS_REPLY, read, address)


def leader_status() -> Question[NodeStatus]:
    """Ask the leader for its status, and remember the members that it reports."""

    def read(caller: CallerState, body: bytes) -> NodeStatus:
        found = requests.decode_status(body)
        caller.known_members = [member.address for member in found.members]
        caller.client_state.nodes.learn_from(found)
        return found

    return Question(Kind.STATUS, b"", Kind.STATUS_REPLY, read, of_leader=True)


def statistics(
    address: str | None,
    queues: int,
    order: str,
    prefix: str | bytes,
    part: str | bytes,
    has_ready: bool,
    after: QueueStatistics | None,
    fold_dead: bool = False,
) -> Steps[Statistics]:
    """Ask the node at `address`, or the leader, for its statistics."""
    question = encode_question(queues, order, prefix, part, has_ready, after, fold_dead)
    if address is None:
        address = (yield leader_status()).address
    checked_address(address, "address")
    try:
        return (
            yield Question(
                Kind.STATISTICS,
                question,
                Kind.STATISTICS_REPLY,
                lambda _, body: decode_statistics_reply(body),
                address,
            )
        )
    except RefusedError as error:
        if error.code != ErrorCode.UNKNOWN_KIND:
            raise
        raise RefusedError(
            error.code,
            f"{address} runs a version of raftnet that has no statistics: upgrade that node",
            error.leader,
        ) from error


def log(from_index: int, limit: int | None, local: str | None) -> ItemSteps:
    """Yield Items of committed entries, page by page, up to the commit index at the start."""
    checked_integer(from_index, "from_index")
    limit = checked_limit(limit)
    if local is not None:
        checked_address(local, "local")
    end = None
    while limit is None or limit > 0:
        body = requests.encode_log(
            local is not None, from_index, LOG_PAGE if limit is None else min(limit, LOG_PAGE)
        )
        commit_index, next_index, entries = yield Question(
            Kind.LOG, body, Kind.LOG_REPLY, read_log, local
        )
        end = commit_index if end is None else end
        yield Items([entry for entry in entries if entry.index <= end])
        if next_index > end or next_index <= from_index:
            return
        from_index = next_index
        limit = None if limit is None else limit - len(entries)


def read_log(caller: CallerState, body: bytes) -> tuple[int, int, list[Entry]]:
    """Return (commit index, next index, entries) from a LOG_REPLY."""
    _, commit_index, next_index, count, offset = requests.decode_log_reply(body)
    return commit_index, next_index, decode_entries(body, offset, count)
