"""Sentry's events of real pools, with the real SDK. Its transport keeps them on this machine."""

import json
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from tests.environments.platforms.long_frameworks import LIMIT_S, WORK, ProjectCase
from tools.processes import wait_until

SETTINGS = """
import json, sentry_sdk
from raftnet.client import Client
INSTALLED_APPS = ["shop"]
TASKS = {"default": {"BACKEND": "raftnet.tasks.django.Backend", "OPTIONS": {"ATTEMPTS": 2}}}

class Transport(sentry_sdk.transport.Transport):
    def capture_envelope(self, envelope):
        if event := envelope.get_event():
            self.capture_event(event)

    def capture_event(self, event):
        with Client() as client:
            client.queue("events").enqueue(json.dumps(event))

sentry_sdk.init(dsn="http://key@127.0.0.1/1", transport=Transport)
if hasattr(sentry_sdk, "new_trace"):  # it also gives the current scope a trace, which runs inherit
    sentry_sdk.new_trace()
"""
TASKS = """
import asyncio, django, os, sentry_sdk, time
if django.VERSION >= (6,):
    from django.tasks import task
else:
    from django_tasks import task
from raftnet.tasks import Reject, Retry, asleep, current, sleep
from raftnet.tasks.django import app

def begin(how):
    sentry_sdk.set_tag(f"job {current().id}", "yes")
    if how != "hang":
        app.client.queue("traces").enqueue(sentry_sdk.get_traceparent().split("-")[0])
    if how == "raise":
        sentry_sdk.set_user({"id": str(current().id)})
    if how == "cancel":
        app.client.queue("default").cancel(current().id, running=True)
    if how == "crash":
        os._exit(1)

def end(how):
    if how == "retry" and current().attempt == 1:
        raise Retry(0) from OSError()
    if error := {"raise": KeyError, "reject": Reject, "retry always": Retry}.get(how):
        raise error
    return object() if how == "result" else None

def plain(how):
    begin(how)
    while how == "hang" or how == "cancel" and not current().cancelled:
        time.sleep(0.01)
    sleep("nap", 0.1) if how == "wait" else time.sleep(0.01)
    return end("raise" if how == "cancel" else how)

async def awaited(how):
    begin(how)
    await (asleep("nap", 0.1) if how == "wait"
           else asyncio.sleep(100 if how in ("hang", "cancel") else 0.01))
    return end(how)

app.task(plain, attempts=2), app.task(awaited, attempts=2)
plain_task, awaited_task = task(plain), task(awaited)
"""
NAMES = "plain", "awaited", "shop.tasks.plain", "shop.tasks.awaited"
ATTEMPTS = {
    "raise": [1, 2],
    "reject": [1],
    "result": [1],
    "retry always": [2],
    "retry": [],
    "wait": [],
    "cancel": [],
    "return": [],
}
PRELOADED = """
import os, sentry_sdk
sentry_sdk.init(os.environ["DSN"], shutdown_timeout=60)
sentry_sdk.capture_message("import")

def run(message):
    sentry_sdk.capture_message("job")
    sentry_sdk.flush()
"""


class Receiver(BaseHTTPRequestHandler):
    """Notes the connection of each event, and keeps connections open."""

    protocol_version = "HTTP/1.1"

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.server.connections.append(self)
        self.send_response_only(204)
        self.end_headers()


class PreloadedTransportTest(ProjectCase):
    def test_each_process_sends_its_own_event_on_its_own_connection(self):
        server = self.enterContext(ThreadingHTTPServer(("127.0.0.1", 0), Receiver))
        server.connections = []
        threading.Thread(target=server.serve_forever).start()
        self.addCleanup(server.shutdown)
        self.write("jobs.py", PRELOADED)
        self.client.queue("default").enqueue_batch(["a", "b"])
        ended = self.python(
            *WORK,
            "jobs:run",
            "--preload",
            "--max-jobs=1",
            "--burst",
            "--quiet",
            DSN=f"http://key@127.0.0.1:{server.server_port}/1",
        )
        self.assertNotIn("--preload", ended.stderr)
        self.assertEqual((len(server.connections), len(set(server.connections))), (3, 3))


class SentryTest(ProjectCase):
    def events_of(self, calls, **fields):
        """Run the calls, check that each failed attempt is one event, and that each run has its own
        trace. Return the events."""
        queue, events, expected = self.client.queue("default"), self.client.queue("events"), []
        for name, args, attempts in calls:
            id = queue.submit(json={"task": name, "args": args, **fields}).id
            expected += [(name, id, attempt) for attempt in attempts]
        wait_until(lambda: not self.unfinished(queue), LIMIT_S, "the jobs are done")
        queue.submit(json={"task": "plain", "args": ["return"]}).result(LIMIT_S)
        found = [json.loads(each.data) for each in events.dequeue_many(1000)]
        self.assertCountEqual(
            [
                tuple(map(each["contexts"].get("raftnet", {}).get, ("task", "id", "attempt")))
                for each in found
            ],
            expected,
        )
        of_events = [each["contexts"]["trace"]["trace_id"] for each in found]
        of_runs = [each.data.decode() for each in self.client.queue("traces").dequeue_many(1000)]
        for traces in (of_events, of_runs):
            self.assertCountEqual(traces, set(traces))
        for event, trace in zip(found, of_events, strict=True):
            if len(event["tags"]) > 2:  # the run has called `begin`
                self.assertIn(trace, of_runs)
        return found

    def check(self, *options):
        self.write("settings.py", SETTINGS)
        self.write("shop/tasks.py", TASKS)
        self.client.queue("default").configure(backoff="10ms")
        pool = self.enterContext(
            subprocess.Popen(
                [sys.executable, *WORK, "raftnet.tasks.django:app", "--processes", "1", *options],
                cwd=self.folder,
                env=self.variables | {"DJANGO_SETTINGS_MODULE": "settings"},
                stderr=subprocess.DEVNULL,
            )
        )
        self.addCleanup(pool.terminate)
        for event in self.events_of(
            [(name, [how], attempts) for name in NAMES for how, attempts in ATTEMPTS.items()]
        ):
            job, error = event["contexts"]["raftnet"], event["exception"]["values"][-1]
            self.assertEqual(
                event["tags"],
                {
                    "raftnet.task": job["task"],
                    f"job {job['id']}": "yes",
                    "raftnet.queue": "default",
                },
            )
            self.assertEqual(
                event.get("user"), {"id": str(job["id"])} if error["type"] == "KeyError" else None
            )
            self.assertIs(error["mechanism"]["handled"], False)
        self.addCleanup(self.client.queue("default").configure, delivery_limit=20)
        self.client.queue("default").configure(delivery_limit=3)
        self.events_of([("plain", [], [1, 1, 1])])  # it cannot start, which uses no attempt
        self.client.queue("default").configure(delivery_limit=1)
        self.events_of([("plain", ["crash"], [1])])
        for name in NAMES[:2]:
            (event,) = self.events_of([(name, ["hang"], [1])], raftnet_time_limit=0.2)
            self.assertEqual(event["message"], f"{name}: time limit")

    def test_one_job_at_a_time(self):
        self.check()

    def test_preloaded_workers(self):
        self.check("--preload", "--max-jobs", "3")

    def test_threads_and_an_event_loop(self):
        self.check("--concurrency", "8")
