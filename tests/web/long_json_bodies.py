"""The web process's memory and CPU time with 16 simultaneous JSON bodies of the largest size.

Each route that reads JSON gets each shape of body in a new web process. The only node is suspended
until the web process has nothing left to do, so all accepted bodies wait at the same time.
.ci/measure runs this on Linux. Add `-k sqs` or another word of a test's name to run a part.
"""

import http.client
import json
import unittest
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing

from raftnet.client import Client
from raftnet.config import MIB
from raftnet.web.api.bodies import JSON_BYTES_MAX
from raftnet.web.api.lists import VALUES_MAX
from raftnet.web.sqs import fields
from raftnet.web.sqs.dispatcher import OPERATIONS
from tests.cluster.endurance.measures import cpu_seconds, peak_bytes
from tests.support.launch import Web
from tests.support.timelimits import at_most
from tests.web.long_largest_requests import ERROR_BYTES_MAX, Case, detail_of, filled, many
from tools.processes import LocalCluster

CLIENTS = 16
PEAK_MIB_MAX = 512  # as in tools/deploy
REFUSAL_MS_MAX = 50
IDLE_CPU_S = 0.02  # in one second
EMOJI = "\N{GRINNING FACE}"  # makes each character of its string take four bytes
# Items for a list, each with the number of values that it counts as.
ITEMS = {
    "empty lists": ("[]", 2),
    "empty objects": ("{}", 2),
    "fractions": ("1.5", 1),
    "short strings": ('"ab"', 1),
    "emoji": (f'"{EMOJI}"', 1),
    "nested lists": ("[" * 90 + "]" * 90, 91),
    "nested objects": ('{"":' * 90 + "1.5" + "}" * 90, 181),
}
DEEP = "[" * 32_000 + "]" * 32_000
# A transaction with this start is accepted and sent, but the node stores nothing.
TRANSACTION = '{"when":[{"kv":"absent","present":true}],"do":['


