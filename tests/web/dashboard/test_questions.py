"""What the page asks of the web process, without a browser."""

import gzip
import os
import re
import time
import unittest
from html.parser import HTMLParser
from unittest import mock
from urllib.parse import quote

from raftnet.client import Schedule
from raftnet.localcluster.processes import wait_until
from raftnet.report.clusterview import Finding
from raftnet.web.dashboard import files
from raftnet.web.dashboard.jobs import jobs_object, list_page
from raftnet.web.dashboard.routes import ROUTES
from raftnet.web.dashboard.sentences import finding_object
from raftnet.wire.queuecommands import Setting
from raftnet.wire.queueresults import Bound, Description, DescriptionWith
from tests.support import forks
from tests.web.dashboard.whole import Whole
from tests.workers.history.records import append, record

setUpModule = forks.instead_of_starts

ODD = "a/b <i>ü</i> \udcff"
ODD_PATH = quote(os.fsencode(ODD), "")
BYTES_MAX = 100_000  # that a browser downloads


class FilesTest(unittest.TestCase):
    """Those of static/."""

    def serve(self, name, encodings):
        return files.serve(name, mock.Mock(headers={"accept-encoding": encodings}))

    def test_they_are_compressed_only_on_request(self):
        for encodings, wanted in (
            ("", None),
            ("identity", None),
            ("gzip;q=0", None),
            ("br, gzip;q=0.5", "gzip"),
            ("gzip", "gzip"),
        ):
            response = self.serve(files.INDEX, encodings)
            self.assertEqual(response.headers.get("Content-Encoding"), wanted, encodings)
            self.assertEqual(response.body.startswith(b"<!doctype"), not wanted)

    def test_they_are_small_and_complete(self):
        names = os.listdir(files.FOLDER)
        texts = {}
        for name in names:
            with open(os.path.join(files.FOLDER, name), encoding="utf-8") as file:
                texts[name] = file.read()
        sent = {name: self.serve(name, "gzip, deflate, br").body for name in names}
        self.assertLess(sum(map(len, sent.values())), BYTES_MAX)
        received = {name: gzip.decompress(sent[name]).decode() for name in names}
        preload = r'<link rel="modulepreload" href="page/(.*)">\n'
        self.assertCountEqual(
            [*re.findall(preload, received[files.INDEX]), "worker.js"],
            [name for name in names if name.endswith(".js")],
        )
        received[files.INDEX] = re.sub(f"({preload})+", "<!-- modules -->\n", received[files.INDEX])
        for name, text in texts.items():
            lines = [line.lstrip() for line in text.split("\n")]
            code = ["" if line.startswith("//") else line for line in lines]
            self.assertEqual(received[name].split("\n"), code, name)
            # A template string of several lines would lose its indentation.
            self.assertEqual([line for line in code if line.count("`") % 2], [], name)
        found = set()

        class Links(HTMLParser):
            def handle_starttag(self, tag, attrs):
                found.update(value for name, value in attrs if name in ("href", "src"))
                assert not any(name.startswith("on") or name == "style" for name, _ in attrs), tag

        Links().feed(texts[files.INDEX])
        used = {link.removeprefix("page/") for link in found if not link.startswith("#")}
        for name, text in texts.items():
            if name.endswith(".js"):
                used |= set(re.findall(r'(?:from |URL\()["`](?:\./)?(\w+\.js)', text))
                self.assertNotRegex(text, r"innerHTML|insertAdjacent|document\.write|eval\(", name)
                self.assertNotRegex(text, r"https?://(?!www\.w3\.org/2000/svg)", name)
        self.assertEqual(used, set(names) - {files.INDEX})


