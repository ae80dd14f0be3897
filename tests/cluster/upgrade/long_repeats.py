"""Every route that accepts an Idempotency-Key, repeated with an equal, a shorter, a longer and a
different request through two web processes. One of them may be of the last release.

    python3 -m unittest tests.cluster.upgrade.long_repeats
"""

import contextlib
import http.client
import itertools
import json
import random
import tempfile
import unittest
from typing import NamedTuple

from raftnet.client import Client
from raftnet.web.api.routes import IDEMPOTENCY_KEY
from raftnet.web.api.table import ROUTES
from tests.support import launch, releases
from tests.support.steadyleader import STEADY_LEADER
from tools.processes import LocalCluster

SEED = 1
KEYED = [route for route in ROUTES if IDEMPOTENCY_KEY in route.headers]
ENQUEUE, EXECUTE, SETTINGS = "POST /queues/{queue}", "POST /execute", "PUT /queues/{queue}"
RUN = "POST /queues/{queue}/schedules/{name}/run"


class Asked(NamedTuple):
    """The parts of a request that can differ under one key."""

    query: str = ""
    body: str | None = None


class Answered(NamedTuple):
    status: int
    body: bytes
    headers: tuple[str | None, ...]

    def ids(self):
        """Return the ids of the messages that the response names."""
        if self.status >= 300 or not self.body:
            return []
        document = json.loads(self.body)
        objects = document if isinstance(document, list) else [document]
        nested = [
            each
            for one in objects
            for name in ("messages", "outcomes")
            if isinstance(one.get(name), list)
            for each in one[name]
        ]
        return [
            *(number for one in objects for number in one.get("ids", ())),
            *(one["id"] for one in objects + nested if "id" in one),
        ]


class Scene:
    """A new queue with everything that a route can refer to."""

    def __init__(self, client, name, chance):
        self.client, self.name, self.chance = client, name, chance
        self.queue = client.queue(name)
        self.queue.enqueue_batch(["old"] * 9)
        (leased,) = self.queue.lease(600)
        self.delayed = self.queue.enqueue_batch(["later"] * 3, delay_s=600)
        self.queue.schedule("yearly", "tick", cron="0 0 29 2 *")
        self.queue.subscribe(f"{name}/topic")
        client.kv_put(name, "value")
        self.parts = {
            "queue": name,
            "key*": name,
            "topic": f"{name}%2Ftopic",
            "name": "yearly",
            "receipts": leased.receipt,
            "id": self.delayed[0],
        }

    def stored(self):
        """Return the text of each message in the queue, by id."""
        return {each.id: each.message for each in self.queue.inspect(1000, state="all")[1]}

    def variants(self, name):
        """Return lists of a first, a shorter, a longer and different requests. A new route fails
        here until it is added."""
        count = self.chance.randint(2, 6)
        counts = count, self.chance.randrange(1, count), count + self.chance.randint(1, 6)
        bodies = [Asked("", text) for text in ("body", "b", "a longer body", "BODY")]
        no_body = [Asked(), *bodies[:1]]
        takes = [*(Asked(f"count={each}") for each in counts), Asked("wait=0.01")]
        ids = [Asked(f"ids={','.join(map(str, self.delayed[:each]))}") for each in (2, 1, 3)]
        reasons = [Asked(f"reason={each.body[:4]}") for each in bodies[:2]]
        return {
            ENQUEUE: self.enqueues(counts),
            EXECUTE: self.transactions(counts),
            SETTINGS: [
                [
                    Asked("", json.dumps(each))
                    for each in (
                        {"ttl": 900, "max-leased": 50},
                        {"ttl": 900},
                        {"ttl": 900, "max-leased": 50, "backoff": 7},
                        {"ttl": 800},
                    )
                ]
            ],
            "POST /queues/{queue}/take": [takes],
            "POST /queues/{queue}/lease": [takes],
            "POST /ack/{receipts}": [bodies],
            "POST /nack/{receipts}": [reasons + no_body],
            "POST /reject/{receipts}": [reasons + no_body],
            "POST /extend/{receipts}": [[Asked("seconds=600"), Asked("seconds=6000"), *no_body]],
            "DELETE /queues/{queue}": [no_body],
            "DELETE /queues/{queue}/messages/{id}": [no_body],
            "POST /queues/{queue}/cancel": [ids],
            "POST /queues/{queue}/promote": [ids],
            "PUT /kv/{key*}": [bodies],
            "DELETE /kv/{key*}": [no_body],
            "PUT /queues/{queue}/topics/{topic}": [no_body],
            "DELETE /queues/{queue}/topics/{topic}": [no_body],
            "PUT /queues/{queue}/schedules/{name}": [
                [each._replace(query="cron=0+0+29+2+*") for each in bodies]
            ],
            "DELETE /queues/{queue}/schedules/{name}": [no_body],
            RUN: [no_body],
        }[name]

    def enqueues(self, counts):
        def lines(option):
            return [Asked(f"lines{option}", "new\n" * count) for count in counts]

        single, other = Asked("", "new"), Asked("lines", "other\n" * counts[0])
        option = self.chance.choice(("&priority=3", "&group=g", "&dedup=d", "&keep=600"))
        return [
            [*lines(""), other, single, *lines(option)],
            [*lines(option), *lines(""), other],
            [single, Asked("", "n"), Asked("", "a longer one"), *lines("")],
        ]

    def transactions(self, counts):
        def enqueues(**options):
            return [
                [{"enqueue": self.name, "messages": ["new"] * count} | options] for count in counts
            ]

        put, take = {"put": self.name, "value": "x"}, {"dequeue": self.name, "count": 2}
        plain, ranked = enqueues(), enqueues(priority=2)
        lists = [
            [*plain, *ranked, [put], [take], plain[0] * 2],
            [*ranked, *plain],
            [[put], *plain, [put, put], [*plain[0], {"size": self.name}]],
            [*([take, *each] for each in plain), [*plain[0], take]],
        ]
        return [[Asked("", json.dumps(each)) for each in some] for some in lists]


class RepeatsTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        folder = cls.enterClassContext(tempfile.TemporaryDirectory(prefix="raftnet-"))
        releases.unpack(releases.LAST_RELEASE, folder)
        cluster = cls.enterClassContext(LocalCluster(1, arguments=STEADY_LEADER)).start()
        cls.client = cls.enterClassContext(Client(cluster.addresses, launch.WAIT_S))
        cls.new, cls.other, cls.old = [
            cls.enterClassContext(launch.Web(cluster, **options)).start()
            for options in ({}, {}, {"root": folder})
        ]
        cls.names = (f"q{number}" for number in itertools.count())

    def tearDown(self):
        for web in (self.new, self.other, self.old):
            self.assertNotIn("Traceback", web.log_text())

    def ask(self, web, route, scene, asked):
        """Send a request with the scene's key. Half of all bodies are sent in pieces."""
        body = asked.body and asked.body.encode()
        if body and scene.chance.random() < 0.5:
            body = iter([body[:1], body[1:]])
        connection = http.client.HTTPConnection(web.address, timeout=launch.WAIT_S)
        with contextlib.closing(connection):
            connection.request(
                route.method,
                f"{route.path.format(**scene.parts)}?{asked.query}",
                body,
                {IDEMPOTENCY_KEY: scene.name, "Accept": "application/json"},
            )
            response = connection.getresponse()
            return Answered(
                response.status,
                response.read(),
                (response.getheader("Receipt"), response.getheader("ETag")),
            )

    def scenes(self):
        """Yield the route, its name, a new scene and the requests for it."""
        chance = random.Random(SEED)
        for route in KEYED:
            name = f"{route.method} {route.path}"
            for place in itertools.count():
                scene = Scene(self.client, next(self.names), chance)
                variants = scene.variants(name)
                yield route, name, scene, variants[place]
                if place + 1 == len(variants):
                    break

    def repeat_all(self, first_web, second_web):
        for route, name, scene, (first, *others) in self.scenes():
            with self.subTest(route=name, first=first):
                before = scene.stored()
                response = self.ask(first_web, route, scene, first)
                self.assertIn(response.status, route.answers, response)
                stored = scene.stored()
                added = stored.keys() - before.keys()
                self.assertEqual(set(response.ids()) - before.keys(), added)
                self.client.queue("bystander").enqueue_batch(["not ours"] * 20)

                self.assertEqual(self.ask(second_web, route, scene, first), response)
                for asked in others:
                    found = self.ask(second_web, route, scene, asked)
                    self.assertLess(found.status, 500, (asked, found))
                    if self.old not in (first_web, second_web):  # the release has no digests
                        self.assertIn(found.status, (400, 422), (asked, found))
                self.assertEqual(self.ask(first_web, route, scene, first), response)
                self.assertLessEqual(scene.stored().items(), stored.items())

    def test_two_of_todays_processes(self):
        self.repeat_all(self.new, self.other)

    def test_the_first_request_goes_to_the_release(self):
        self.repeat_all(self.old, self.new)

    def test_the_repeats_go_to_the_release(self):
        self.repeat_all(self.new, self.old)


if __name__ == "__main__":
    unittest.main()
