"""The findings about shards, from tables of what nodes say."""

import unittest

from raftnet.raft.membership import QuorumRule
from raftnet.report.clusterview import Look
from raftnet.report.findings import shards
from raftnet.report.findings.shards import Checked
from raftnet.report.storeview import merged, split
from raftnet.report.why import explain
from raftnet.web.dashboard.headlines import finding_objects
from raftnet.web.observer.clusterreport import ClusterReport, Moment
from raftnet.wire.requests import MemberStatus, NodeStatus
from raftnet.wire.shards import LOST_ID, Label, Shard, ShardMap, View
from raftnet.wire.slots import SLOTS


def id_of(host):
    return host.encode() * 16


def nodes_of(host):
    return tuple(f"{host}:{port}" for port in (1, 2, 3))


def map_of(owners, version=1, **changed):
    """Return a map of the shards a, b and c, in which these shards take turns to own the slots."""
    listed = tuple(changed.get(host) or Shard(id_of(host), nodes_of(host)) for host in "abc")
    return ShardMap(
        id_of("a"),
        version,
        listed,
        bytes(owners[slot % len(owners)] for slot in range(SLOTS)),
        (version,) * SLOTS,
    )


def without(host, cluster_id):
    """Return the newer map in which that shard is removed."""
    return map_of(
        [number for number, each in enumerate("abc", 1) if each != host],
        3,
        **{host: Shard(cluster_id, nodes_of(host), True)},
    )


