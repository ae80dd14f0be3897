"""Producers whose token has the role send: both clients, tasks, the command line, HTTP and SQS.

The store has two shards. The prefix's names are on shard 2, and the web process watches shard 1.
"""

import asyncio
import contextlib
import json
import re
import unittest
from concurrent.futures import ThreadPoolExecutor

from raftnet import App, shards
from raftnet.client import Client, ErrorCode, JobError, RefusedError, Role
from raftnet.security.credentials import read_url
from raftnet.tasks.delivery import oncommit
from raftnet.web.api.table import ROUTES
from raftnet.web.dashboard.routes import ROUTES as PAGE_ROUTES
from raftnet.web.sqs.dispatcher import OPERATIONS
from raftnet.wire.reservedkeys import SQS_QUEUE
from tests.client import asyncface
from tests.security.test_commandline import run
from tests.support import forks, launch
from tests.support.secretfiles import secret_file
from tests.support.stores import WAIT_S, clusters_of
from tests.web.sqs.signing import Peer
from tools.processes import own_environment, wait_until

# A new route or SQS action fails the tests until it is in one of these tables. The dashboard's
# routes, which start with /page/, are all forbidden.
ALLOWED_ROUTES = {  # with the status of the test's request
    "POST /queues/{queue}": 201,
    "POST /execute": 200,
    "GET /queues/{queue}/jobs/{id}": 404,
    "GET /openapi.json": 200,
    "GET /healthz": 200,
}
FORBIDDEN_ROUTES = """
    GET /
    GET /status
    GET /metrics
    GET /log
    GET /shards
    GET /watch
    GET /kv/
    GET /kv/{key*}
    PUT /kv/{key*}
    DELETE /kv/{key*}
    GET /queues
    GET /queues/{queue}
    PUT /queues/{queue}
    DELETE /queues/{queue}
    POST /queues/{queue}/take
    POST /queues/{queue}/lease
    POST /queues/{queue}/redrive
    POST /queues/{queue}/cancel
    POST /queues/{queue}/promote
    GET /queues/{queue}/messages
    DELETE /queues/{queue}/messages
    GET /queues/{queue}/messages/{id}
    DELETE /queues/{queue}/messages/{id}
    POST /queues/{queue}/jobs/{id}/events/{event}
    POST /ack/{receipts}
    POST /nack/{receipts}
    POST /reject/{receipts}
    POST /extend/{receipts}
    GET /subscriptions
    PUT /queues/{queue}/topics/{topic}
    DELETE /queues/{queue}/topics/{topic}
    GET /schedules
    PUT /queues/{queue}/schedules/{name}
    DELETE /queues/{queue}/schedules/{name}
    POST /queues/{queue}/schedules/{name}/run
    PUT /cluster/members/{address}
    DELETE /cluster/members/{address}
    POST /cluster/leader
    POST /cluster/snapshot
"""
ALLOWED_ACTIONS = "GetQueueUrl SendMessage SendMessageBatch"
FORBIDDEN_ACTIONS = """
    ListQueues GetQueueAttributes ListQueueTags CreateQueue SetQueueAttributes TagQueue UntagQueue
    PurgeQueue DeleteQueue ReceiveMessage DeleteMessage DeleteMessageBatch ChangeMessageVisibility
    ChangeMessageVisibilityBatch ListDeadLetterSourceQueues ListMessageMoveTasks
    StartMessageMoveTask CancelMessageMoveTask
"""
ADVICE = "has the role send.*: use a token with the role write"
URLS = {}  # by the token's name
first = root = node = web = None


def setUpModule():
    global first, root, node, web
    forks.instead_of_starts()
    first, second = unittest.enterModuleContext(clusters_of(2, secret=secret_file()))
    (node,) = second.nodes
    root = unittest.enterModuleContext(Client(first.endpoint, WAIT_S))
    URLS["everywhere"] = root.create_token("everywhere", "send")  # shard 2 gets it when it joins
    shards.add(root, second.addresses)
    assert shards.move(root, [b"shop/"], 2) == []
    URLS["front"] = root.create_token("front", "send", "shop/")
    URLS["office"] = root.create_token("office", "write", "shop/")
    web = unittest.enterModuleContext(launch.Web(first)).start()
    unittest.addModuleCleanup(asyncface.end_loop)


def tearDownModule():
    logs = node.log_text() + web.log_text()
    assert "Traceback" not in logs, logs
    assert not [name for name in URLS if token_of(name)[-32:] in logs]


def token_of(name):
    return read_url(URLS[name])[1].token