def fullest_list(item: str, values: int, size: int, values_max: int = VALUES_MAX) -> str:
    """Return the longest list that is parsed, with 200 bytes and values left for a request."""
    count = min((size - 200) // (len(item.encode()) + 1), (values_max - 200) // values)
    return many(item, count)


def shapes(size: int) -> Iterator[tuple[str, str]]:
    """Yield a name and a JSON value of almost this size, for each shape."""
    for name, (item, values) in ITEMS.items():
        yield name, fullest_list(item, values, size)
    yield "too many lists", filled("[", "[[]]", "]", size - 200)
    yield "a long string", f'"{EMOJI}{"x" * (size - 200)}"'
    yield "deep fractions", "[" * 990 + fullest_list("1.5", 1, size // 2) + "]" * 990
    yield "deep lists", "[" * 990 + fullest_list("[]", 3, size // 2) + "]" * 990


def padded(text: str, size: int = JSON_BYTES_MAX) -> bytes:
    return text.encode().ljust(size)


def refused_transactions() -> Iterator[Case]:
    for name, value in shapes(JSON_BYTES_MAX):
        body = f'[{{"put":"k","json":[{value},"{"x" * 100}"]}},{{}}]'
        yield Case(f"a payload of {name}", "POST /execute", None, padded(body))
    for name in ("empty lists", "nested objects", "deep lists"):
        body = dict(shapes(JSON_BYTES_MAX))[name]
        yield Case(f"operations of {name}", "POST /execute", 400, padded(body))
    body = fullest_list("{}", 2, JSON_BYTES_MAX // 2).encode("utf-16")
    yield Case("operations in UTF-16", "POST /execute", 400, body)


def valid_transactions() -> Iterator[Case]:
    def case(name: str, operation: str, count: int = 1) -> Case:
        body = TRANSACTION + ",".join([operation] * count) + "]}"
        return Case(name, "POST /execute", 409, padded(body))

    for name, (item, _) in ITEMS.items():
        stored_bytes = len(json.dumps(json.loads(item), ensure_ascii=False).encode()) + len(", ")
        payload = many(item, (MIB - 200) // stored_bytes)
        yield case(f"values of {name}", f'{{"put":"k","json":{payload}}}', 2)
    for name, item, count in ("short", '"ab"', 349_000), ("emoji", f'"{EMOJI}"', 262_000):
        yield case(f"{name} messages", f'{{"enqueue":"q","messages":{many(item, count)}}}')
    receipt = '"1234567890123456789:1"'
    yield case("receipts", f'{{"ack":{many(receipt, 9_999)}}}', 13)
    yield case("ids", f'{{"cancel":"q","ids":{many("1234567890123", 1_000)}}}', 260)
    yield case("a long reason", f'{{"reject":"1:1","reason":"{EMOJI}{"x" * (4 * MIB - 200)}"}}')


def settings() -> Iterator[Case]:
    for name, value in shapes(JSON_BYTES_MAX):
        # The escape makes the web process read the current settings.
        body = f'{{"dead_letter":"\\\\xff","ttl":{value}}}'
        yield Case(name, "PUT /queues/q", None, padded(body))
    name = f"\\\\x{EMOJI}{'x' * (JSON_BYTES_MAX - 200)}"
    yield Case("a long name", "PUT /queues/q", 400, padded(f'{{"dead_letter":"{name}"}}'))
    yield Case("valid settings", "PUT /queues/q", 200, padded('{"ttl":60}'))


def events() -> Iterator[Case]:
    for name, value in shapes(MIB):
        yield Case(name, "POST /queues/q/jobs/1/events/e", None, padded(value, MIB))


def sqs_case(operation: str, name: str, value: str, status: int | None = None) -> Case:
    """Return a request of the largest size, with the value in a field that SQS ignores."""
    entries = '[{"Id":"1","MessageBody":"x"}]'
    body = f'{{"QueueUrl":"s","QueueName":"s","MessageBody":"x","Entries":{entries},"a":{value}}}'
    return Case(
        f"{operation} with {name}",
        "POST /",
        status,
        padded(body, OPERATIONS[operation].body_bytes_max),
        {"X-Amz-Target": f"AmazonSQS.{operation}"},
    )


def sqs() -> Iterator[Case]:
    # All operations share one parser, and differ only in the size of their bodies.
    for operation in ("SendMessage", "SendMessageBatch", "ReceiveMessage"):
        size = OPERATIONS[operation].body_bytes_max
        for name, value in shapes(size):
            yield sqs_case(operation, name, value)
        most_values = fullest_list(*ITEMS["nested objects"], size, fields.VALUES_MAX)
        yield sqs_case(operation, "the most values", most_values, 200)
        length = min(size, fields.CHARACTERS_MAX) - 200
        yield sqs_case(operation, "the longest string", f'"{EMOJI}{"x" * length}"', 200)


def dashboard() -> Iterator[Case]:
    """The dashboard's own routes accept no body, but parse the messages that they show."""
    for path in ("messages", "messages?task=t", "messages/1", "jobs/1"):
        yield Case(path, f"GET /page/queues/d/{path}", 200)


class TestJsonBodies(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(LocalCluster(1)).start()
        with Client(cls.cluster.addresses) as client:
            for value in (DEEP, *dict(shapes(MIB)).values()):
                client.queue("d").enqueue(f'{{"task":"t","args":[{value}]}}')
            client.queue("s").enqueue_batch(["x"] * 1_000)

    def ask(self, web: Web, case: Case) -> int:
        """Send a request, check that its answer is clear, and return the status."""
        with closing(http.client.HTTPConnection(web.address, timeout=600)) as connection:
            connection.request(*case.line.split(" "), case.body, case.headers)
            response = connection.getresponse()
            body = response.read()
        # A busy machine can make a request time out before the node resumes.
        if response.status not in (503, 504):
            self.assertEqual(response.status, case.status or min(response.status, 499), body[:200])
        if response.status >= 400:
            self.assertLess(len(detail_of(body)), ERROR_BYTES_MAX)
        return response.status

    def check(self, route: str, cases: Iterator[Case], is_silent: bool = True) -> None:
        for case in cases:
            with self.subTest(case.name), Web(self.cluster).start() as web:
                before_s = cpu_seconds(web.pid)
                statuses = self.ask_together(web, case, is_silent)
                each_ms = (cpu_seconds(web.pid) - before_s) / CLIENTS * 1000
                name = f"{route}, {case.name} (status {statuses}, {each_ms:,.0f} ms of CPU each)"
                at_most(name, peak_bytes(web.pid) / MIB, PEAK_MIB_MAX, "MiB")

    def ask_together(self, web: Web, case: Case, is_silent: bool) -> str:
        """Send the request from all clients at once, and return the statuses as a text."""
        node = self.cluster.leader()
        if is_silent:
            node.suspend()
        with ThreadPoolExecutor(CLIENTS) as threads:
            try:
                answers = [threads.submit(self.ask, web, case) for _ in range(CLIENTS)]
                used_s = cpu_seconds(web.pid)
                while wait(answers, 1).not_done and cpu_seconds(web.pid) > used_s + IDLE_CPU_S:
                    used_s = cpu_seconds(web.pid)
            finally:
                node.resume()
        return " and ".join(sorted({str(answer.result()) for answer in answers}))

    def test_dashboard(self):
        self.check("stored messages", dashboard(), is_silent=False)

    def test_events(self):
        self.check("an event", events())

    def test_refused_transactions(self):
        self.check("an invalid transaction", refused_transactions())

    def test_settings(self):
        self.check("settings", settings())

    def test_sqs(self):
        self.check("SQS", sqs())

    def test_valid_transactions(self):
        self.check("a transaction", valid_transactions())

    def test_a_deep_body_is_refused_quickly(self):
        sqs_body = f'{{"QueueUrl":{DEEP}}}'
        cases = (
            Case("settings", "PUT /queues/q", 400, f'{{"ttl":{{"json":{DEEP}}}}}'),
            Case("a transaction", "POST /execute", 400, f'[{{"put":"k","json":{DEEP}}}]'),
            Case("an event", "POST /queues/q/jobs/1/events/e", 400, DEEP),
            Case("SQS", "POST /", 400, sqs_body, {"X-Amz-Target": "AmazonSQS.SendMessage"}),
        )
        repeats = 50
        with Web(self.cluster).start() as web:
            for case in cases:
                before_s = cpu_seconds(web.pid)
                for _ in range(repeats):
                    self.ask(web, case)
                each_ms = (cpu_seconds(web.pid) - before_s) / repeats * 1000
                at_most(
                    f"CPU time to refuse 64 KB of nesting in {case.name}",
                    each_ms,
                    REFUSAL_MS_MAX,
                    "ms",
                )
