"""What `why` makes of the limits that nodes tell; also where some nodes are too old to tell."""

import unittest
from unittest import mock

from raftnet.cli.commands import cluster
from raftnet.client.core.endpoint import endpoint_of
from raftnet.report.why import explain, look_around
from raftnet.wire.frames import Kind
from raftnet.wire.memory import MemoryUse, encode_memory_reply
from raftnet.wire.statistics import Limit
from raftnet.wire.text.limits import limit_advice, limit_text
from tests.cli.commandlines import CommandLineCase
from tests.cli.test_stats import SESSIONS, answer
from tests.report import test_why


class MixedTest(CommandLineCase):
    """A leader that tells its limits, and a follower that is too old."""

    def test_why_does_without(self):
        answer(self.leader, SESSIONS)
        self.follower.handlers[Kind.MEMORY] = lambda _: (
            Kind.MEMORY_REPLY,
            encode_memory_reply(MemoryUse(80, 100, False)),
        )
        look = look_around(endpoint_of(self.follower.address), 5.0)
        self.assertEqual(look.memory, {self.follower.address: MemoryUse(80, 100, False)})
        self.assertEqual(look.limits, {self.follower.address: [], self.leader.address: [SESSIONS]})
        answer(self.leader, SESSIONS, Limit("memory", 85, 100))
        look = look_around(endpoint_of(self.leader.address), 5.0)
        self.assertEqual(look.memory[self.leader.address], MemoryUse(85, 100, False))
        with mock.patch.object(cluster, "SECOND_LOOK_S", 0.0):
            out = self.run_words("why")[1]
        self.assertIn(
            "95 of 100 sessions are used (sessions_max); at the limit, new clients are "
            "refused. Reuse one client per program",
            out,
        )


class LimitsTest(unittest.TestCase):
    """What `why` finds in the limits that nodes tell."""

    def find(self, limits: dict[str, list[Limit]], earlier: dict | None = None) -> list:
        play = test_why.Play()
        before = None if earlier is None else play.look()._replace(limits=earlier)
        return [
            (finding.kind, finding.wrong, finding.text)
            for finding in explain(play.look()._replace(limits=limits), before)
        ][1:]

    def test_each_has_words_and_advice(self):
        for name in (
            "sessions_max",
            "kept_reply_bytes_max",
            "waiters_max",
            "leases_max",
            "settings_max",
            "dedup_ids_max",
            "keys_max",
            "watches_max",
            "lock_waiters_max",
            "waiting_bytes_max",
            "reads_waiting_max",
            "connections_max",
            "buffer_bytes_max",
            "disk",
            "subscriptions_max",
            "schedules_max",
            "tokens_max",
        ):
            with self.subTest(name):
                self.assertEqual(self.find({"h:1": [Limit(name, 90, 100)]}), [])
                near, full = Limit(name, 91, 100), Limit(name, 100, 100)
                ((kind, wrong, text),) = self.find({"h:1": [near]})
                self.assertEqual((kind, wrong), ("limit_near", False))
                self.assertTrue(text.endswith(limit_text(near)), text)
                self.assertIn(f"({name}); at the limit, ", text)
                self.assertNotIn("unknown to this version", text)
                self.assertTrue(limit_advice(near))
                self.assertIn("; now ", limit_text(full))

    def test_at_a_limit_something_is_wrong_unless_it_passes(self):
        full = {"h:1": [Limit("keys_max", 10, 10)]}
        self.assertEqual([found[:2] for found in self.find(full, full)], [])
        findings = explain(test_why.Play().look()._replace(limits=full))
        self.assertEqual([(each.kind, each.wrong) for each in findings], [("limit_reached", True)])
        self.assertEqual(self.find(full, {})[0][:2], ("limit_near", False))

    def test_the_leader_tells_what_all_have(self):
        shared, own = Limit("keys_max", 95, 100), Limit("watches_max", 95, 100)
        found = self.find({f"h:{number}": [shared, own] for number in (1, 2, 3)})
        self.assertEqual([text.split()[0] for _, _, text in found], ["95", "h:1:", "h:2:", "h:3:"])

    def test_limits_of_newer_nodes_are_named_too(self):
        ((_, _, text),) = self.find({"h:2": [Limit("moons_max", 19, 20)]})
        self.assertIn("19 of 20", text)
        self.assertIn("(moons_max)", text)


if __name__ == "__main__":
    unittest.main()