def count_refusals():
    with Client(node.endpoint, WAIT_S) as client:
        return client.statistics(node.address).numbers.get("refused_forbidden", 0)


def finish(queue, count=1):
    """Do the next jobs. The result of each is its message."""
    for _ in range(count):
        (message,) = root.queue(queue).lease(WAIT_S, wait_s=WAIT_S)
        message.ack(result=message.data)


class Case(unittest.TestCase):
    def setUp(self):
        self.name = f"shop/{type(self).__name__}-{self._testMethodName}"

    def stored(self, name=None):
        return [message.data for message in root.queue(name or self.name).dequeue_many(100)]

    @contextlib.contextmanager
    def refused(self, text):
        with self.assertRaisesRegex(RefusedError, text) as caught:
            yield
        self.assertEqual(caught.exception.code, ErrorCode.FORBIDDEN)


class ClientTest(Case):
    connect = Client

    def setUp(self):
        super().setUp()
        self.client = self.new_client()
        self.queue = self.client.queue(self.name)

    def new_client(self):
        return self.enterContext(type(self).connect(URLS["front"], WAIT_S))

    def test_every_way_to_enqueue(self):
        first = self.queue.enqueue("a", dedup="once")
        self.assertEqual(self.queue.enqueue("a", dedup="once"), first)
        self.queue.enqueue_batch(["b", "c"], ttl_s="1h")
        self.queue.enqueue_many(["d", "e"], keep_s="1h")
        self.client.execute([{"enqueue": self.name, "messages": ["f"], "group": "g"}])
        root.queue(self.name).subscribe(f"{self.name}-topic")
        self.client.queue(f"{self.name}-topic").enqueue("g")
        self.assertEqual(b"".join(self.stored()), b"abcdefg")
        self.assertEqual(self.client.rights(), (Role.SEND, 0, b"shop/"))

    def test_waiting_for_results_sends_no_forbidden_request(self):
        refusals = count_refusals()
        jobs = [self.queue.submit(str(number)) for number in range(20)]
        self.assertEqual((jobs[0].state(), jobs[0].progress().attempt), ("pending", 0))
        with self.assertRaisesRegex(JobError, "still pending"):
            jobs[0].result(0.01)
        with ThreadPoolExecutor(1) as worker:
            finishing = worker.submit(finish, self.name, 20)
            self.assertEqual(jobs[0].result(WAIT_S), 0)
            finishing.result()
            self.assertEqual(self.queue.results(jobs, WAIT_S), list(range(20)))
        self.assertEqual(count_refusals(), refusals)

    def test_many_results_are_the_first_call_of_a_client(self):
        done, failed = root.queue(self.name).enqueue_batch(["1", "2"], keep_s="1h")
        finish(self.name)
        root.queue(self.name).job(failed).cancel()
        result, *errors = self.queue.results([done, failed, failed + 1], 0, errors=True)
        self.assertEqual((result, [error.state for error in errors]), (1, ["failed", "unknown"]))

    def test_refusals_say_what_is_needed(self):
        job = self.queue.submit("kept")
        for name, call in {
            "purge": self.queue.purge,
            "dequeue": self.queue.dequeue,
            "inspect": self.queue.inspect,
            "size": self.queue.size,
            "configure": lambda: self.queue.configure(max_messages=1),
            "cancel": job.cancel,
            "get": lambda: self.client.kv_get("shop/key"),
            "put": lambda: self.client.kv_put("shop/key", "value"),
            "list": lambda: list(self.client.kv_list(f"{self.name}/jobs/")),
            "transaction": lambda: self.client.execute([{"purge": self.name}]),
        }.items():
            with self.subTest(name), self.refused(ADVICE):
                call()
        with self.refused("but an event needs the role write"):
            job.send("paid")
        with self.refused("the name bank is outside the token's prefix"):
            self.client.queue("bank").enqueue("m")
        with self.refused("has the role send.*: use a token with the role admin"):
            self.client.revoke_token("office")
        self.assertEqual(self.stored(), [b"kept"])


class AsyncClientTest(ClientTest):
    connect = asyncface.faced_client


