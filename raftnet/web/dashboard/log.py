"""The logs of all nodes side by side, the newest entry first.

Entries are read in batches from each node's own log, at most a few megabytes per response. They are
decoded and compared in a thread, so that the event loop is not blocked.
"""

import asyncio
from collections import Counter

from raftnet.client.aio.client import AsyncClient
from raftnet.errors import RaftnetError
from raftnet.raft.entry import Entry
from raftnet.report.entries import entry_commands
from raftnet.report.jsonforms import Object
from raftnet.web.dashboard.stream import Stream
from raftnet.web.http.messages import Problem
from raftnet.wire.text.describevalues import MESSAGE_BYTES_SHOWN, MESSAGES_SHOWN

Logs = dict[str, dict[int, Entry]]  # by address and index
_FIRST_BATCH = 16  # entries; each further batch is twice as large
_BATCH_MAX = 256
_BYTES_MAX = 2_000_000  # approximate limit on the bytes read from all nodes for one response
_SEARCHED_MAX = 5_000  # the most entries that are examined for one response
_LINES_MAX = 20  # shown per entry
_SEARCH_LIMITS_HINT = (
    f"The search covers only the first {MESSAGE_BYTES_SHOWN} bytes of each message "
    f"or value, and the first {MESSAGES_SHOWN} messages or operations of each command."
)


async def read_logs(
    stream: Stream, client: AsyncClient, before: int | None, limit: int, find: str, node: str | None
) -> Object:
    """Return up to `limit` entries that contain `find`, below index `before` or from the newest.
    `node` selects a single node's log. In the result, `more` is the `before` of the next page, or
    null. Raises Problem if no node answers."""
    report = await stream.newest()  # the dashboard's latest poll of the nodes
    statuses = report.look.answered.values()
    applied_indexes = {
        status.address: status.applied_index
        for status in statuses
        if node in (None, status.address)
    }
    _require_nodes(applied_indexes, node)
    members = {member.address for member in report.view.members if node in (None, member.address)}

    # Read backwards, one batch at a time. Each batch has the indexes in range(first, end).
    rows: list[Object] = []
    end = min(before or 2**63, max(applied_indexes.values()) + 1)  # 2**63: no upper bound
    batch_size = _FIRST_BATCH
    bytes_read = 0
    examined_count = 0
    has_more = end > 1  # whether a node may still have entries below `end`
    is_compacted = False  # whether the nodes' logs begin after the entry 1
    while (
        has_more
        and len(rows) < limit
        and bytes_read < _BYTES_MAX
        and examined_count < _SEARCHED_MAX
    ):
        first = max(1, end - batch_size)
        logs = await _fetch_entries(client, applied_indexes, first, end)
        applied_indexes = {address: applied_indexes[address] for address in logs}
        _require_nodes(applied_indexes, node)
        for log in logs.values():
            bytes_read += sum(len(entry.data) for entry in log.values())
        matches = await asyncio.to_thread(_compare, logs, applied_indexes, first, end, find)
        taken = matches[: limit - len(rows)]
        rows += taken
        examined_count += end - first
        if len(taken) < len(matches):  # the page is full, so the next one starts in this batch
            end = taken[-1]["index"]
        else:
            end = first
            is_compacted = first <= max(applied_indexes.values()) and not any(
                first in log for log in logs.values()
            )
        has_more = end > 1 and not is_compacted
        batch_size = min(2 * batch_size, _BATCH_MAX)

    document: Object = {
        "entries": rows,
        "node": node or "",
        "silent": sorted(members - set(applied_indexes)),
        "more": end if has_more else None,
        "is_compacted": is_compacted,
    }
    if find:
        document["searched"] = _SEARCH_LIMITS_HINT
    return document


def _require_nodes(applied_indexes: dict[str, int], node: str | None) -> None:
    """Raise Problem if no node has answered. `node` is the selected node, if there is one."""
    if not applied_indexes:
        problem = f"{node} is unreachable" if node else "No node is reachable"
        raise Problem(503, f"{problem}. Retrying automatically.")


async def _fetch_entries(
    client: AsyncClient, applied_indexes: dict[str, int], first: int, end: int
) -> Logs:
    """Fetch the entries in range(first, end) that each node still has. The nodes are the keys of
    `applied_indexes`. A node whose request fails is left out of the result."""

    async def ask(address: str) -> dict[int, Entry] | None:
        if applied_indexes[address] < first:
            return {}
        try:
            return {
                entry.index: entry
                async for entry in client.log(first, end - first, address)
                if entry.index < end
            }
        except RaftnetError:
            return None

    logs = await asyncio.gather(*map(ask, applied_indexes))
    pairs = zip(applied_indexes, logs, strict=True)
    return {address: log for address, log in pairs if log is not None}


def _compare(
    logs: Logs, applied_indexes: dict[str, int], first: int, end: int, find: str
) -> list[Object]:
    """Return a row for each index in range(first, end) whose entry contains `find`, the newest
    first. A row shows the entry that most nodes have. `absent` lists the nodes whose logs end
    before the index, and `others` the entries that differ."""
    rows = []
    # A node that has compacted these entries returns none of them, but does not lag.
    last_indexes = {
        address: max(log, default=applied_indexes[address]) for address, log in logs.items()
    }
    for index in range(end - 1, first - 1, -1):
        entries = {address: log[index] for address, log in logs.items() if index in log}
        if not entries:
            continue
        data_counts = Counter(entry.data for entry in entries.values())
        usual_data, *other_data = [data for data, _ in data_counts.most_common()]
        entry = next(entry for entry in entries.values() if entry.data == usual_data)
        lines = entry_commands(entry, readable=True)
        matching_lines = [line for line in lines if find.casefold() in line.casefold()]
        if not matching_lines:
            continue
        rows.append(
            {
                "index": index,
                "term": entry.term,
                "lines": _shortened(lines, matching_lines),
                "absent": sorted(address for address in logs if last_indexes[address] < index),
                "others": [_variant_object(data, entries) for data in other_data],
            }
        )
    return rows


def _variant_object(data: bytes, entries: dict[str, Entry]) -> Object:
    """Describe an entry that some nodes have instead of the most common one. `data` is its content,
    and `entries` has each node's entry at that index, by address."""
    nodes = sorted(address for address, entry in entries.items() if entry.data == data)
    entry = entries[nodes[0]]
    lines = entry_commands(entry, readable=True)
    return {
        "nodes": nodes,
        "term": entry.term,
        "lines": _shortened(lines, lines),
    }


def _shortened(lines: list[str], matching_lines: list[str]) -> list[str]:
    """Return the lines. If they are too many, return the first that match the search, followed by
    a count of the others."""
    if len(lines) <= _LINES_MAX:
        return lines
    shown = matching_lines[:_LINES_MAX]
    return [*shown, f"and {len(lines) - len(shown):,} more"]