class JobsTest(unittest.IsolatedAsyncioTestCase):
    """A queue's subscriptions and schedules, with a fake client."""

    PLAIN = Description(False, 0, 0, 0, 0, 0, 0, 0, {})

    async def test_nothing_is_listed_if_the_cluster_is_too_old(self):
        client = mock.AsyncMock()
        found = await jobs_object(client, "q", self.PLAIN, "a:1", {})
        self.assertEqual(client.mock_calls, [])
        self.assertEqual((found["limits"], found["schedules"]["count"]), ([], 0))

    async def test_a_late_schedule_is_counted_among_many_if_the_leader_agrees(self):
        client = mock.AsyncMock()
        client.schedules.return_value = [
            *(Schedule("q", f"{n:03}", "every 1s", "UTC", 2**40, None) for n in range(150)),
            Schedule("q", "stuck", "every 1s", "UTC", 1_000, None),
        ]
        for late_ms, marked in ((90_000, {"stuck": 90}), (2_000, {})):
            numbers = {"schedule_late_ms": late_ms}
            first = await list_page(client, "q", "schedules", "a:1", numbers)
            self.assertEqual((first["count"], first["late"]), (151, len(marked)))
            last = await list_page(client, "q", "schedules", "a:1", numbers, after="149")
            self.assertEqual(
                {each["name"]: each["late"] for each in last["items"] if each["late"]}, marked
            )

    async def test_a_cursor_keeps_bytes_that_are_not_utf8(self):
        names = [f"\udcff%41{n:02}" for n in range(26)]
        client = mock.AsyncMock()
        client.subscriptions.return_value = [(name, "q") for name in names]
        first = await list_page(client, "q", "topics", "a:1", {})
        last = await list_page(client, "q", "topics", "a:1", {}, after=first["more"])
        self.assertEqual([each["path"] for each in last["items"]], ["%FF%254125"])

    async def test_a_rate_no_longer_binds_after_an_idle_interval(self):
        hourly = DescriptionWith.of(
            self.PLAIN._replace(settings={Setting.RATE_PER_DAY: 24}), 0, 0, 0, Bound.RATE
        )
        for idle_s, bound in ((3_000, "rate"), (3_700, None)):
            found = await jobs_object(mock.AsyncMock(), "q", hourly, "a:1", {}, idle_s)
            self.assertEqual(found["bound"], bound)

    def test_the_headline_of_a_late_schedule_does_not_count_the_seconds(self):
        found = finding_object(
            Finding("schedule_late", "the schedule `a` is 70 s late", "Wait", address="a:1")
        )
        self.assertEqual(
            (found["headline"], found["steps"]),
            ("A schedule is late.", [("The schedule `a` is 70 s late.", None), ("Wait.", None)]),
        )


