"""The load of the web process: HTTP and SQS, on one connection."""

import contextlib
import http.client
import itertools
import json
from typing import Any

from raftnet.errors import RaftnetError
from tools.benchmarks.uses.bench import BODY, Bench
from tools.benchmarks.uses.stopwatch import WAIT_S
from tools.processes import HOST, free_ports, port_is_taken, wait_until


class _Web:
    """A running web process, and a connection to it."""

    def __init__(self, bench: Bench) -> None:
        (port,) = free_ports(1)
        address = f"{HOST}:{port}"
        plots = str(bench.folder / "plots")
        process = bench.running("raftnet", "web", "--listen", address, "--plots", plots)
        bench.stack.enter_context(process)
        wait_until(lambda: port_is_taken(address), WAIT_S, "the web process listens")
        self._connection = http.client.HTTPConnection(HOST, port, timeout=WAIT_S)
        bench.stack.enter_context(contextlib.closing(self._connection))

    def post(self, path: str, body: bytes = b"", headers: dict[str, str] | None = None) -> bytes:
        """Return the body of the response. Raises RaftnetError if the request fails."""
        self._connection.request("POST", path, body, headers or {})
        response = self._connection.getresponse()
        answer = response.read()
        if response.status >= http.client.BAD_REQUEST:
            raise RaftnetError(f"POST {path} failed: {answer!r}")
        return answer

    def sqs(self, action: str, **fields: object) -> Any:
        """Return the result of an action of SQS."""
        headers = {
            "X-Amz-Target": f"AmazonSQS.{action}",
            "Content-Type": "application/x-amz-json-1.0",
        }
        return json.loads(self.post("/", json.dumps(fields).encode(), headers))


def requests(bench: Bench) -> None:
    """Time single enqueues, large bodies and SQS."""
    web = _Web(bench)
    bench.repeat("HTTP: one enqueue at a time", 150, lambda: web.post("/queues/lone", BODY))
    keys = ({"Idempotency-Key": str(number)} for number in itertools.count())
    bench.repeat(
        "HTTP: an Idempotency-Key", 150, lambda: web.post("/queues/lone", BODY, next(keys))
    )

    lines = (BODY + b"\n") * 10_000
    bench.repeat("HTTP: enqueue 10,000 lines", 2, lambda: web.post("/queues/l?lines=true", lines))
    bench.repeat("HTTP: take 1,000", 20, lambda: web.post("/queues/l/take?count=1000"))
    puts = [{"put": f"key/{number}", "value": BODY.decode()} for number in range(1000)]
    body = json.dumps(puts).encode()
    bench.repeat("HTTP: a JSON transaction of 1,000 puts", 4, lambda: web.post("/execute", body))

    url = web.sqs("CreateQueue", QueueName="sqs")["QueueUrl"]
    bench.repeat("SQS: send, receive and delete 10", 50, lambda: _pass_ten(web, url))


def _pass_ten(web: _Web, url: str) -> None:
    entries = [{"Id": str(number), "MessageBody": BODY.decode()} for number in range(10)]
    web.sqs("SendMessageBatch", QueueUrl=url, Entries=entries)
    messages = web.sqs("ReceiveMessage", QueueUrl=url, MaxNumberOfMessages=10)["Messages"]
    receipts = [
        {"Id": str(number), "ReceiptHandle": message["ReceiptHandle"]}
        for number, message in enumerate(messages)
    ]
    web.sqs("DeleteMessageBatch", QueueUrl=url, Entries=receipts)
