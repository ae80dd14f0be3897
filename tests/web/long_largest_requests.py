"""The worst requests within the HTTP limits, and how long each holds the web process's loop.

While a request runs, a second connection keeps asking for an unknown path. The figure is the most
CPU time that the web process uses between two of those answers, so a thread that holds the GIL
counts too. .ci/measure runs this on Linux.
"""

import http.client
import itertools
import json
import os
import unittest
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing
from typing import NamedTuple

from raftnet.config import MIB
from raftnet.localcluster.webprocess import WebProcess
from raftnet.web.api.bodies import JSON_BYTES_MAX
from raftnet.web.api.enqueueing import LINES_MAX
from raftnet.web.api.table import ROUTES
from tests.support.steadyleader import STEADY_LEADER
from tests.support.timelimits import at_most
from tools.processes import LocalCluster, free_ports, port_is_taken, wait_until

HELD_S_MAX = 1.0
ERROR_BYTES_MAX = 2_000
HEAD_BYTES = 32_000
AS_JSON = {"Accept": "application/json"}
AS_CP1252 = {"Content-Type": "text/plain; charset=cp1252"}
HEADERS = (
    "Accept",
    "Accept-Encoding",
    "Authorization",
    "Content-Encoding",
    "Content-Type",
    "Group",
    "Host",
    "Idempotency-Key",
    "If-Match",
    "If-None-Match",
    "Last-Event-ID",
    "Origin",
)


class Case(NamedTuple):
    """A request, and its status if only one is right."""

    name: str
    line: str
    status: int | None = None
    body: str | bytes | None = None
    headers: Mapping[str, str] = {}


