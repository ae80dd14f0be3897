"""A shard's dashboard is green only if the other shards are well too."""

import json
import time
import unittest
import urllib.request
from unittest import mock

from raftnet import shards
from raftnet.client import Client
from raftnet.client.core.clocks import clock
from raftnet.report.findings.kinds import NOW, SOON, WELL
from raftnet.web.dashboard.othershards import OtherShards, with_other_shards
from raftnet.web.observer.clusterreport import ClusterReport, Moment
from tests.report.test_why import Play
from tests.support import forks, launch
from tests.support.stores import WAIT_S, store_of

setUpModule = forks.instead_of_starts

ALL_WELL = (WELL, "All is well.")


def finding(kind, level):
    return {"kind": kind, "level": level}


class OrderTest(unittest.TestCase):
    def kinds(self, own, problems):
        return [each["kind"] for each in with_other_shards(own, problems)]

    def test_without_problems_nothing_changes(self):
        own = [finding("all_well", WELL), finding("advice", SOON)]
        self.assertEqual(self.kinds(own, []), ["all_well", "advice"])

    def test_a_problem_replaces_all_is_well(self):
        own = [finding("all_well", WELL), finding("advice", SOON)]
        self.assertEqual(self.kinds(own, [finding("paused", SOON)]), ["paused", "advice"])

    def test_only_a_more_urgent_problem_replaces_the_shards_own(self):
        problems = [finding("paused", SOON), finding("down", NOW)]
        self.assertEqual(self.kinds([finding("own", SOON)], problems), ["down", "own", "paused"])
        self.assertEqual(self.kinds([finding("own", NOW)], problems), ["own", "down", "paused"])


class AgeTest(unittest.IsolatedAsyncioTestCase):
    async def test_an_old_poll_does_not_show_that_a_shard_is_well(self):
        store = mock.Mock()
        store.map.in_use.return_value = [1, 2]
        for age_s, count in ((0, 0), (60, 1)):
            report = ClusterReport(Moment(clock() - age_s, 0), Play().look(), None, {}, None, {})
            others = OtherShards(store, mock.AsyncMock(return_value=report))
            self.assertEqual(len(await others.problems(1)), count)


class StoreTest(unittest.TestCase):
    def setUp(self):
        self.first, self.second = self.enterContext(store_of(2))
        self.client = self.enterContext(Client(self.first.endpoint, WAIT_S))
        self.web = self.enterContext(launch.Web(self.first)).start()

    def wait_for_headline(self, shard, level, text):
        """Follow a shard's stream until it has this headline, and return that finding."""
        url = f"http://{self.web.address}/page/stream?shard={shard}"
        deadline = time.monotonic() + WAIT_S
        moment = {}
        with urllib.request.urlopen(url, timeout=WAIT_S) as stream:
            for line in stream:
                if not line.startswith(b"data: "):
                    continue
                moment |= json.loads(line.removeprefix(b"data: "))
                first = moment["findings"][0]
                if (first["level"], first["headline"]) == (level, text):
                    return first
                self.assertLess(time.monotonic(), deadline, first)
        self.fail("the stream has ended")

    def test_a_shard_that_hangs_and_recovers(self):
        self.wait_for_headline(1, *ALL_WELL)
        self.second.nodes[0].suspend()
        headline = self.wait_for_headline(1, NOW, "Shard 2 needs attention.")
        self.assertEqual(headline["steps"], [["No node is reachable.", None]])
        self.assertEqual(headline["link"], "?shard=2#/")
        self.second.nodes[0].resume()
        self.wait_for_headline(1, *ALL_WELL)
        self.assertEqual(self.web.warnings(), "")

    def test_a_note_about_the_first_shard_shows_on_the_second(self):
        self.wait_for_headline(2, *ALL_WELL)
        shards.move(self.client, [b"mail"], 1)
        queue = self.client.queue("mail")
        queue.enqueue("bad")
        (message,) = queue.lease(60)
        message.reject("no such user")
        headline = self.wait_for_headline(2, SOON, "Shard 1 needs attention.")
        self.assertEqual(headline["steps"], [["Queue mail has new dead letters.", None]])


if __name__ == "__main__":
    unittest.main()