class StoreTest(unittest.TestCase):
    def setUp(self):
        self.found, self.views = {}, {}
        self.start_all(map_of([1, 2, 3]))

    def start_all(self, shard_map):
        for number, host in enumerate("abc", 1):
            self.start(host, number, shard_map)

    def start(self, host, number, shard_map, nodes=None, **fields):
        nodes = nodes or nodes_of(host)
        members = [MemberStatus(n, each, True, True, 100, 5) for n, each in enumerate(nodes, 1)]
        for n, address in enumerate(nodes, 1):
            self.found[address] = NodeStatus(
                id_of(host),
                n,
                1,
                "follower" if n > 1 else "leader",
                3,
                100,
                100,
                100,
                0,
                100,
                7,
                True,
                QuorumRule.MAJORITY,
                address,
                nodes[0],
                "test",
                members,
                2,
            )
        self.views[id_of(host)] = View(
            60_000, number, 0, 0, False, False, shard_map, None
        )._replace(**fields)

    def kill(self, host):
        self.found |= {address: f"{address}: connection refused" for address in nodes_of(host)}
        del self.views[id_of(host)]

    def parts(self, *servers):
        return split(Look(list(servers), self.found, views=self.views))

    def why(self, *servers):
        """Return the findings of a list that names every shard, as (shard, kind)."""
        checked = [Checked(part, explain(part)) for part in self.parts(*servers)]
        self.findings = shards.of_store(checked, merged(None, self.views.values()))
        return [(finding.shard, finding.kind) for finding in self.findings]

    def test_each_listed_shard_is_a_cluster_of_its_own(self):
        parts = self.parts("b:2", "a:1", "b:3")
        self.assertEqual(
            [(part.shard, part.servers, tuple(part.found)) for part in parts],
            [(2, ["b:2", "b:3"], nodes_of("b")), (1, ["a:1"], nodes_of("a"))],
        )
        self.assertEqual(self.why("a:1", "b:1", "c:1"), [(n, "all_well") for n in (1, 2, 3)])

    def test_a_shard_that_is_down_has_a_way_out(self):
        self.kill("b")
        self.assertEqual(
            self.why("b:1", "a:1", "c:1"), [(2, "nobody_answers"), (1, "all_well"), (3, "all_well")]
        )
        self.assertRegex(self.findings[0].line, "restore its backup.*shards remove 2 --accept-loss")
        self.assertNotIn("new cluster", self.findings[0].line)

    def test_a_cluster_outside_the_store_is_the_one_to_remove(self):
        self.start("x", 0, ShardMap(), [f"x:{port}" for port in range(1, 6)])
        self.start("a", 1, map_of([1, 2, 3], a=Shard(id_of("a"), ("a:1",))), ["a:1"])
        del self.found["a:2"], self.found["a:3"]
        self.assertEqual(self.why("x:1", "a:1", "b:1")[0], (1, "several_clusters"))
        self.assertEqual(
            {
                each.address[0]
                for each in self.findings
                if each.advice == "Remove it from the server list"
            },
            {"x"},
        )
        self.assertNotIn("new data directory", "".join(each.line for each in self.findings))

    def test_a_lost_shard_that_comes_back_must_be_stopped(self):
        for number, host in enumerate("ab", 1):
            self.start_all(without(host, LOST_ID))
            self.start(host, number, map_of([1, 2, 3]), token_serial=7)
            self.assertEqual(
                self.why("a:1", "b:1", "c:1"),
                [(number, "shard_given_up"), (3 - number, "all_well"), (3, "all_well")],
            )
            self.assertRegex(self.findings[0].advice, "^Stop its nodes now")

    def test_a_shard_that_is_half_given_up_must_not_be_started(self):
        newest = map_of([1, 2, 3], 2, b=Shard(LOST_ID, nodes_of("b"), True))
        self.kill("b")
        look = Look(["b:1"], {"b:1": self.found["b:1"]}, shard=2)
        (finding,) = shards.of_store([Checked(look, explain(look))], newest)
        self.assertRegex(finding.line, "must not start again.*remove 2 --accept-loss` again")
        (finding,) = explain(*split(look._replace(shard=0, store=without("b", LOST_ID))))
        self.assertRegex(finding.line, "must not start again.*Replace its addresses")

    def test_the_tokens_are_compared_with_the_shard_that_has_taken_them_over(self):
        self.start_all(without("a", LOST_ID))
        self.kill("a")
        self.start("b", 2, without("a", LOST_ID), token_serial=7)
        self.assertEqual(
            self.why("a:1", "b:1", "c:1"),
            [(3, "shard_needs_sync"), (2, "all_well"), (2, "server_unknown")],
        )

    def test_a_removed_shard_is_no_problem(self):
        self.start_all(without("b", id_of("b")))
        self.assertEqual(self.why("b:1", "a:1"), [(1, "all_well"), (2, "shard_removed")])
        self.assertFalse(self.findings[1].wrong)
        self.assertEqual(
            self.shown("b:1"), ("soon", "This shard was removed but is still running.")
        )

    def test_the_original_of_a_restored_shard_must_be_stopped(self):
        newest = map_of([1, 2, 3], 2, b=Shard(id_of("r"), nodes_of("r")))
        self.start("a", 1, newest)
        self.start("r", 2, newest)
        (original,) = self.parts("b:1")
        self.assertEqual(shards.unchecked([Checked(original, [])], newest), [1, 2, 3])
        self.assertEqual(self.why("b:1", "r:1"), [(2, "shard_given_up"), (2, "all_well")])

    def shown(self, server):
        (look,) = self.parts(server)
        first = finding_objects(ClusterReport(Moment(0, 0), look, look, {}, None, {}))[0]
        return first["level"], first["headline"]

    def test_the_dashboard_shows_a_stuck_move_and_a_restored_shard(self):
        self.start("a", 1, map_of([1, 2, 3]), parcel=Label(id_of("a"), 1, 2, 9, 0, 1, 0, ((0, 2),)))
        self.assertEqual(self.shown("a:1"), ("now", "A move is stuck: its names are not served."))
        self.start("a", 1, map_of([1, 2, 3]), is_restored=True)
        self.assertEqual(
            self.shown("a:1"), ("now", "This shard was restored, and serves nothing yet.")
        )


if __name__ == "__main__":
    unittest.main()