class TasksTest(Case):
    def setUp(self):
        super().setUp()
        self.app = App(self.name, servers=URLS["front"])
        self.addCleanup(self.app.client.close)

        @self.app.task(retries=100)
        def echo(number: int) -> dict:
            raise NotImplementedError

        self.echo = echo
        self.app.configure(self.name, max_messages=50)
        self.app.schedule(echo.bind(0), every="1h")

    def test_plain_calls_need_no_deployment(self):
        async def enqueue():
            return await self.echo.aenqueue(4)

        jobs = [
            self.echo.enqueue(1),
            *self.app.enqueue([self.echo.bind(2), self.echo.using(dedup="a").bind(3)]),
            asyncio.run(enqueue()),
        ]
        finish(self.name, 4)
        self.assertEqual(jobs[0].result(WAIT_S)["args"], [1])
        for results in (self.app.results(jobs), asyncio.run(self.app.aresults(jobs))):
            self.assertEqual([result["args"] for result in results], [[1], [2], [3], [4]])

    def test_other_calls_say_that_they_need_write(self):
        with self.refused("but a unique call needs the role write"):
            self.echo.using(unique="key").enqueue(1)
        for keep in ("1h", 0):
            with self.refused("but a call inside a database transaction needs the role write"):
                oncommit.hold(self.app._task_set.connection, [self.echo.using(keep=keep).bind(1)])
        self.assertEqual(root.queue(self.name).describe().held_bytes, 0)
        with self.refused("but an event needs the role write"):
            self.echo.enqueue(1).send("paid")


class CommandLineTest(Case):
    def run_as_sender(self, command, *words):
        return run(command, "-q", self.name, *words, RAFTNET_URL=URLS["front"])

    def test_enqueue_and_result(self):
        status, job_id, _ = self.run_as_sender("enqueue", "--keep", "1h", "first")
        self.assertEqual((status, self.run_as_sender("result", job_id.strip())[0]), (0, 3))
        finish(self.name)
        self.assertEqual(self.run_as_sender("result", job_id.strip()), (0, "first\n", ""))
        environment = own_environment() | {"RAFTNET_URL": URLS["front"]}
        piped = launch.mqclient(
            [], "enqueue", "-q", self.name, "-", given="a\nb\n", env=environment
        )
        self.assertEqual((piped.returncode, self.stored()), (0, [b"a", b"b"]), piped.stderr)

    def test_a_refusal(self):
        status, _, text = self.run_as_sender("dequeue")
        self.assertEqual(status, 1)
        self.assertEqual(
            text.partition("FORBIDDEN: ")[2],
            "cannot run `dequeue`: the token has the role send, so it can only enqueue and read "
            "the results of jobs: use a token with the role write\n",
        )

    def test_create_and_list(self):
        options = ("-s", node.address, "--secret", secret_file())
        self.assertEqual(run(*options, "token", "create", "till", "--role", "send")[0], 0)
        self.assertIn("till\tsend\t", run(*options, "token", "list")[1])


class WebCase(Case):
    def peer(self, token="front"):
        peer = Peer(web.address, token_of(token))
        self.addCleanup(peer.http.close)
        return peer

    def ask(self, method, path, body=None, token="front", **headers):
        headers["Authorization"] = f"Bearer {token_of(token)}"
        return self.peer(token).plain(method, path, body, **headers)

    def assert_logged(self, verb):
        line = f"the token office asks to {verb} the queue {self.name}\n"
        wait_until(lambda: line in node.log_text(), WAIT_S, f"the leader logs: {line}")


