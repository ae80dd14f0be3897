"""`stats` and Client.statistics; also where some nodes are too old to answer."""

import io
import json
import unittest

from raftnet.client import Client, MalformedError, RefusedError
from raftnet.errors import ErrorCode
from raftnet.node.serving.queuepages import QueuePage
from raftnet.wire.durations import Durations
from raftnet.wire.frames import Kind
from raftnet.wire.statistics import (
    NOT_KNOWN,
    Limit,
    Statistics,
    Table,
    decode_statistics,
    encode_statistics_reply,
)
from tests.cli.commandlines import CommandLineCase
from tests.support.fakenode import FakeNode

PAGE = 2  # queues in one answer
AGE_MS = 90_000  # of all messages
SESSIONS = Limit("sessions_max", 95, 100)


def answer(node: FakeNode, *limits: Limit) -> None:
    """Let a node that is played tell of its cluster's queues, and of these limits."""
    times = Durations(1_000)
    times.count, times.total = 200, 100

    def statistics(body: bytes) -> tuple[int, bytes]:
        asked, machine = decode_statistics(body), node.cluster.machine
        tables = []
        if asked.limit:
            page = QueuePage(asked, min(asked.limit, PAGE), machine.time_ms + AGE_MS)
            with node.cluster.lock:
                while page.go_on(machine):
                    pass
                tables = page.tables(machine)
        return Kind.STATISTICS_REPLY, encode_statistics_reply(
            Statistics(
                node.address,
                "9",
                [
                    Table(
                        "numbers",
                        ["value"],
                        [
                            (b"term", [3]),
                            (b"voted_for", [7]),
                            (b"uptime_ms", [7_261_234]),
                            (b"unix_ms", [90_000_000]),
                        ],
                    ),
                    Table(
                        "limits",
                        ["used", "maximum"],
                        [(limit.name.encode(), limit[1:]) for limit in limits],
                    ),
                    Table("peers", ["node_id", "lag", "newer"], [(b"h:2", [255, NOT_KNOWN, 1])]),
                    Table(
                        "durations",
                        ["count", "total_us", "up_to_2_ms"],
                        [(b"commit", times.numbers()[:3])],
                    ),
                    Table("newer", ["x"], [(b"y", [1])]),
                    *tables,
                ],
            )
        )

    node.handlers[Kind.STATISTICS] = statistics


class BehindTest(CommandLineCase):
    def test_a_terminal_and_json_show_it_but_the_piped_tables_keep_their_columns(self):
        answer(self.leader)
        self.run_words("enqueue", "x")
        self.assertNotIn("BEHIND", self.run_on_terminal("stats")[1])
        self.run_words("enqueue", "--group", "g", "a", "b", "c", "d")
        self.assertRegex(
            self.run_on_terminal("stats")[1],
            r"BEHIND +ALL BYTES\ndefault +2 +2 .* 3 +5\n\(total\) .* 3 +5\n",
        )
        released, _, added = self.run_words("stats")[1].rpartition("\n\n")
        self.assertNotIn("BEHIND", released)
        self.assertRegex(added, r"^QUEUE +BEHIND +ALL BYTES\ndefault +3 +5\n")
        self.assertEqual(json.loads(self.run_words("stats", "--json")[1])["queues"][0]["behind"], 3)


