"""What `why` says about secrets, from tables of what nodes report."""

import unittest

from raftnet.report.clusterview import Look
from raftnet.report.statusview import Refusal
from raftnet.report.why import explain
from raftnet.wire.statistics import NUMBERS, OUTDATED_CALLERS, Statistics, Table
from tests.report.test_why import NONE, Play

PLAIN, SECURED = {}, {"secrets": 1, "accepts_plain": 0}
BOTH_WAYS, TWO_SECRETS = SECURED | {"accepts_plain": 1}, SECURED | {"secrets": 2}


def findings(numbers, callers=((), (), ()), has_credential=True, play=None):
    """Return the findings for three nodes. A caller is (name, plain, connections, silent_ms)."""
    look = (play or Play()).look()
    statistics = {
        address: Statistics(
            address,
            "test",
            [
                Table(
                    NUMBERS, ["value"], [(name.encode(), [value]) for name, value in its.items()]
                ),
                Table(
                    OUTDATED_CALLERS,
                    ["plain", "connections", "silent_ms"],
                    [(name.encode(), row) for name, *row in rows],
                ),
            ],
        )
        for address, its, rows in zip(look.answered, numbers, callers, strict=False)
    }
    return explain(look._replace(statistics=statistics, has_credential=has_credential))


class RoundsTest(unittest.TestCase):
    def assert_only(self, found, kind, *parts):
        self.assertEqual([(each.kind, each.wrong) for each in found], [(kind, kind != "all_well")])
        for part in parts:
            self.assertIn(part, found[0].line)

    def test_nothing_is_said_before_or_after(self):
        for numbers in (PLAIN, SECURED):
            self.assert_only(findings([numbers] * 3), "all_well")

    def test_round_1_is_not_finished(self):
        self.assert_only(
            findings([BOTH_WAYS, PLAIN, PLAIN], has_credential=False),
            "accepts_plain",
            "Restart h:2, h:3 with --secret FILE --insecure",
        )
        self.assert_only(
            findings([TWO_SECRETS] * 2 + [SECURED], [[("h:3", 0, 1, 0)], [], []]),
            "accepts_old_secret",
            "Restart h:3 with --secret NEW --secret OLD",
        )

    def test_callers_are_named_once(self):
        callers = [
            [("a", 1, 0, 9_000), ("b", 1, 0, 9_000), ("old@c", 0, 1, 0)],
            [("a", 1, 2, 0), ("b", 1, 0, 5_000)],
            [("a", 1, 0, 1_000), ("\x1b", 1, 1, 0)],
        ]
        found = findings([BOTH_WAYS] * 3, callers)
        self.assert_only(
            found,
            "accepts_plain",
            "; currently connected without TLS: a, ",
            "token create",
            "recently connected without TLS: b (5 s ago). ",
        )
        self.assertTrue(found[0].line.isprintable())
        self.assert_only(
            findings([TWO_SECRETS] * 3, callers),
            "accepts_old_secret",
            "connected with the old secret: old@c. ",
            "token url NAME --secret NEW",
        )

    def test_round_2_can_be_done(self):
        self.assert_only(
            findings([BOTH_WAYS, SECURED, BOTH_WAYS]),
            "accepts_plain",
            "by h:1, h:3;",
            "start the second round",
            "--secret FILE but without --insecure",
        )
        self.assert_only(
            findings([TWO_SECRETS, SECURED, SECURED]),
            "accepts_old_secret",
            "start the second round",
            "only --secret NEW",
        )

    def test_not_while_a_member_is_missing(self):
        play = Play()
        play.kill(3)
        line = findings([BOTH_WAYS] * 2, play=play)[-1].line
        self.assertNotRegex(line, "start the second round|have their new URLs")
        self.assertIn("the unreachable members", line)

    def test_its_own_plain_connection_is_not_a_caller(self):
        own = [("here", 1, 1, 0)]
        self.assert_only(
            findings([BOTH_WAYS] * 3, [own] * 3, False),
            "accepts_plain",
            "no other client or node",
            "again with --secret FILE",
        )
        self.assert_only(
            findings([BOTH_WAYS] * 3, [own, [("here", 1, 2, 0)], own], False),
            "accepts_plain",
            "; currently connected without TLS: here",
        )

    def test_a_member_that_refuses_is_not_reported_as_dead(self):
        play = Play()
        for advice in ("finish restarting the nodes", "the same --secret"):
            play.statuses["h:3"] = Refusal("h:3: the node has a different secret")
            self.assert_only(
                findings([SECURED] * 2, play=play),
                "credential_refused",
                "the node has a different secret",
                advice,
            )
            play.kill(3)

    def test_nor_is_a_leader_that_refuses(self):
        play = Play()
        play.statuses["h:1"] = Refusal("h:1: it has no secret")
        self.assert_only(findings([SECURED] * 2, play=play), "credential_refused", "h:1 is running")


class AdviceTest(unittest.TestCase):
    def test_commands_have_the_secret(self):
        play = Play(1, 1)
        play.node(1).members.pop()
        play.node(1).target = ["h:1", "h:9"]
        play.node(2).role, play.node(2).cluster_id, play.node(2).members = "joining", NONE, []
        found = findings([], play=play) + explain(Look(["h:1"], {"h:1": ""}, has_credential=True))
        self.assertEqual(
            {each.kind for each in found if "--secret SECRET-FILE" in each.advice},
            {"target_not_reached", "not_taken_in", "tolerates_nothing", "nobody_answers"},
        )
        self.assertNotIn("--insecure", " ".join(each.line for each in found))


if __name__ == "__main__":
    unittest.main()
