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
_FIRST_ASKED = 16
_ASKED_MAX = 256
_BYTES_MAX = 2_000_000  # approximate limit on the bytes read from all nodes for one response
_SEARCHED_MAX = 5_000  # entries
_LINES_MAX = 20  # shown per entry
_SEARCHED_TEXT = (
    f"The search covers only the first {MESSAGE_BYTES_SHOWN} bytes of each message "
    f"or value, and the first {MESSAGES_SHOWN} messages of each command."
)


async def read_logs(
    stream: Stream, client: AsyncClient, before: int | None, limit: int, find: str, node: str | None
) -> Object:
    """Return up to `limit` entries that contain `find`, below index `before` or from the newest.
    `node` selects a single node's log. In the result, `before` is the index to continue from, or
    null. Raises Problem if no node answers."""
    report = await stream.newest()
    commits = {
        status.address: status.commit_index
        for status in report.look.answered.values()
        if node in (None, status.address)
    }
    if not commits:
        who = f"{node} is unreachable" if node else "No node is reachable"
        raise Problem(503, f"{who}. Retrying automatically.")
    found: list[Object] = []
    end = min(before or 2**63, max(commits.values()) + 1)
    asked, size, searched = _FIRST_ASKED, 0, 0
    silent = sorted(
        {member.address for member in report.view.members if node in (None, member.address)}
        - set(commits)
    )
    is_held = True
    while (
        end > 1
        and is_held
        and len(found) < limit
        and (size < _BYTES_MAX and searched < _SEARCHED_MAX)
    ):
        first = max(1, end - asked)
        logs = await _ask(client, commits, first, end)
        size += sum(len(entry.data) for log in logs.values() for entry in log.values())
        entries = await asyncio.to_thread(_compare, logs, first, end, find)
        is_held = any(logs.values())
        taken = entries[: limit - len(found)]
        found += taken
        searched += end - first
        end = taken[-1]["index"] if len(taken) < len(entries) else first
        asked = min(2 * asked, _ASKED_MAX)
    document = {"entries": found, "silent": silent, "before": end if end > 1 and is_held else None}
    if find:
        document["searched"] = _SEARCHED_TEXT
    return document


async def _ask(client: AsyncClient, commits: dict[str, int], first: int, end: int) -> Logs:
    """Fetch the entries in range(first, end) that each node still has."""

    async def ask(address: str) -> dict[int, Entry]:
        if commits[address] < first:
            return {}
        try:
            return {
                entry.index: entry
                async for entry in client.log(first, end - first, address)
                if entry.index < end
            }
        except RaftnetError:
            return {}

    return dict(zip(commits, await asyncio.gather(*map(ask, commits)), strict=True))


def _compare(logs: Logs, first: int, end: int, find: str) -> list[Object]:
    """Return the most common entry at each index, newest first, with nodes that differ or lag."""
    found = []
    last = {address: max(log, default=0) for address, log in logs.items()}
    for index in range(end - 1, first - 1, -1):
        entries = {address: log[index] for address, log in logs.items() if index in log}
        if not entries:
            continue
        (usual, _), *others = Counter(entry.data for entry in entries.values()).most_common()
        entry = next(entry for entry in entries.values() if entry.data == usual)
        lines = entry_commands(entry, readable=True)
        if find and not any(find.casefold() in line.casefold() for line in lines):
            continue
        found.append(
            {
                "index": index,
                "term": entry.term,
                "lines": _some(lines),
                "absent": sorted(address for address in logs if last[address] < index),
                "others": [_other(data, entries) for data, _ in others],
            }
        )
    return found


def _other(data: bytes, entries: dict[str, Entry]) -> Object:
    """Describe an entry that some nodes have instead of the most common one."""
    nodes = sorted(address for address, entry in entries.items() if entry.data == data)
    entry = entries[nodes[0]]
    return {
        "nodes": nodes,
        "term": entry.term,
        "lines": _some(entry_commands(entry, readable=True)),
    }


def _some(lines: list[str]) -> list[str]:
    more = len(lines) - _LINES_MAX
    return [*lines[:_LINES_MAX], f"and {more:,} more"] if more > 0 else lines
