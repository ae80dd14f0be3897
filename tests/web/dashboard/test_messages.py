"""The data for a queue's tabs: groups of reasons, pages, searches and the cache of counts."""

import asyncio
import json
import random
import time
import unittest
from collections import Counter
from unittest import mock
from urllib.parse import urlencode

from raftnet.client.aio.client import AsyncClient
from raftnet.localcluster.processes import wait_until
from raftnet.report.messagesearch import MessageSearch, list_messages
from raftnet.web.dashboard import consumerreads, consumersurvey, deadletters, reasons, workers
from tests.report.celerymessages import CALL, TASK_ID, celery_message
from tests.support import forks
from tests.web.dashboard.failures import bury
from tests.web.dashboard.whole import Whole

setUpModule = forks.instead_of_starts


def grouped(texts):
    counter = reasons.Reasons()
    counter.add(Counter(texts))
    return {group["key"]: group["count"] for group in counter.groups()}


class ReasonsTest(unittest.TestCase):
    """The grouping alone."""

    def test_a_few_variants_stay_apart(self):
        self.assertEqual(
            grouped(["KeyError: 'a'", "KeyError: 'b'", "KeyError: 'b'", "HTTP 404"]),
            {"text:KeyError: 'b'": 2, "text:KeyError: 'a'": 1, "text:HTTP 404": 1},
        )

    def test_many_variants_are_merged_and_each_reason_selects_one_group(self):
        texts = [
            text
            for number, letter in enumerate("abcdef")
            for text in (
                f"user {number} not found",
                f"can't mail {letter}@example.org",
                f"KeyError: '{letter}' (a.py:12)",
                f"S3Error: {letter} is wrong",
            )
        ]
        texts += ["KeyError: 'a' (a.py:99)", "S3Error", "S3Error (a.py:1)"]
        groups = grouped(texts)
        self.assertEqual(
            groups,
            {
                "pattern:user … not found": 6,
                "pattern:can't mail …": 6,
                "type:S3Error": 8,
                "pattern:KeyError: … (a.py:12)": 6,
                "text:KeyError: 'a' (a.py:99)": 1,
            },
        )
        self.assertEqual(
            Counter(key for text in texts for key in reasons.keys_of(text) if key in groups), groups
        )

    def test_the_search_text_is_in_each_reason_of_its_group(self):
        for text in (
            b"KeyError: 'a' (a.py:1)",
            b"12",
            b"bad \xff byte",
            "a … b".encode(),
            b"bad byte \xe9 x",
            b"C:\\x\xffabcdef",
        ):
            for key in reasons.keys_of(text.decode("utf-8", "backslashreplace")):
                self.assertIn(reasons.search_text(key), text)
        self.assertEqual(reasons.search_text("pattern:user … not found"), b" not found")
        self.assertEqual(reasons.search_text("text:The queue was full."), b"")

    def test_kinds_are_bounded(self):
        texts = [f"Error{number}" for number in range(reasons.KINDS_MAX)] + ["Late"] * 9
        groups = grouped(texts)
        self.assertEqual(list(groups.values()), [1] * reasons.KINDS_MAX)