def filled(start: str, item: str, end: str, size: int = JSON_BYTES_MAX) -> str:
    """Return a JSON text of almost that size, with as many items as fit."""
    return start + ",".join([item] * ((size - len(start + end)) // (len(item) + 1))) + end


def many(item: str, count: int) -> str:
    return f"[{','.join([item] * count)}]"


def documents() -> Iterator[Case]:
    """Yield JSON bodies that are slow to parse or to quote."""
    names = ",".join(f'"{number:x}":1' for number in range(400_000))
    long = JSON_BYTES_MAX - 100
    bodies = {
        item[:12]: filled("[", item, "]")
        for item in ("0", "1.0", "[]", "{}", '{"a":1,"a":1}', "9" * 4_300, "[" * 400 + "]" * 400)
    }
    bodies |= {
        "nesting": "[" * long,
        "a long number": "9" * long,
        "names": f"{{{names}}}",
        "a repeated name": f'{{{names},"z":1,"z":1}}',
    }
    for name, body in bodies.items():
        yield Case(f"settings of {name}", "PUT /queues/q", 400, body)
        has_too_many_values = name in ("0", "[]", "{}", '{"a":1,"a":1', "[" * 12)
        status = 413 if has_too_many_values else 400
        yield Case(f"a transaction of {name}", "POST /execute", status, body)
    for setting in ("ttl", "max-bytes", "rate", "overflow", "dead-letter"):
        for value in (f'"{"1" * long}!"', f'"1{" 000" * (long // 4)}!"', many("1.5", long // 4)):
            yield Case(f"a long {setting}", "PUT /queues/q", 400, f'{{"{setting}":{value}}}')


def transactions() -> Iterator[Case]:
    enqueue, put = '[{"enqueue":"t",', '[{"put":"k","json":'
    lease = '{"lease":"none","seconds":1}'
    for name, status, body in (
        ("too many operations", 400, filled("[", '{"get":"k"}', "]")),
        (
            "too many conditions",
            400,
            filled('{"do":[{"get":"k"}],"when":[', '{"leased":"1:1"}', "]}"),
        ),
        ("too many texts", 413, filled(enqueue + '"messages":[', '""', "]}]")),
        ("too many numbers", 413, filled(enqueue + '"json":[', "0", "]}]")),
        ("too many fractions", 413, filled(enqueue + '"json":[', "1.0", "]}]")),
        ("too many lists", 413, many(f'{{"enqueue":"t","json":{many("0", 2_000)}}}', 1_000)),
        ("too many encoded bytes", 413, f'{enqueue}"json":{many("[1.0]", 690_000)}}}]'),
        ("too many receipts", 413, filled('[{"ack":[', '"1:1"', "]}]")),
        ("too many acks", 413, filled("[", f'{{"ack":{many(json.dumps("1:1"), 9_999)}}}', "]")),
        ("too many ids", 413, filled('[{"cancel":"t","ids":[', "1", "]}]")),
        (
            "too many cancels",
            413,
            filled("[", f'{{"cancel":"t","ids":{many("1", 999)}}}', "]", 2 * MIB - 80_000),
        ),
        ("too large a value", 413, filled(put + "[", "0", ",1.0]}]")),
        ("too many objects", 413, filled(put + "[", "{}", ",1.0]}]")),
        ("the most texts", 200, f'{enqueue}"messages":{many(json.dumps(""), 520_000)}}}]'),
        ("the most numbers", 200, f'{enqueue}"json":{many("0", 415_000)}}},{lease}]'),
        ("the most fractions", 200, f'{enqueue}"json":{many("1.0", 295_000)}}},{lease}]'),
        (
            "the most ids",
            200,
            (
                f'{enqueue}"json":{many("0", 340_000)},'
                f'"dedup":{many(json.dumps(""), 340_000)}}},{lease}]'
            ),
        ),
        ("the most receipts", None, many(f'{{"ack":{many(json.dumps("1:1"), 9_999)}}}', 13)),
        (
            "the largest values",
            200,
            many(f'{{"put":"k","json":[1.0,{many("0", 340_000)}]}}', 2)[:-1] + f",{lease}]",
        ),
        ("the most leases", 200, '[{"lease":"t","seconds":600,"count":10000}]'),
        ("the most peeks", None, many('{"peek":"t","count":10000}', 1_000)),
        ("many peeks", 200, many('{"peek":"t","count":10000}', 33)),
    ):
        yield Case(name, "POST /execute", status, body)
    yield Case("a purge", "DELETE /queues/t/messages", 204)


def messages() -> Iterator[Case]:
    """Yield the largest enqueues, and then the requests that read their messages."""
    lines = "POST /queues/m?lines"
    yield Case("the most lines", lines, 201, b"123456789012345\n" * LINES_MAX, AS_JSON)
    yield Case("too many lines", lines, 413, b"\r\n" * (8 * MIB))
    yield Case("too long a line", lines, 413, b"x" * (16 * MIB))
    yield Case("lines that are no text", lines, 400, b"\n" * (16 * MIB - 1) + b"\xff")
    yield Case("lines that grow in UTF-8", lines, 413, b"\x80" * (16 * MIB), AS_CP1252)
    yield Case("blank lines", lines, 200, b"               \n" * LINES_MAX)
    yield Case("lines with a key", f"{lines}&raw", 201, b"\n" * 520_000, {"Idempotency-Key": "a"})
    yield Case(
        "lines with a key and ids",
        f"{lines}&dedup=d",
        413,
        b"\n" * 520_000,
        {"Idempotency-Key": "b"},
    )
    yield Case("a limit", "PUT /queues/full", 200, '{"max-messages": 1}')
    yield Case("refused lines", "POST /queues/full?lines&raw", 409, b"\n" * LINES_MAX)
    yield Case("binary lines", "POST /queues/b?lines&raw", 201, (b"\xff" * 400 + b"\n") * 40_000)
    yield Case("a binary value", "PUT /kv/b", 200, b"\xff" * MIB)
    yield Case(
        "the most chunks",
        "PUT /kv/c",
        200,
        b"1\r\nx\r\n" * MIB + b"0\r\n\r\n",
        {"Transfer-Encoding": "chunked"},
    )
    for line in (
        "GET /queues/b?peek=10000",
        "GET /queues/b/messages?limit=1000",
        "POST /queues/b/take?count=10000",
        "POST /queues/b/lease?count=10000",
        "POST /queues/m/take?count=10000",
        "GET /kv/b",
        "GET /kv/",
        "GET /log",
        "GET /page/log",
        f"GET /page/log?find={'x' * HEAD_BYTES}",
        "GET /metrics",
        "GET /page/queues/m/ids",
        "GET /status",
        "GET /openapi.json",
    ):
        yield Case(line[:40], line, 200, None, AS_JSON)
    yield Case("the most receipts in a path", "POST /ack/" + "1:1," * 7_999 + "1:1", 410)


def listings() -> Iterator[Case]:
    """Yield the requests that list 10,000 queues, and a watch that catches up on large values."""
    for batch in range(10):
        yield Case(
            "queues",
            "POST /execute",
            200,
            json.dumps(
                [
                    {"enqueue": f"{batch}.{number}" + "\udcff" * 240, "messages": [""]}
                    for number in range(1_000)
                ]
            ),
        )
    for number in range(12):
        yield Case("values", f"PUT /kv/w{number}", 200, b"\xff" * MIB)
    for line in (
        "GET /queues",
        "GET /metrics?queues=all",
        "GET /page/queues?find=1",
        "GET /kv/?prefix=w",
        "GET /watch?prefix=w&after=1",
    ):
        for headers in ({}, AS_JSON):
            yield Case(line, line, 200, None, headers)


def heads() -> Iterator[Case]:
    """Yield a long value for each name and parameter of each route, and for each header."""
    for text in ("1" * HEAD_BYTES + "!", "1," * (HEAD_BYTES // 2)):
        for route in ROUTES:
            path = "/".join("1" if word[:1] == "{" else word for word in route.path.split("/"))
            if "{" in route.path:
                for long in (path.replace("1", text, 1), text.join(path.rsplit("1", 1))):
                    yield Case(f"a name in {route.path}", f"{route.method} {long}")
            for parameter in route.parameters:
                yield Case(
                    f"{parameter.name} of {route.path}",
                    f"{route.method} {path}?{parameter.name}={text}",
                )
        yield Case("an unknown path", f"GET /{text}", 404)
        yield Case("an unknown parameter", f"POST /queues/h?{text}", 400)
        yield Case("no body", f"POST /queues/{text}", 400)
        yield Case("a needless body", f"POST /nack/{text}", 400, "x")
        for header in HEADERS:
            for line in ("GET /kv/b", "PUT /kv/h", "POST /queues/h"):
                yield Case(header, line, None, None if "GET" in line else "x", {header: text})


def sqs() -> Iterator[Case]:
    def case(
        operation: str, status: int, headers: dict[str, str] | None = None, **fields: object
    ) -> Case:
        body = json.dumps({"QueueUrl": "s", "QueueName": "s"} | fields, separators=(",", ":"))
        return Case(
            f"{operation} with {', '.join(fields)}",
            "POST /",
            status,
            body,
            {"X-Amz-Target": f"AmazonSQS.{operation}"} | (headers or {}),
        )

    attributes = {
        f"a{number}": {"DataType": "String", "StringValue": "\t" * 10_000} for number in range(10)
    }
    yield case("CreateQueue", 200)
    yield case("GetQueueAttributes", 200, {"Authorization": "Credential=" * (HEAD_BYTES // 11)})
    yield case("SendMessage", 200, MessageBody="\t" * MIB)
    yield case("SendMessage", 400, MessageBody="x" * (8 * MIB - 100))
    yield case("SendMessage", 400, QueueUrl="/12345678901" * 690_000)
    yield case("SendMessage", 400, Other=[[]] * 2_000_000)
    yield case("SendMessageBatch", 400, Entries=[{}] * 80_000)
    yield case(
        "SendMessageBatch",
        200,
        Entries=[
            {"Id": str(number), "MessageBody": "x", "MessageAttributes": attributes}
            for number in range(10)
        ],
    )
    yield case(
        "ReceiveMessage",
        200,
        MaxNumberOfMessages=10,
        MessageAttributeNames=[f"{number}.*" for number in range(4_900)],
    )
    yield case("DeleteMessage", 400, ReceiptHandle=":" * 250_000)
    yield case("TagQueue", 400, Tags={str(number): "" for number in range(20_000)})
    yield case("SetQueueAttributes", 400, Attributes={"Policy": "[" * 250_000})


class TestLargestRequests(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cluster = cls.enterClassContext(LocalCluster(1, arguments=STEADY_LEADER))
        cls.web = cls.enterClassContext(WebProcess(cluster.start(), free_ports(1)[0]))
        cls.web.start()
        wait_until(lambda: port_is_taken(cls.web.address), 30, "the web process listens")

    def cpu_s(self) -> float:
        with open(f"/proc/{self.web.pid}/stat", encoding="ascii") as file:
            fields = file.read().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def connect(self) -> closing[http.client.HTTPConnection]:
        return closing(http.client.HTTPConnection(self.web.address, timeout=600))

    def ask(self, case: Case) -> tuple[int, bytes]:
        with self.connect() as connection:
            connection.request(*case.line.split(" "), case.body, case.headers)
            response = connection.getresponse()
            return response.status, response.read(60 * MIB if "/watch" in case.line else None)

    def check(self, title: str, cases: Iterator[Case]) -> None:
        figures = []
        with ThreadPoolExecutor(1) as pool, self.connect() as other:
            for case in cases:
                used, answer = [self.cpu_s()], pool.submit(self.ask, case)
                while len(used) == 1 or not answer.done():
                    wait([answer], 0.02)
                    other.request("GET", "/unknown")
                    other.getresponse().read()
                    used.append(self.cpu_s())
                figures.append((max(b - a for a, b in itertools.pairwise(used)), case.name))
                status, body = answer.result()
                with self.subTest(case.name):
                    self.assertEqual(status, case.status or min(status, 499), body[:200])
                    if status >= 400:
                        self.assertLess(len(detail_of(body)), ERROR_BYTES_MAX, body[:200])
        held_s, name = max(figures)
        at_most(f"the web process's loop is held by {title} ({name})", held_s, HELD_S_MAX, "s")

    def test_documents(self):
        self.check("invalid JSON", documents())

    def test_heads(self):
        self.check("a long path or header", heads())

    def test_listings(self):
        self.check("a listing", listings())

    def test_messages(self):
        self.check("many messages", messages())

    def test_sqs(self):
        self.check("SQS", sqs())

    def test_transactions(self):
        self.check("a transaction", transactions())


def detail_of(body: bytes) -> str:
    """Return the text of an error of the API or of SQS."""
    problem = json.loads(body)
    return problem.get("detail") or problem["message"]
