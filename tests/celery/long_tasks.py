"""Celery's features on a real cluster: three nodes with a secret, and a token with a prefix.

python -m unittest tests.celery.long_tasks
"""

import base64
import json
import os
import pickle
import tempfile
import time
import unittest
from datetime import UTC, datetime, timedelta
from unittest import mock

from celery import Celery, chain, chord, exceptions, group
from kombu.exceptions import OperationalError

from raftnet.celery import results
from raftnet.client import Client
from raftnet.report.celerycalls import celery_call
from tests.celery import shop
from tests.celery.project import (
    LIMIT_S,
    Project,
    secured_cluster,
    url_of,
    wait_until_empty,
)
from tests.celery.shop import add, collect, echo, fail, note
from tests.celery.troubles import noise
from tools.processes import LocalCluster, wait_until

PREFIX = "shop/"
MEBIBYTE = 1 << 20


def setUpModule():
    global client, project, token
    folder = unittest.enterModuleContext(tempfile.TemporaryDirectory(prefix="raftnet-"))
    cluster = unittest.enterModuleContext(secured_cluster(3, folder))
    client = unittest.enterModuleContext(Client(cluster.endpoint))
    url = client.create_token("shop", prefix=PREFIX)
    token = url.removeprefix("raftnet://").partition("@")[0]
    project = unittest.enterModuleContext(
        Project(url, broker_transport_options={"global_keyprefix": PREFIX})
    )
    project.start_worker(
        "--task-events",
        "--hostname",
        "first@shop",
        queues="celery,other,mail,audit,left,right,everyone",
    )
    add.delay(1, 1).get(LIMIT_S)


class ShopCase(unittest.TestCase):
    def setUp(self):
        project.forget_notes()
        project.app.set_current()
        self.gate = self._testMethodName
        self.addCleanup(project.open_gate, self.gate)

    def keys(self, prefix):
        return [key.decode() for key, _, _ in client.kv_list(PREFIX + prefix)]


class SendRole(unittest.TestCase):
    def test_it_is_not_enough(self):
        url = client.create_token("front", "send")
        text = "has the role send, but Celery needs the role write"
        with (
            Celery(broker=url, set_as_current=False) as app,
            self.assertRaisesRegex(exceptions.ImproperlyConfigured, text),
        ):
            app.send_task("add")


class Results(ShopCase):
    def test_a_result_is_a_key_that_expires_until_it_is_forgotten(self):
        result = add.delay(2, 3)
        self.assertEqual(result.get(LIMIT_S), 5)
        self.assertTrue(client.kv_get(f"{PREFIX}celery/task-meta/{result.id}").expires_ms)
        self.assertEqual(pickle.loads(pickle.dumps(result)).get(LIMIT_S), 5)
        result.forget()
        self.assertEqual(result.state, "PENDING")

    def test_a_failure_is_raised(self):
        with self.assertRaisesRegex(ValueError, "^x$"):
            fail.delay().get(LIMIT_S)

    def test_a_wait_times_out(self):
        result = note.delay("slow", self.gate)
        for timeout in (0, 0.05):
            with self.assertRaises(exceptions.TimeoutError):
                result.get(timeout)

    def test_a_wait_sends_no_requests_while_nothing_happens(self):
        reads = []
        for task_ids in (["alone"], ["first", "second"]):
            reads.clear()
            with (
                mock.patch.object(results, "read_many", wraps=results.read_many) as read_many,
                mock.patch.object(results, "TICK_S", 0.3),
            ):
                list(
                    project.app.backend.get_many(
                        task_ids,
                        max_iterations=4,
                        on_interval=lambda: reads.append(read_many.call_count),
                    )
                )
            self.assertEqual(reads, [reads[0]] * 3)

    def test_progress_reaches_on_message(self):
        messages = []

        def on_message(meta):
            messages.append((meta["status"], meta["result"]))
            project.open_gate(self.gate)

        shop.progress.delay(self.gate).get(LIMIT_S, on_message=on_message)
        self.assertEqual(messages, [("PROGRESS", {"done": 1}), ("SUCCESS", "started")])

    def test_a_success_is_never_replaced(self):
        result = add.delay(2, 3)
        result.get(LIMIT_S)
        project.app.backend.mark_as_failure(result.id, ValueError())
        self.assertEqual(project.app.AsyncResult(result.id).get(LIMIT_S), 5)

    def test_a_group_yields_results_as_they_come(self):
        result = group(note.s("slow", self.gate), echo.s("quick")).delay()
        members = result.iter_native(LIMIT_S)
        self.assertEqual(next(members)[1]["result"], "quick")
        project.open_gate(self.gate)
        self.assertEqual(next(members)[1]["result"], "slow")

    def test_a_groups_results_may_be_larger_than_one_reply(self):
        result = group(shop.large.s(MEBIBYTE - 1000) for _ in range(6)).delay()
        result.get(LIMIT_S)
        result.save()
        restored = project.app.GroupResult.restore(result.id)
        self.assertEqual([len(text) for text in restored.get(LIMIT_S)], [MEBIBYTE - 1000] * 6)

    def test_an_oversized_result_or_exception_fails_its_task(self):
        for task in (shop.large.s(MEBIBYTE), fail.s(size=MEBIBYTE)):
            with self.assertRaisesRegex(OperationalError, "cannot store a result: .*1048576"):
                task.delay().get(LIMIT_S)