class QuestionsTest(unittest.TestCase):
    """Of one node's cluster."""

    @classmethod
    def setUpClass(cls):
        cls.whole = cls.enterClassContext(Whole(1))

    def get(self, path: str):
        status, found = self.whole.ask(path)
        self.assertEqual(status, 200, found)
        return found

    def last_index(self) -> int:
        return self.whole.client.status(self.whole.cluster.addresses[0]).last_index

    def test_the_list_and_a_queue(self):
        client = self.whole.client
        began = time.monotonic()
        client.queue(ODD).configure(delivery_limit=1)
        client.queue(ODD).enqueue_many(["<b>no</b>", "x" * 5_000, "third"])
        client.queue(ODD).lease(3_600)[0].nack(0, reason="<script>")
        client.queue(ODD).lease(3_600, consumer="me")
        before = self.last_index()
        pages, more = [], ""
        while more is not None:
            page = self.get(f"page/queues?limit=1&order=ready&find=b&after={quote(more)}")
            pages += page["queues"]
            more = page["more"]
        self.assertEqual(
            [(each["path"], each["ready"], each["leased"], each["dead_letters"]) for each in pages],
            [(ODD_PATH, 1, 1, 1)],
        )
        found = self.get(f"page/queues/{ODD_PATH}")
        self.assertEqual((found["ready"], found["leased"], found["configured"]), (1, 1, True))
        (ready,), (running,), (dead,) = (
            self.get(f"page/queues/{ODD_PATH}/messages?tab={tab}")["messages"]
            for tab in ("ready", "running", "dead")
        )
        self.assertEqual((ready["text"], running["consumer"]), ("third", "me"))
        took_s = time.monotonic() - began
        self.assertAlmostEqual(running["due"] - found["now"], 3_600, delta=took_s + 2)
        self.assertEqual((dead["text"], dead["last"]["reason"]), ("<b>no</b>", "<script>"))
        self.assertAlmostEqual(dead["sent"], found["now"], delta=took_s + 2)
        self.assertEqual(self.last_index(), before, "looking has written something")

        path = f"queues/{found['dead']['path']}/redrive?ids={dead['id']}"
        self.assertEqual(self.whole.ask(path, "POST"), (200, 1))
        self.assertEqual(self.get(f"page/queues/{ODD_PATH}")["dead"]["count"], 0)

    def test_settings_and_commands_are_shown_as_people_type_them(self):
        queue = self.whole.client.queue("tuned")
        queue.configure(ttl="1h30m", max_bytes="64M", max_messages=5, backoff=0.25)
        self.assertEqual(
            self.get("page/queues/tuned")["settings"],
            {
                "dead-letter": "tuned.dead (default)",
                "delivery-limit": "20",
                "ttl": "1h30m",
                "max-messages": "5",
                "max-bytes": "64M",
                "overflow": "refuse",
                "dedup-window": "5m",
                "backoff": "250ms",
                "backoff-max": "10m",
                "expired": "auto",
                "group-limit": "1",
                "max-leased": "0",
                "rate": "0",
                "paused": "no",
            },
        )
        queue.configure(ttl=3_600)
        line = "configure tuned ttl 1h"
        wait_until(
            lambda: any(line in entry["lines"] for entry in self.get("page/log")["entries"]),
            30,
            "the log view shows the command",
        )
        self.assertIn(
            "configure tuned ttl_ms 3600000", [each["command"] for each in self.get("log")]
        )

    def test_groups_and_limits(self):
        queue = self.whole.client.queue("grouped")
        queue.configure(max_leased=1, rate="6000/m")
        queue.enqueue_many(["1", "2", "3"], group=ODD)
        queue.enqueue("4", group="other")
        self.whole.client.queue("next page").enqueue("x")
        self.assertIsNone(self.get("page/queues/grouped")["bound"])
        queue.lease(3_600)
        found = self.get("page/queues/grouped")
        self.assertEqual(
            [found[field] for field in ("behind", "groups", "limits", "bound")],
            [2, 2, ["max-leased 1", "rate 100/s"], "max-leased"],
        )
        self.assertEqual(
            [each["group"] for each in self.get("page/queues/grouped/messages")["messages"]],
            ["other"],
        )
        page = self.get("page/queues?order=behind&limit=1")
        self.assertEqual(
            (page["behind"], page["queues"][0]["behind"], page["more"]), (2, 2, "2/grouped")
        )
        following = self.get("page/queues?order=behind&after=2/grouped")["queues"]
        self.assertNotIn("grouped", [each["name"] for each in following])

    def test_topics_and_schedules(self):
        client, name = self.whole.client, "x/<i> \udcff"
        link = {"name": "x/<i> \\xff", "path": "x%2F%3Ci%3E%20%FF"}
        client.queue(name).subscribe("news")
        client.queue("timed").schedule(name, "x", cron="0 0 29 2 *")
        planned = wait_until(lambda: client.schedules("timed")[0].next, 30, "a tick is planned")
        self.assertEqual(
            self.get("page/queues/news")["subscribers"],
            {"count": 1, "start": 0, "items": [link], "more": None},
        )
        self.assertEqual(
            self.get(f"page/queues/{link['path']}")["topics"]["items"],
            [{"name": "news", "path": "news"}],
        )
        self.assertEqual(
            self.get("page/queues/timed")["schedules"]["items"],
            [
                {
                    "name": link["name"],
                    "rule": "0 0 29 2 *",
                    "zone": "UTC",
                    "last": None,
                    "next": planned,
                    "late": None,
                }
            ],
        )
        self.assertEqual(self.get("page/queues?find=timed")["count"], 1)

    def test_a_long_message(self):
        (number,) = self.whole.client.queue("long").enqueue_many(["é" * 5_000])
        (message,) = self.get("page/queues/long/messages")["messages"]
        self.assertEqual((message["size"], message["cut"]), (10_000, True))
        self.assertLess(len(message["text"]), 1_000)
        whole = self.get(f"page/queues/long/messages/{number}")
        self.assertEqual((whole["text"], whole["history"]), ("é" * 5_000, []))
        self.assertEqual(self.whole.ask("page/queues/long/messages/999")[0], 404)

    def test_a_tree_of_keys(self):
        client = self.whole.client
        for name in ("a", "b/1", "b/2/x", "b/2/y", "b0", "c//d", "b"):
            client.kv_put(name, f"<{name}>")
        for number in range(130):
            client.kv_put(f"m/{number:03}", "")
            client.kv_put(f"n{number:03}/x", "")

        def names(path: str) -> tuple[list[str], list[str]]:
            found = self.get(f"page/keys?in={path}")
            folders, keys = found["folders"], found["keys"]
            while found["more"] is not None:
                found = self.get(f"page/keys?in={path}&after={quote(found['more'])}")
                folders, keys = folders + found["folders"], keys + found["keys"]
            return [each["name"] for each in folders], [each["name"] for each in keys]

        folders, keys = names("")
        self.assertEqual(keys, ["a", "b", "b0"])
        self.assertEqual(folders, ["b", "c", "m", *(f"n{number:03}" for number in range(130))])
        self.assertEqual(names("b%2F"), (["2"], ["1"]))
        self.assertEqual(names("c%2F"), ([""], []))
        self.assertEqual(names("m%2F"), ([], [f"{number:03}" for number in range(130)]))
        client.kv_put("o/bytes", b"\xff")
        client.kv_put("o/long", "é" * 500)
        self.assertEqual(
            [key["text"] for key in self.get("page/keys?in=o%2F")["keys"]], [None, "é" * 60]
        )
        (key,) = self.get("page/keys?in=b%2F")["keys"]
        self.assertEqual((key["path"], key["text"]), ("b%2F1", "<b/1>"))

    def test_a_full_page_that_ends_in_a_subfolder_is_the_last(self):
        names = [f"c/{number:02}" for number in range(99)]
        names += [f"c/z/{number}" for number in range(30)]
        self.whole.client.execute([{"put": f"b/2/{name}", "value": ""} for name in names])
        self.addCleanup(self.whole.client.execute, [{"delete": f"b/2/{name}"} for name in names])
        found = self.get("page/keys?in=b%2F2%2Fc%2F")
        self.assertEqual((len(found["keys"]), len(found["folders"]), found["more"]), (99, 1, None))

    def test_the_log(self):
        client = self.whole.client
        for number in range(60):
            client.queue("logged").enqueue(f"needle {number}")
        last = self.last_index()
        found = self.get("page/log?limit=30")
        self.assertEqual(
            [entry["index"] for entry in found["entries"]], list(range(last, last - 30, -1))
        )
        self.assertEqual(found["more"], last - 29)
        older = self.get(f"page/log?limit=5&after={found['more']}")
        self.assertEqual(older["entries"][0]["index"], last - 30)
        found = self.get("page/log?find=NEEDLE%201&limit=100")
        self.assertIn("only the first 200 bytes of each message", found["searched"])
        self.assertEqual(len(found["entries"]), 11)
        self.assertIsNone(found["more"])

    def test_the_log_shows_a_write_of_the_history_in_short(self):
        append(self.whole.client, [record(1), record(2)], queue="recorded")
        entries = self.get("page/log?find=recorded/raftnet.history")["entries"]
        text = "\n".join(line for entry in entries for line in entry["lines"])
        self.assertRegex(text, r"raftnet.history/f+ \(\d+ bytes of binary data\) ttl 7d")
        self.assertNotIn("\\", text)

    def test_wrong_questions(self):
        for path in (
            "page/queues?limit=x",
            "page/queues?order=colour",
            "page/queues?after=x",
            "page/log?after=-1",
            f"page/queues/{'x' * 256}",
        ):
            status, found = self.whole.ask(path)
            self.assertEqual(status, 400, (path, found))
        self.assertEqual(self.whole.ask("page/other.js")[0], 404)

    def test_no_route_fails_on_a_long_or_odd_value(self):
        for route in ROUTES:
            if route.path == "/page/stream":  # it has no end
                continue
            for value in ("x" * 300, "%FF", "9" * 30):
                paths = [re.sub(r"\{\w+\}", value, route.path[1:])]
                plain = re.sub(r"\{\w+\}", "1", route.path[1:])
                paths += [f"{plain}?{each.name}={value}" for each in route.parameters]
                for path in paths:
                    with self.subTest(path):
                        self.assertNotEqual(self.whole.ask(path)[0], 500)
        self.assertEqual(self.whole.ask(f"queues/{'x' * 256}/schedules/s/run", "POST")[0], 400)


if __name__ == "__main__":
    unittest.main()
