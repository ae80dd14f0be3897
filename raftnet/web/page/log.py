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
from raftnet.web.http.messages import Problem
from raftnet.web.page.stream import Stream
from raftnet.wire.text.describevalues import MESSAGE_BYTES_SHOWN, MESSAGES_SHOWN

Logs = dict[str, dict[int, Entry]]  # by address and index
_FIRST_BATCH = 16  # entries; each further batch is twice as large
_BATCH_MAX = 256
_BYTES_MAX = 2_000_000  # approximate limit on the bytes read from all nodes for one response
_SEARCHED_MAX = 5_000  # the most entries that are examined for one response
_LINES_MAX = 20  # shown per entry
_SEARCH_LIMITS_HINT = (
    f"The search covers only the first {MESSAGE_BYTES_SHOWN} bytes of each message "
    f"or value, and the first {MESSAGES_SHOWN} messages of each command."
)


async def read_logs(
    stream: Stream, client: AsyncClient, before: int | None, limit: int, find: str, node: str | None
) -> Object:
    """Return up to `limit` entries that contain `find`, below index `before` or from the newest.
    `node` selects a single node's log. In the result, `before` is the index to continue from, or
    null. Raises Problem if no node answers."""
    report = await stream.newest()  # the dashboard's latest poll of the nodes
    statuses = report.look.answered.values()
    commit_indexes = {
        status.address: status.commit_index for status in statuses if node in (None, status.address)
    }
    if not commit_indexes:
        problem = "No node is reachable"
        if node:
            problem = f"{node} is unreachable"
        raise Problem(503, f"{problem}. Retrying automatically.")
    members = {member.address for member in report.view.members if node in (None, member.address)}
    silent_members = sorted(members - set(commit_indexes))  # they did not answer the poll

    # Read backwards, one batch at a time. Each batch has the indexes in range(first, end).
    rows: list[Object] = []
    end = min(before or 2**63, max(commit_indexes.values()) + 1)  # 2**63: no upper bound
    batch_size = _FIRST_BATCH
    bytes_read = 0
    examined_count = 0
    has_more = end > 1  # whether a node may still have entries below `end`
    while (
        has_more
        and len(rows) < limit
        and bytes_read < _BYTES_MAX
        and examined_count < _SEARCHED_MAX
    ):
        first = max(1, end - batch_size)
        logs = await _fetch_entries(client, commit_indexes, first, end)
        for log in logs.values():
            bytes_read += sum(len(entry.data) for entry in log.values())
        matches = await asyncio.to_thread(_compare, logs, first, end, find)  # the matching rows
        taken = matches[: limit - len(rows)]
        rows += taken
        examined_count += end - first
        if len(taken) < len(matches):  # the page is full, so the next one starts in this batch
            end = taken[-1]["index"]
        else:
            end = first
        has_more = end > 1 and any(logs.values())
        batch_size = min(2 * batch_size, _BATCH_MAX)

    document: Object = {"entries": rows, "silent": silent_members, "before": None}
    if has_more:
        document["before"] = end
    if find:
        document["searched"] = _SEARCH_LIMITS_HINT
    return document


async def _fetch_entries(
    client: AsyncClient, commit_indexes: dict[str, int], first: int, end: int
) -> Logs:
    """Fetch the entries in range(first, end) that each node still has. The nodes are the keys of
    `commit_indexes`. A node whose request fails has no entries in the result."""

    async def ask(address: str) -> dict[int, Entry]:
        if commit_indexes[address] < first:
            return {}
        try:
            return {
                entry.index: entry
                async for entry in client.log(first, end - first, address)
                if entry.index < end
            }
        except RaftnetError:
            return {}

    logs = await asyncio.gather(*map(ask, commit_indexes))
    return dict(zip(commit_indexes, logs, strict=True))


def _compare(logs: Logs, first: int, end: int, find: str) -> list[Object]:
    """Return a row for each index in range(first, end) whose entry contains `find`, the newest
    first. A row shows the entry that most nodes have. `absent` lists the nodes whose logs end
    before the index, and `others` the entries that differ."""
    rows = []
    last_indexes = {address: max(log, default=0) for address, log in logs.items()}
    for index in range(end - 1, first - 1, -1):
        entries = {address: log[index] for address, log in logs.items() if index in log}
        if not entries:
            continue
        data_counts = Counter(entry.data for entry in entries.values())
        usual_data, *other_data = [data for data, _ in data_counts.most_common()]
        entry = next(entry for entry in entries.values() if entry.data == usual_data)
        lines = entry_commands(entry, readable=True)
        if find and not any(find.casefold() in line.casefold() for line in lines):
            continue
        rows.append(
            {
                "index": index,
                "term": entry.term,
                "lines": _shortened(lines),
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
    return {
        "nodes": nodes,
        "term": entry.term,
        "lines": _shortened(entry_commands(entry, readable=True)),
    }


def _shortened(lines: list[str]) -> list[str]:
    """Return the first _LINES_MAX lines, followed by a count of any that are left out."""
    omitted = len(lines) - _LINES_MAX
    if omitted > 0:
        return [*lines[:_LINES_MAX], f"and {omitted:,} more"]
    return lines
