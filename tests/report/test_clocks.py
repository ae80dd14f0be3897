"""What `why` says about clocks and expiring tokens, on nodes without sockets."""

from types import SimpleNamespace

from raftnet.report import why
from raftnet.report.clusterview import Look
from raftnet.wire import statistics, tokens
from raftnet.wire.frames import Kind
from tests.security.tokennodes import HOUR_MS, ROOT, TokenCase

NOW_S, DAY_MS = 1_800_000_000, 24 * HOUR_MS


class TestClocks(TokenCase):
    def setUp(self):
        self.begin(3)
        self.order = [self.leader, *self.followers]
        self.addresses = [node.state.address for node in self.order]

    def findings(self, *ahead_s):
        """Take the clocks of the leader and the followers; None is an older node. The nodes are
        asked a minute apart."""
        found, told = {}, {}
        for place, (node, ahead) in enumerate(zip(self.order, ahead_s, strict=True)):
            now_s, address = NOW_S + 60 * place + (ahead or 0), node.state.address
            node.state.calendar = SimpleNamespace(now_s=lambda now_s=now_s: now_s)
            found[address] = node.replica.reads.status()
            told[address] = each = statistics.decode_statistics_reply(
                self.answer(ROOT, Kind.STATISTICS, statistics.encode_statistics(), node)[1]
            )
            each.received_s = 60.0 * place
            if ahead is None:
                each.tables = [
                    table._replace(rows=[r for r in table.rows if r[0] != b"unix_ms"])
                    for table in each.tables
                    if table.name != "expiring_tokens"
                ]
        look = Look(self.addresses, found, statistics=told)
        return [
            each
            for each in why.explain(look, look)
            if each.kind in ("clock_differs", "token_expires")
        ]

    def test_the_node_that_differs_from_most_is_named(self):
        for clocks, place, text in (
            ((0, 7_200, 1), 1, "2 h ahead of"),
            ((-90, 0, 0), 0, "1 min 30 s behind"),
            ((0, None, -11), 2, "11 s behind"),
        ):
            (finding,) = self.findings(*clocks)
            self.assertEqual((finding.address, finding.wrong), (self.addresses[place], True))
            self.assertIn(f"the clock of {self.addresses[place]} is {text}", finding.line)
        for clocks in ((0, 9, 3), (9_000, 9_000, None), (None, None, 7_200), (None, None, None)):
            self.assertEqual(self.findings(*clocks), [])

    def test_tokens_in_use_that_expire_within_a_week(self):
        for name, days in (("soon", 3), ("late", 8), ("past", -1), ("gone", 1), ("idle", 1)):
            self.create(name, expires_ms=1000 * NOW_S + days * DAY_MS)
        self.create("lasting")
        self.ok(ROOT, tokens.encode_token_put("unused", 2, b"", 1000 * NOW_S + DAY_MS, 7))
        self.nodes.run_until(self.nodes.settled)
        self.connect("other", "late", self.followers[0])
        access = self.leader.replica.access
        access.forget("gone")
        self.ok(ROOT, tokens.encode_token_delete("gone"))
        access.forget("idle")
        found = [each for each in self.findings(0, 2 * 86_400, 0) if not each.wrong]
        self.assertEqual(
            [each.text for each in found],
            [
                "the token idle is in use and expires in 1 d",
                "the token soon is in use and expires in 3 d",
            ],
        )
        self.leader.state.now_ms += 7 * DAY_MS
        (table,) = access.expiring_tables(1000 * NOW_S)
        self.assertEqual([name for name, _ in table.rows], [b"soon"])