class HttpTest(WebCase):
    def setUp(self):
        super().setUp()
        self.path = "/queues/" + self.name.replace("/", "%2F")

    def test_each_route(self):
        routes = {f"{route.method} {route.path}": route for route in (*ROUTES, *PAGE_ROUTES)}
        forbidden = [line.strip() for line in FORBIDDEN_ROUTES.strip().splitlines()]
        forbidden += [name for name in routes if name.startswith("GET /page/")]
        self.assertCountEqual([*ALLOWED_ROUTES, *forbidden], routes)
        for name, route in routes.items():
            path = re.sub(r"\{\w+\*?\}", "1", route.path.replace("/queues/{queue}", self.path))
            body = json.dumps([{"enqueue": self.name, "messages": ["m"]}]) if route.body else None
            for token in ("front", "everywhere"):
                with self.subTest(name, token=token):
                    answer = self.ask(route.method, path, body, token)
                    self.assertEqual(answer.status, ALLOWED_ROUTES.get(name, 403), answer)
                    if name in forbidden:
                        self.assertRegex(answer.detail, "has the send role, but .* needs the")

    def test_enqueues_and_results(self):
        key = {"Idempotency-Key": "order-17"}
        first, again = (self.ask("POST", f"{self.path}?keep=1h", "17", **key) for _ in range(2))
        self.assertEqual((first.status, first.body), (201, again.body))
        job = f"{self.path}/jobs/{int(first.body)}"
        self.assertEqual(self.ask("GET", job).status, 202)
        finish(self.name)
        self.assertEqual(self.ask("GET", f"{job}?wait=30")[:2], (200, b"17"))
        self.assertEqual(self.ask("POST", f"{self.path}?lines", "a\nb\n").status, 201)
        self.assertEqual(self.stored(), [b"a", b"b"])

    def test_the_nodes_check_transactions_and_the_prefix(self):
        enqueue = {"enqueue": self.name, "messages": ["m"]}
        for document in (
            [enqueue, {"dequeue": self.name}],
            [enqueue, {"get": "shop/key"}],
            {"when": [{"kv": "shop/key", "absent": True}], "do": [enqueue]},
        ):
            for headers in ({}, {"Idempotency-Key": json.dumps(document).encode().hex()[-80:]}):
                answer = self.ask("POST", "/execute", json.dumps(document), **headers)
                self.assertEqual(answer.status, 403, answer)
                self.assertRegex(answer.detail, ADVICE)
        self.assertEqual(self.ask("POST", "/queues/bank", "m").status, 403)
        self.assertEqual(self.ask("GET", "/queues/bank/jobs/1").status, 403)
        self.assertEqual(self.stored(), [])

    def test_the_log_names_the_caller(self):
        self.ask("PUT", self.path, '{"max_messages": 9}', "office")
        self.assert_logged("configure")
        self.ask("POST", "/execute", json.dumps([{"purge": self.name}]), "office")
        self.assert_logged("purge")
        self.ask("DELETE", self.path, token="office")
        self.assert_logged("delete")


class OwnTokenTest(unittest.TestCase):
    def test_a_web_process_warns_of_the_role(self):
        with launch.Web(first, has_secret=False, servers=[URLS["everywhere"]]).start() as process:
            warning = "the token of this web process has the role send"
            wait_until(lambda: warning in process.log_text(), WAIT_S, "the warning")


class SqsTest(WebCase):
    def create(self, name, **attributes):
        self.peer("office").ok("CreateQueue", QueueName=name, Attributes=attributes)

    def test_each_action(self):
        allowed = ALLOWED_ACTIONS.split()
        self.assertCountEqual(allowed + FORBIDDEN_ACTIONS.split(), OPERATIONS)
        self.create(self.name)
        entries = [{"Id": "1", "MessageBody": "m"}]
        fields = {"QueueName": self.name, "MessageBody": "m", "Entries": entries}
        for token in ("front", "everywhere"):
            for action in OPERATIONS:
                with self.subTest(action, token=token):
                    answer = self.peer(token).ask(action, self.name, **fields)
                    self.assertEqual(answer.status, 200 if action in allowed else 403, answer)
                    if action not in allowed:
                        self.assertRegex(answer.json["message"], f"{action} needs the .*write role")
        self.assertEqual(self.stored(), [b"m"] * 4)

    def test_the_attributes_of_a_fifo_queue_apply(self):
        name = f"{self.name}.fifo"
        self.create(name, FifoQueue="true", ContentBasedDeduplication="true")
        entries = [{"Id": body, "MessageBody": body, "MessageGroupId": body} for body in "ab"]
        for _ in range(2):
            self.assertEqual(
                self.peer().ok("SendMessageBatch", name, Entries=entries)["Failed"], []
            )
        self.assertEqual(self.stored(name), [b"a", b"b"])

    def test_missing_and_foreign_queues(self):
        root.queue("bank").enqueue("m")
        for name, code in ((self.name, "QueueDoesNotExist"), ("bank", "AccessDenied")):
            for action in ("GetQueueUrl", "SendMessage"):
                answer = self.peer().ask(action, name, QueueName=name, MessageBody="m")
                self.assertEqual(answer.json["__type"].partition("#")[2], code)

    def test_a_sender_leaves_the_settings_of_an_old_queue(self):
        self.create(self.name)
        root.queue(self.name).configure(group_limit=1)
        key = SQS_QUEUE.key(self.name)
        root.kv_put(key, json.dumps(root.kv_get(key).json() | {"needs_group_limit": True}))
        self.peer().ok("SendMessage", self.name, MessageBody="m", MessageGroupId="g")
        self.assertEqual(root.queue(self.name).describe().settings["group_limit"], 1)

    def test_the_log_names_the_caller(self):
        self.create(self.name)
        self.assert_logged("configure")
        self.peer("office").ok("PurgeQueue", self.name)
        self.assert_logged("purge")
        self.peer("office").ok("DeleteQueue", self.name)
        self.assert_logged("delete")