class RoutesTest(unittest.TestCase):
    """The routes, with one node."""

    @classmethod
    def setUpClass(cls):
        cls.whole = cls.enterClassContext(Whole(1))
        cls.client = cls.whole.client

    def get(self, path, **query):
        status, found = self.whole.ask(f"page/queues/{path}?{urlencode(query)}")
        self.assertEqual(status, 200, found)
        return found

    def test_a_task_is_matched_exactly(self):
        names = ["export", "export_all", "Export", 'ü "/ x', "ü", "long." * 50]
        queue = self.client.queue("calls")
        ids = queue.enqueue_many(json=[{"task": name, "args": names[:5]} for name in names])
        for name, id in zip(names, ids, strict=True):
            # Another producer may escape more characters, and choose another order of fields.
            other = queue.enqueue(json.dumps({"args": [7], "task": name}))
            rows = self.get("calls/messages", task=name)["messages"]
            self.assertEqual([row["id"] for row in rows], [id, other])
            self.assertEqual(rows[1]["call"], f"{name}(7)")
        cut = self.get("calls/messages", task=names[-1][:100])  # as in the pools' figures
        self.assertEqual(cut["messages"][0]["id"], ids[-1])

    def pages(self, path, **query):
        found, after = [], ""
        while after is not None:
            page = self.get(f"{path}/messages", after=after, **query)
            found.append([each["id"] for each in page["messages"]])
            after = page["after"]
        return found

    def in_process(self, work):
        """Run `work(stream, client)` here, where the test can patch the code."""

        async def run():
            stream = mock.Mock(report=None)
            stream.leader = mock.AsyncMock(return_value=self.whole.cluster.addresses[0])
            stream.observer.queues = mock.AsyncMock(return_value={"queues": []})
            async with AsyncClient(self.whole.cluster.addresses) as client:
                return await work(stream, client)

        return asyncio.run(run())

    def test_each_state_has_its_tab_and_an_id_is_found_from_any_tab(self):
        queue = self.client.queue("states")
        ids = {"dead": bury(self.client, "states", ["<no>"])[0], "retrying": queue.enqueue("r")}
        queue.lease(60)[0].nack(3_600, "later")
        ids["waiting"] = queue.enqueue(json.dumps({"task": "nap", "args": ["x" * 999]}))
        self.client.release(queue.lease(60), 3_600)
        ids["running"], ids["behind"] = queue.enqueue_many(["a", "b"], group="g")
        queue.lease(3_600, consumer="me")
        ids |= {"scheduled": queue.enqueue("s", delay_s=600), "ready": queue.enqueue("x")}
        before = self.client.leader_status().last_index
        self.assertEqual(self.get("states")["tabs"], dict.fromkeys(ids, 1))
        rows = {}
        for tab, number in ids.items():
            (rows[tab],) = self.get("states/messages", tab=tab, find=number)["messages"]
            self.assertEqual(self.pages("states", tab=tab), [[number]])
            self.assertEqual(
                self.get("states/messages", find=number)["elsewhere"],
                None if tab == "ready" else tab,
            )
        self.assertEqual(
            [(rows[tab]["attempts"], rows[tab]["last"]["reason"]) for tab in ("dead", "retrying")],
            [(1, "<no>"), (1, "later")],
        )
        self.assertEqual(rows["running"]["consumer"], "me")
        self.assertEqual(
            {tab: row["task"] for tab, row in rows.items() if "task" in row}, {"waiting": "nap"}
        )
        self.assertAlmostEqual(rows["scheduled"]["due"], time.time() + 600, delta=60)
        self.get("states/reasons", tab="dead")
        self.assertEqual(self.client.leader_status().last_index, before)
        self.assertEqual(self.get("states.dead")["owner"]["path"], "states")

    def test_a_celery_message_has_its_call_in_each_view(self):
        queue = self.client.queue("celery")
        number = queue.enqueue(celery_message())
        (ready,) = self.get("celery/messages")["messages"]
        (leased,) = queue.lease(3_600, consumer="celery-worker")

        async def read_workers(stream, client):
            survey = consumersurvey.Survey()
            reading = await consumerreads.read_queue(
                client, await stream.leader(), b"celery", 10, 1
            )
            survey.note(1, {b"celery": reading})
            return workers.workers_object(survey, "")

        (consumer,) = self.in_process(read_workers)["consumers"]
        (held,) = consumer["messages"]
        leased.reject("no")
        (dead,) = self.get("celery/messages", tab="dead", find=TASK_ID)["messages"]
        job = self.get(f"celery/jobs/{number}")["message"]
        for row in (ready, held, dead, job):
            self.assertEqual((row["task"], row["call"]), ("shop.add", CALL))
        self.assertEqual(job["task_id"], TASK_ID)
        self.assertEqual(
            self.get(f"celery.dead/messages/{number}")["text"], celery_message().decode()
        )

    def test_the_text_of_a_row_is_found(self):
        queue = self.client.queue("visible")
        celery = queue.enqueue(celery_message(argsrepr="('Müller',)"))
        rejected = queue.enqueue("other")
        first, second = queue.lease(60, 2)
        first.reject("ValueError: ÄRGER")
        second.reject()
        for find, ids in (
            ("Müller", [celery]),
            ("ADD('MÜLLER', width=80)", [celery]),
            ("ärger", [celery]),
            ("consumer rejected", [rejected]),
            ("Möller", []),
        ):
            self.assertEqual(self.pages("visible", tab="dead", find=find), [ids], find)
            self.assertEqual(self.get("visible/ids", tab="dead", find=find)["ids"], ids, find)

    def test_a_search_pages_through_matches_that_are_stored_in_different_ways(self):
        chance = random.Random(1)
        queue = self.client.queue("spellings")
        texts = ["Москва", "МОСКВА", "москва", "москит", "Москва-река"]
        wanted = set()
        for options in ({}, {"priority": 3}, {"delay_s": 900}, {"delay_s": 600}, {"group": "g"}):
            chosen = chance.choices(texts, k=300)
            bodies = [json.dumps(text, ensure_ascii=chance.random() < 0.5) for text in chosen]
            ids = queue.enqueue_batch(bodies, **options)
            wanted |= {id for id, text in zip(ids, chosen, strict=True) if text != "москит"}
        queue.lease(3_600, 50)
        in_order = [each.id for each in queue.inspect(9_999, state="all")[1] if each.id in wanted]
        for limit in (170, 9_999):
            found, after = [], None
            while after or not found:
                _, page = list_messages(queue, limit, find=MessageSearch("москва"), after=after)
                found += [each.id for each in page]
                after = page.after
            self.assertEqual(found, in_order)

    def test_a_search_stops_reading_messages_that_have_only_a_common_part_of_its_text(self):
        queue = self.client.queue("common")
        ids = queue.enqueue_many(json=[{"order_id": number} for number in range(3_000)])
        search = MessageSearch('"order_id": 2711')
        with mock.patch.object(search, "_matches", wraps=search._matches) as compare:
            _, page = list_messages(queue, 9, find=search)
        self.assertEqual([each.id for each in page], [ids[2711]])
        self.assertLess(compare.call_count, 300)

    def test_a_long_body_is_cut_between_characters(self):
        number = self.client.queue("long").enqueue("x" + "é" * 5_000, delay_s=600)
        (row,) = self.get("long/messages", tab="scheduled")["messages"]
        self.assertEqual((row["text"], row["cut"], row["size"]), ("x" + "é" * 99, True, 10_001))
        whole = self.get(f"long/messages/{number}")
        self.assertEqual((whole["text"], whole["history"]), ("x" + "é" * 5_000, []))

    def test_a_group_is_paged_and_excludes_longer_reasons(self):
        ids = bury(self.client, "group", ["down"] * 5 + ["down again"] * 3)
        self.assertEqual(
            self.pages("group", tab="dead", reason="text:down", limit=2),
            [ids[:2], ids[2:4], ids[4:5]],
        )

    def test_ids_leave_out_later_arrivals(self):
        ids = bury(self.client, "bulk", ["x"] * 3)
        first = self.get("bulk/ids", tab="dead")
        self.assertEqual((first["ids"], first["origins"]), (ids, [["bulk", 3]]))
        wait_until(lambda: self.get("bulk/ids")["until"] > first["until"], 30, "time passes")
        self.client.queue("bulk.dead").redrive(ids=ids[:1])
        self.client.queue("bulk").lease(60)[0].reject("x")
        self.assertEqual(self.get("bulk/ids", tab="dead", until=first["until"])["ids"], ids[1:])

    def test_a_search_does_bounded_work_and_estimates_its_progress(self):
        queue = self.client.queue("haystack")
        for _ in range(8):
            queue.enqueue_batch(["hay"] * 10_000)
        needle = queue.enqueue("needle")
        self.assertAlmostEqual(self.get("haystack/messages", find="needle")["share"], 5 / 8, 3)
        self.assertEqual(self.pages("haystack", find="needle"), [[], [needle]])

    def test_counts_are_bounded_shared_and_repeated_only_after_a_change_and_a_rest(self):
        ids = bury(self.client, "cached", ["a", "a", "b", "c"])

        async def work(stream, client):
            queue = client.queue("cached.dead")
            first, _ = await asyncio.gather(*(deadletters.summary(stream, queue) for _ in "12"))
            self.assertEqual((first["count"], first["complete"]), (3, False))
            (cached,) = deadletters._CACHES[stream].values()
            rest_until, cached.rest_until = cached.rest_until, 0
            await deadletters.summary(stream, queue)
            await queue.cancel(ids[2])
            cached.rest_until = rest_until
            self.assertEqual(await deadletters.summary(stream, queue), first | {"stale": True})
            self.assertEqual(scan.call_count, 1)
            cached.rest_until = 0
            last = await deadletters.summary(stream, queue)
            self.assertEqual(
                ([each["label"] for each in last["groups"]], last["stale"]), (["a", "c"], False)
            )

        with (
            mock.patch.multiple(deadletters, SCANNED_MAX=3, _REST=10**9),
            mock.patch.object(deadletters, "_scan", wraps=deadletters._scan) as scan,
        ):
            self.in_process(work)

    def test_counts_follow_a_change_that_keeps_the_size_and_the_first_message(self):
        ids = bury(self.client, "swapped", ["a", "b"])
        self.assertEqual(self.get("swapped/reasons", tab="dead")["count"], 2)
        self.client.queue("swapped.dead").cancel(ids[1])
        bury(self.client, "swapped", ["c"])
        wait_until(
            lambda: self.get("swapped/reasons", tab="dead")["groups"][1]["label"] == "c",
            30,
            "the new reason is counted",
        )

    def test_bad_input(self):
        for path, status in (
            ("q/messages?tab=x", 400),
            ("q/messages?after=x", 400),
            ("q/messages?limit=101", 400),
            (f"q/ids?find={'x' * 256}", 400),
            ("q/messages/0", 400),
            ("q/messages/7", 404),
            ("q.dead/reasons?tab=dead", 404),
            (f"q/messages?find={'9' * 20}&reason=%FF", 200),
        ):
            self.assertEqual(self.whole.ask(f"page/queues/{path}")[0], status, path)


if __name__ == "__main__":
    unittest.main()