class StatsTest(CommandLineCase):
    """A leader that tells statistics, and a follower that is too old."""

    def setUp(self):
        super().setUp()
        answer(self.leader, SESSIONS)
        for queue, count in (("a", 1), ("b", 3), ("c", 2), ("c d", 5), ("e", 4)):
            self.run_words("enqueue", "-q", queue, *["x"] * count)

    def test_in_a_pipe(self):
        self.run_words("dequeue", "-q", "a")
        status, out, err = self.run_words("stats", "-n", "3")
        self.assertEqual((status, err), (0, ""))
        lines = [line.split() for line in out.splitlines()]
        age = ["1", "min", "30", "s"]
        self.assertEqual(
            lines[:11],
            [
                [
                    "QUEUE",
                    "READY",
                    "BYTES",
                    "LEASED",
                    "DELAYED",
                    "WAITING",
                    "DEAD",
                    "LETTERS",
                    "OLDEST",
                ],
                ['"c', 'd"', "5", "5", "0", "0", "0", "0", *age],
                ["e", "4", "4", "0", "0", "0", "0", *age],
                ["b", "3", "3", "0", "0", "0", "0", *age],
                ["(5", "in", "all)", "14", "14", "0", "0", "0"],
                [],
                [
                    "QUEUE",
                    "ENQUEUED",
                    "DELIVERED",
                    "ACKNOWLEDGED",
                    "RETURNED",
                    "DEAD-LETTERED",
                    "DROPPED",
                ],
                ['"c', 'd"', "5", "0", "0", "0", "0", "0"],
                ["e", "4", "0", "0", "0", "0", "0"],
                ["b", "3", "0", "0", "0", "0", "0"],
                ["(5", "in", "all)", "15", "1", "1", "0", "0", "0"],
            ],
        )
        for line in (
            "sessions_max 95 100 95",
            "h:2 - - - - -",
            "commit 200 0.50 ms 2 ms",
            "term 3",
            "voted_for 0000000000000007",
            "uptime_ms 7261234",
        ):
            self.assertIn(line.split(), lines)
        self.assertEqual(self.run_words("stats", "-n", "3", "--all"), (0, out, ""))
        self.assertEqual(
            self.run_words("--json", "stats", "--all"), self.run_words("--json", "stats")
        )

    def test_a_terminal_gets_the_queues(self):
        answer(self.leader, Limit("keys_max", 90, 100))
        self.run_words("enqueue", "-q", "orders.confirmation", *["x" * 1024] * 1536)
        self.assertEqual(
            self.run_on_terminal("-s", self.leader.address, "stats", "-n2"),
            (
                0,
                """\
QUEUE                READY  BYTES  LEASED  DELAYED  WAITING  DEAD  OLDEST
orders.confirmation  1,536  1.5M   0       0        0        0     1m30s
"c d"                5      5      0       0        0        0     1m30s
(total)              1,551  1.5M   0       0        0

Showing 2 of 6 queues. Use -n all to show them all.
Use --all to show message totals, limits, members, latencies and counters.
""",
            ),
        )

    def test_a_terminal_gets_the_column_that_it_is_sorted_by(self):
        self.assertIn(
            "\nQUEUE    ENQUEUED  DELIVERED  ACKED  RETURNED  DEAD  DROPPED\n",
            self.run_on_terminal("stats", "--sort", "enqueued")[1],
        )

    def test_a_redirected_stderr_changes_nothing(self):
        words = ("-s", self.leader.address, "stats")
        self.assertEqual(
            self.run_on_terminal(*words, stderr=io.StringIO()), self.run_on_terminal(*words)
        )

    def test_a_terminal_is_warned_of_limits_that_are_nearly_reached(self):
        for used, more in ((74, []), (75, ["warning: memory is 75 % used (75M of 100M)"])):
            answer(self.leader, SESSIONS, Limit("memory", used << 20, 100 << 20))
            lines = self.run_on_terminal("stats")[1].splitlines()
            self.assertEqual(
                [line.removesuffix("; run `why` for advice") for line in lines if "%" in line],
                ["warning: sessions_max is 95 % used (95 of 100)", *more],
            )

    def test_a_terminal_gets_the_rest_with_all(self):
        answer(self.leader, Limit("buffer_bytes_max", 512, 64 << 20), Limit("keys_max", 1, 10**6))
        out = self.run_on_terminal("stats", "--all")[1]
        lines = [" ".join(line.split()) for line in out.splitlines()]
        self.assertEqual(
            lines[lines.index("(total) 15 0 0 0 0 0") + 2 :],
            [
                "LIMIT USED MAXIMUM PERCENT",
                "buffer_bytes_max 512 64M 0",
                "keys_max 1 1,000,000 0",
                "",
                "MEMBER MATCH NEXT LAG LAST SEEN RTT",
                "h:2 - - - - -",
                "",
                "LATENCY COUNT AVERAGE 99 % WITHIN",
                "commit 200 0.50 ms 2 ms",
                "",
                "COUNTER VALUE",
                "term 3",
                "voted_for 0000000000000007",
                "uptime 2h1m",
                "clock 1970-01-02T01:00:00Z",
            ],
        )

    def test_all_queues_come_page_after_page(self):
        for words, names in (
            ([], ["c d", "e", "b", "c", "a"]),
            (["--sort", "name"], ["a", "b", "c", "c d", "e"]),
            (["--find", " "], ["c d"]),
            (["--prefix", "c"], ["c d", "c"]),
            (["--prefix", "x"], []),
        ):
            with self.subTest(words):
                found = json.loads(self.run_words("--json", "stats", "-n", "all", *words)[1])
                self.assertEqual([queue["queue"] for queue in found["queues"]], names)
                self.assertEqual(found["all_queues"]["queues"], len(names))
        self.assertEqual(found["limits"], {"sessions_max": {"used": 95, "maximum": 100}})
        self.assertEqual(
            found["peers"], {"h:2": {"node_id": "00000000000000ff", "lag": None, "newer": 1}}
        )
        self.assertEqual((found["newer"], found["numbers"]["term"]), ({"y": {"x": 1}}, 3))

    def test_the_library(self):
        with Client([self.follower.address]) as client:
            found = client.statistics(queues=9, order="ready_bytes", has_ready=True)
            self.assertEqual(
                [(queue.name, queue.ready) for queue in found.queues], [("c d", 5), ("e", 4)]
            )
            more = client.statistics(self.leader.address, 1, "ready_bytes", after=found.queues[-1])
            self.assertEqual(more.queues[0].name, "b")
            (peer,) = found.peers
            self.assertEqual((peer.address, peer.node_id, peer.lag), ("h:2", 255, None))
            self.assertEqual((found.limits, found.version), ([SESSIONS], "9"))
            for wrong in ({"order": "weight"}, {"queues": -1}, {"part": "x" * 256}):
                with self.assertRaises(MalformedError):
                    client.statistics(**wrong)
            with self.assertRaises(RefusedError) as raised:
                client.statistics(self.follower.address)
            self.assertEqual(raised.exception.code, ErrorCode.UNKNOWN_KIND)


if __name__ == "__main__":
    unittest.main()