class Canvas(ShopCase):
    def test_a_chain(self):
        self.assertEqual(chain(add.s(1, 2), add.s(3), add.s(4)).delay().get(LIMIT_S), 10)

    def test_a_chord_keeps_its_order_and_deletes_its_members(self):
        members = [add.s(0, 0).set(countdown=0.3)] + [add.s(number, 0) for number in range(1, 30)]
        result = chord(members, echo.s()).delay()
        self.assertEqual(result.get(LIMIT_S), list(range(30)))
        key = f"celery/chord-state/{result.parent.id}"
        wait_until(
            lambda: self.keys(key) == [f"{PREFIX}{key}/state"], LIMIT_S, "the members are deleted"
        )

    def test_the_body_can_read_every_members_result(self):
        for _ in range(10):
            members = [echo.s(number) for number in range(2)]
            body = shop.states_of.si([member.freeze().id for member in members])
            self.assertEqual(chord(members, body).delay().get(LIMIT_S), ["SUCCESS"] * 2)

    def test_nested_and_replaced_chords(self):
        inner = chord([echo.s(1), echo.s(2)], echo.s())
        ends_in_group = echo.s(5) | group(add.s(1), add.s(2))
        result = chord([inner, shop.fan_out.s(2), ends_in_group], echo.s()).delay()
        self.assertEqual(result.get(LIMIT_S), [[1, 2], [0, 1], [6, 7]])

    def test_a_member_adds_another(self):
        result = chord([shop.recruit.s(), echo.s("second")], echo.s()).delay()
        self.assertCountEqual(result.get(LIMIT_S), ["recruiter", "second", "recruit"])

    def test_members_that_store_no_results(self):
        members = [echo.s(number).set(ignore_result=True) for number in range(2)]
        self.assertEqual(chord(members, echo.s()).delay().get(LIMIT_S, propagate=False), [0, 1])

    def test_a_failed_member_fails_the_body_and_calls_its_errback(self):
        body = collect.s("body").on_error(note.si("errback"))
        result = chord([fail.s(), echo.s(1)], body).delay()
        with self.assertRaisesRegex(ValueError, "^x$"):
            result.get(LIMIT_S)
        error = result.get(LIMIT_S, propagate=False)
        self.assertIsInstance(error, exceptions.ChordError)
        self.assertIn("raised ValueError", str(error))
        self.assertEqual(project.wait_for_notes(1), ["errback"])

    def test_values_that_are_too_large_together_fail_the_body(self):
        result = chord([echo.s(noise(MEBIBYTE // 2, seed)) for seed in range(2)], echo.s()).delay()
        with self.assertRaisesRegex(exceptions.ChordError, "cannot publish"):
            result.get(LIMIT_S)

    def test_a_member_that_is_delivered_twice_counts_once(self):
        members = [note.s("twice"), note.s("slow", self.gate)]
        queue = client.queue(PREFIX + "celery")
        queue.pause()
        result = chord(members, collect.s("body")).delay()
        queue.enqueue(queue.peek()[0].data)
        queue.unpause()
        project.wait_for_notes(3)
        echo.delay(1).get(LIMIT_S)  # the one free process has finished both deliveries
        project.open_gate(self.gate)
        self.assertEqual(result.get(LIMIT_S), ["twice", "slow"])
        self.assertEqual(project.notes().count("body"), 1)

    def test_a_frozen_chord_runs_each_time_that_it_is_applied(self):
        frozen = chord([echo.s(1), echo.s(2)], collect.s("body"))
        group_id = frozen.freeze().parent.id
        key = f"celery/chord-state/{group_id}"
        for run in (1, 2):
            frozen.delay()
            project.wait_for_notes(run)
            wait_until(lambda: len(self.keys(key)) == 1, LIMIT_S, "the chord is done")


class Delivery(ShopCase):
    def test_a_retry_is_not_taken_for_a_duplicate(self):
        self.assertEqual(shop.third_time_lucky.delay().get(LIMIT_S), 2)

    def test_a_countdown_waits_in_the_cluster(self):
        began = time.time()
        self.assertGreaterEqual(shop.now.apply_async(countdown=0.3).get(LIMIT_S), began + 0.3)
        queue = client.queue(PREFIX + "other")
        self.addCleanup(queue.purge)
        for days in (1, 100):
            add.apply_async((1, 2), queue="other", eta=datetime.now(UTC) + timedelta(days))
        self.assertEqual(queue.describe().delayed, 2)
        _, (message, _) = queue.inspect(state="delayed")
        self.assertEqual(celery_call(message.message).text, "add(1, 2)")

    def test_an_expired_task_is_revoked(self):
        with self.assertRaises(exceptions.TaskRevokedError):
            add.apply_async((1, 2), countdown=0.2, expires=0.1).get(LIMIT_S)

    def test_a_rejected_task_is_requeued_or_becomes_a_dead_letter(self):
        self.assertEqual(shop.refuse.delay(requeue=True).get(LIMIT_S), "redelivered")
        shop.refuse.delay(requeue=False)
        dead = client.queue(PREFIX + "celery.dead").dequeue(LIMIT_S)
        self.assertEqual(celery_call(dead.data).text, "refuse(requeue=False)")

    def test_a_message_of_another_program_becomes_a_dead_letter(self):
        bodies = [b"\xff", b"[]", b'{"properties": {}}', b"[" * 100_000]
        client.queue(PREFIX + "other").enqueue_batch(bodies)
        dead = client.queue(PREFIX + "other.dead")
        self.assertEqual([dead.dequeue(LIMIT_S).data for _ in bodies], bodies)
        self.assertEqual(add.apply_async((1, 2), queue="other").get(LIMIT_S), 3)

    def test_an_oversized_message_is_refused_with_advice(self):
        with self.assertRaisesRegex(OperationalError, "1048576.*pass an id"):
            echo.delay(noise(MEBIBYTE))
        echo.apply_async(("x" * MEBIBYTE,), compression="zlib", ignore_result=True)


class Routing(ShopCase):
    """The producer declares no queue, so only the worker's bindings can route these tasks."""

    def copies(self, exchange, routing_key, queues):
        """Publish a task, and return how often it ran."""
        note.apply_async(("routed",), exchange=exchange, routing_key=routing_key, declare=[])
        for name in queues:
            wait_until_empty(client.queue(PREFIX + name))
        for name in queues:  # with early acknowledgements, an empty queue is not enough
            group(echo.s(1), echo.s(2)).apply_async(queue=name).get(LIMIT_S)
        copies = len(project.notes())
        project.forget_notes()
        return copies

    def test_a_direct_exchange(self):
        self.assertEqual(self.copies("work", "work.other", ["other"]), 1)
        with self.assertRaisesRegex(OperationalError, "no queue is bound to the exchange 'work'"):
            self.copies("work", "work.unknown", ["other"])

    def test_a_topic_exchange(self):
        self.assertEqual(self.copies("news", "daily.mail", ["mail", "audit"]), 2)
        self.assertEqual(self.copies("news", "daily.print", ["mail", "audit"]), 1)

    def test_a_fanout_exchange(self):
        self.assertEqual(self.copies("both", "any", ["left", "right"]), 2)

    def test_a_broadcast(self):
        note.apply_async(("to all",), queue="everyone")
        self.assertEqual(project.wait_for_notes(1), ["to all"])


class Control(ShopCase):
    def inspect(self):
        return project.app.control.inspect(["first@shop"], timeout=LIMIT_S)

    def test_inspect_active_and_terminate(self):
        result = note.delay("endless", self.gate)
        project.wait_for_notes(1)
        active = wait_until(lambda: self.inspect().active()["first@shop"], LIMIT_S, "it is active")
        self.assertEqual([task["id"] for task in active], [result.id])
        result.revoke(terminate=True)
        with self.assertRaises(exceptions.TaskRevokedError):
            result.get(LIMIT_S)

    def test_a_call_leaves_no_key_behind(self):
        before = self.keys("celery/exchange-bindings/")
        self.assertEqual(self.inspect().ping(), {"first@shop": {"ok": "pong"}})
        self.assertEqual(self.keys("celery/exchange-bindings/"), before)

    def test_a_listener_gets_the_events_of_its_routing_key(self):
        types = []

        def on_event(event):
            types.append(event["type"])
            receiver.should_stop = event["type"] == "task-succeeded"

        with project.app.connection() as connection:
            receiver = project.app.events.Receiver(connection, {"*": on_event}, "task.#")
            receiver.on_consume_ready = lambda *_, **__: self.inspect().ping() and add.delay(1, 2)
            receiver.capture(timeout=LIMIT_S)
        self.assertEqual(types[-3:], ["task-received", "task-started", "task-succeeded"])
        self.assertFalse([name for name in types if not name.startswith("task-")])
        self.assertEqual(self.keys("celery/exchange-bindings/celeryev/"), [])

    def test_no_report_shows_the_token(self):
        reports = [
            project.run("report"),
            self.inspect().conf(),
            self.inspect().stats(),
            project.log(),
            project.app.backend.as_uri(),
        ]
        for report in reports:
            self.assertNotIn(token.partition(".")[2], str(report))
        for report in reports[:4]:
            self.assertIn("raftnet://**@127.0.0.1:", str(report))


class Refusals(unittest.TestCase):
    def assert_refused(self, error, pattern, url, **options):
        with (
            Project(url, broker_transport_options=options),
            self.assertRaisesRegex(error, pattern) as caught,
        ):
            add.delay(1, 2)
        self.assertNotIn("\n", str(caught.exception))
        self.assertNotIn(token.partition(".")[2][:-1], str(caught.exception))

    def test_a_wrong_token(self):
        wrong_token = token[:-1] + "01"[token.endswith("0")]
        url = project.settings["broker_url"].replace(token, wrong_token)
        self.assert_refused(OperationalError, "cannot connect: .*token", url)

    def test_a_missing_prefix(self):
        self.assert_refused(
            OperationalError,
            "set the transport option global_keyprefix",
            project.settings["broker_url"],
        )

    def test_invalid_settings(self):
        url = project.settings["broker_url"]
        self.assert_refused(exceptions.ImproperlyConfigured, "copy the whole URL", url[:-5])
        self.assert_refused(exceptions.ImproperlyConfigured, "lease_s", url, lease_s="long")
        self.assert_refused(exceptions.ImproperlyConfigured, "keyprefix", url, global_keyprefix=1)
        self.assert_refused(exceptions.ImproperlyConfigured, "with commas", f"{url};{url}")

    def test_a_database_or_virtual_host(self):
        for url in (project.settings["broker_url"], "raftnet://127.0.0.1:5001", "raftnet://"):
            for path in ("/0", "/shop"):
                self.assert_refused(
                    exceptions.ImproperlyConfigured,
                    f"ends with '{path}'.*global_keyprefix",
                    url + path,
                )


class SettingsForTls(unittest.TestCase):
    DEMANDS = (
        ("broker_use_ssl", {"broker_use_ssl": {"ssl_cert_reqs": 0}}),
        ("redis_backend_use_ssl", {"redis_backend_use_ssl": {"ssl_cert_reqs": 2}}),
        ("ssl", {"broker_transport_options": {"ssl": True}}),
        ("is_secure", {"broker_transport_options": {"is_secure": "True"}}),
        ("ssl_ca_certs", {"result_backend_transport_options": {"ssl_ca_certs": "ca.pem"}}),
    )

    @classmethod
    def setUpClass(cls):
        cls.plain = cls.enterClassContext(LocalCluster(1)).start()

    def connect(self, url, **settings):
        with Project(url, **settings) as other, other.app.connection() as connection:
            connection.connect()
            other.app.backend.as_uri()

    def test_each_is_refused_without_encryption(self):
        for name, settings in self.DEMANDS:
            with (
                self.subTest(name),
                Project(url_of(self.plain), **settings),
                self.assertRaisesRegex(
                    exceptions.ImproperlyConfigured, f": {name} is set.*not be encrypted.*--secret"
                ),
            ):
                add.delay(1, 2)
        with Client(self.plain.endpoint) as plain:
            self.assertEqual(plain.queue("celery").size().messages, 0)

    def test_each_is_met_with_a_token(self):
        for name, settings in self.DEMANDS:
            with self.subTest(name), self.assertNoLogs("raftnet"):
                self.connect(project.settings["broker_url"], **settings)

    def test_a_setting_that_is_off(self):
        self.connect(
            url_of(self.plain), broker_use_ssl=False, broker_transport_options={"ssl": "False"}
        )

    def test_a_url_that_asks_for_tls_is_refused(self):
        url = url_of(self.plain)
        (address,) = self.plain.addresses
        self.enterContext(mock.patch.dict(os.environ, RAFTNET_SERVERS=address))
        for demand in (f"raftnet+ssl://{address}", f"{url}?ssl=true", f"{url}/?ssl=true"):
            with self.subTest(broker=demand), self.assertRaises(exceptions.ImproperlyConfigured):
                self.connect(demand)
            with self.subTest(backend=demand), self.assertRaises(exceptions.ImproperlyConfigured):
                self.connect(url, result_backend=demand)
        with self.assertRaisesRegex(exceptions.ImproperlyConfigured, "not rediss://; for TLS"):
            self.connect(f"rediss://{address}", broker_transport="raftnet.celery:Transport")


class TokenInEverySetting(unittest.TestCase):
    def setUp(self):
        self.url = project.settings["broker_url"]
        self.secret = token.partition(".")[2]

    def begin(self, **settings):
        options = {"global_keyprefix": f"{PREFIX}tokens/"}
        return self.enterContext(Project(self.url, broker_transport_options=options, **settings))

    def test_no_report_log_or_message_shows_it(self):
        other = self.begin(
            result_backend=self.url,
            broker_read_url=self.url,
            broker_write_url=self.url,
            QUEUES={"default": [self.url]},
            accept_content=["json", "pickle"],
        )
        result = add.delay(1, 2)
        echo.apply_async([result], serializer="pickle", ignore_result=True, queue="other")
        message = client.queue(f"{PREFIX}tokens/other").dequeue()
        body = base64.b64decode(json.loads(message.data)["body"])
        other.start_worker("--pool", "solo", "--loglevel", "debug")
        result.get(LIMIT_S)
        inspect = other.app.control.inspect(timeout=LIMIT_S, limit=1)
        reports = [inspect.conf(), inspect.report(), inspect.stats(), other.run("report")]
        reports.append(other.run("graph", "workers", "nodes:a", "threads:0"))
        for report in [*reports, other.log(), repr(other.app.connection()), body]:
            self.assertNotIn(self.secret, str(report))
            self.assertIn("raftnet://**@127.0.0.1:", str(report))

    def test_a_pickled_backend_takes_the_token_from_the_settings(self):
        backend = self.begin(result_backend=self.url).app.backend
        backend.store_result("stored", 3, "SUCCESS")
        pickled = pickle.dumps(backend)
        self.assertEqual(pickle.loads(pickled).get_result("stored"), 3)
        self.begin()  # only its broker has the token
        self.assertEqual(pickle.loads(pickled).get_result("stored"), 3)
        with (
            Project("memory://"),
            self.assertRaisesRegex(exceptions.ImproperlyConfigured, "set result_backend"),
        ):
            pickle.loads(pickled)


if __name__ == "__main__":
    unittest.main()
