"""The data of the Log view, for nodes whose logs differ."""

import unittest
from types import SimpleNamespace
from unittest import mock

from raftnet.errors import RaftnetError
from raftnet.raft.entry import EntryKind, encode_entry
from raftnet.web.dashboard import log
from raftnet.web.http.messages import Problem


def entries(first, last, term=1):
    return [encode_entry(index, term, EntryKind.EMPTY, b"") for index in range(first, last + 1)]


async def read(logs, before=None, find="", failing=()):
    """Return a page of 100 entries. The `failing` nodes have answered the poll, and then fail."""

    async def read_log(first, count, address):
        if address in failing:
            raise RaftnetError("no reply")
        for entry in [entry for entry in logs[address] if entry.index >= first][:count]:
            yield entry

    statuses = {
        address: SimpleNamespace(address=address, applied_index=kept[-1].index)
        for address, kept in logs.items()
    }
    report = mock.Mock(**{"look.answered": statuses, "view.members": statuses.values()})
    stream = mock.Mock(newest=mock.AsyncMock(return_value=report))
    return await log.read_logs(stream, mock.Mock(log=read_log), before, 100, find, None)


class LogTest(unittest.IsolatedAsyncioTestCase):
    async def test_differing_entries_are_marked(self):
        same, other = entries(1, 3), entries(1, 2) + entries(3, 3, term=2)
        page = await read({"a:1": same, "b:1": same, "c:1": other, "d:1": entries(1, 1)})
        found = page["entries"]
        self.assertEqual(
            [(each["index"], each["term"], each["absent"]) for each in found],
            [(3, 1, ["d:1"]), (2, 1, ["d:1"]), (1, 1, [])],
        )
        marked = {"nodes": ["c:1"], "term": 2, "lines": ["a new leader starts term 2"]}
        self.assertEqual([each["others"] for each in found], [[marked], [], []])
        self.assertEqual((page["more"], page["is_compacted"]), (None, False))

    async def test_a_node_that_has_compacted_its_log_does_not_lag(self):
        logs = {"a:1": entries(51, 200), "b:1": entries(190, 200)}
        newer = await read(logs)
        older = await read(logs, newer["more"])
        found = newer["entries"] + older["entries"]
        self.assertEqual([each["index"] for each in found], list(range(200, 50, -1)))
        self.assertEqual([each for each in found if each["absent"]], [])
        self.assertEqual((older["more"], older["is_compacted"]), (None, True))

    async def test_a_failed_request_is_neither_a_lag_nor_an_empty_log(self):
        logs = {"a:1": entries(1, 2), "b:1": entries(1, 2)}
        page = await read(logs, failing=["b:1"])
        self.assertEqual(page["silent"], ["b:1"])
        self.assertEqual([each["absent"] for each in page["entries"]], [[], []])
        with self.assertRaises(Problem):
            await read(logs, failing=list(logs))

    async def test_a_long_entry_shows_the_command_that_matches(self):
        lines = [f"put k{number}" for number in range(50)]
        with mock.patch.object(log, "entry_commands", return_value=lines):
            page = await read({"a:1": entries(1, 1)}, find="K49")
        self.assertEqual(page["entries"][0]["lines"], ["put k49", "and 49 more"])


if __name__ == "__main__":
    unittest.main()
