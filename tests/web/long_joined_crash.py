"""Joined HTTP and SQS requests, while processes are killed and queues move between two shards.

    python3 -m tests.web.long_joined_crash [--messages N] [--seed N]

128 connections enqueue, lease and acknowledge, and some hang up before their answer. Two queues are
full most of the time, one for each overflow policy. Each fault comes at a point of the run's
progress, so a slow machine leaves none out.

At the end, every confirmed id must have had its own body, no body may have had two ids, and no
refused or acknowledged message may be left.
"""

import argparse
import asyncio
import contextlib
import itertools
import json
import random
import time
from collections import Counter, defaultdict
from pathlib import Path
from typing import NamedTuple

from raftnet import shards
from raftnet.client import Client
from raftnet.input.messageuuids import id_in_uuid
from raftnet.raft.entry import EntryKind
from raftnet.wire import commands, queuecommands
from raftnet.wire.address import parse_address
from raftnet.wire.operations import Operation
from raftnet.wire.requests import REQUEST_HEAD_BYTES
from tests.support import launch
from tests.support.stores import WAIT_S, store_of

SETTINGS = {
    "plain": {},
    "sqs": {},
    "refusing": {"max_messages": 50},
    "overflowing": {"max_messages": 50, "overflow": "dead-letter"},
}
PRODUCERS = {"plain": 32, "sqs": 32, "refusing": 12, "overflowing": 16}
CONSUMERS = {"plain": 16, "sqs": 16, "refusing": 3, "overflowing": 1}
FAULTS = ("leader", "move", "web", "leader", "leader and web", "move", "leader", "web")
LEASE_S = 2
# The run proves nothing unless each of these happened at least so often.
MINIMUMS = {
    "joined enqueues": 100,
    "joined leases": 100,
    "joined acks": 100,
    "refused": 100,
    "dead letters": 100,
    "hung up": 20,
    "without an answer": 20,
}
_HANG_UPS = 0.005  # of the requests
_PAUSE_S = 0.05
_SQS_TYPE = "application/x-amz-json-1.0"


class Answer(NamedTuple):
    status: int
    headers: dict[str, str]
    body: bytes


UNKNOWN = Answer(504, {}, b"")


class Connection:
    """An HTTP client that connects again after a failure."""

    def __init__(self, address, chance, counts):
        self._address, self._chance, self._counts = address, chance, counts
        self._reader = self._writer = None

    async def post(self, path, body=b"", headers=""):
        """Send a request once. Returns UNKNOWN if no answer arrives."""
        while self._writer is None:
            try:
                self._reader, self._writer = await asyncio.open_connection(
                    *parse_address(self._address)
                )
            except OSError:
                await asyncio.sleep(_PAUSE_S)
        self._writer.write(
            f"POST {path} HTTP/1.1\r\nHost: localhost\r\n{headers}"
            f"Content-Length: {len(body)}\r\n\r\n".encode()
            + body
        )
        if self._chance.random() < _HANG_UPS:
            self._counts["hung up"] += 1
        else:
            try:
                return await self._read_answer()
            except OSError, EOFError:
                self._counts["without an answer"] += 1
        self.close()
        return UNKNOWN

    async def _read_answer(self):
        first, *lines = (await self._reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
        headers = dict(line.split(": ", 1) for line in lines)
        body = await self._reader.readexactly(int(headers.get("Content-Length", 0)))
        return Answer(int(first.split()[1]), headers, body)

    async def sqs(self, operation, invocation, **fields):
        """Call SQS as an SDK does: it retries with the same invocation id."""
        body = json.dumps({"QueueUrl": "sqs", **fields}).encode()
        headers = (
            f"Content-Type: {_SQS_TYPE}\r\nX-Amz-Target: AmazonSQS.{operation}\r\n"
            f"amz-sdk-invocation-id: {invocation}\r\n"
        )
        while (answer := await self.post("/", body, headers)).status in (503, 504):
            await asyncio.sleep(_PAUSE_S)
        assert answer.status == 200, answer
        return json.loads(answer.body)

    def close(self):
        if self._writer is not None:
            self._writer.close()
        self._reader = self._writer = None


class Ledger:
    """What the clients have seen. Each body is sent once, and begins with its queue's name."""

    def __init__(self):
        self.confirmed = {}  # id by body
        self.unknown = set()  # bodies whose enqueue got no answer
        self.found = defaultdict(set)  # ids by body: delivered, or left at the end
        self.acknowledged = set()  # bodies
        self.left = []  # bodies, in the queues and their dead-letter queues

    def problems(self):
        for body, message_id in self.confirmed.items():
            if self.found.get(body) != {message_id}:
                yield f"{body} was confirmed as {message_id}, but found as {self.found.get(body)}"
        for body in self.found.keys() - self.confirmed.keys():
            if body not in self.unknown or len(self.found[body]) > 1:
                yield f"{body} was not confirmed, but found as {self.found[body]}"
        ids = Counter(
            (body.partition("-")[0], each)
            for body, its_ids in self.found.items()
            for each in its_ids
        )
        yield from (f"{each} has {count} bodies" for each, count in ids.items() if count > 1)
        yield from (
            f"{body} is left, but was acknowledged or is there twice"
            for body, count in Counter(self.left).items()
            if count > 1 or body in self.acknowledged
        )


class Run:
    """One run on a formed store."""

    def __init__(self, clusters, client, web, seed):
        self.counts, self.ledger = Counter(), Ledger()
        self._clusters, self._client, self._web = clusters, client, web
        self._chance = random.Random(seed)
        self._numbers = itertools.count()
        self._owner = 1  # the shard that has the queues
        self._is_over = False

    async def run(self, messages):
        """Run the load and the faults until so many messages are confirmed."""
        shards.move(self._client, [queue.encode() for queue in SETTINGS], self._owner)
        with self._connect() as connection:
            await connection.sqs("CreateQueue", "create", QueueName="sqs")
        for queue, settings in SETTINGS.items():
            self._client.queue(queue).configure(delivery_limit=1000, **settings)
        steps = [
            (self._send if queue == "sqs" else self._enqueue, queue, count)
            for queue, count in PRODUCERS.items()
        ]
        steps += [
            (self._receive if queue == "sqs" else self._lease, queue, count)
            for queue, count in CONSUMERS.items()
        ]
        async with asyncio.TaskGroup() as clients:
            for step, queue, count in steps:
                for _ in range(count):
                    clients.create_task(self._repeat(step, queue))
            for number, fault in enumerate(FAULTS, 1):
                await self._until_confirmed(messages * number // (len(FAULTS) + 1))
                await asyncio.to_thread(self._inject, fault)
            await self._until_confirmed(messages)
            self._is_over = True

    async def _until_confirmed(self, count):
        async with asyncio.timeout(WAIT_S):
            while len(self.ledger.confirmed) < count:
                await asyncio.sleep(_PAUSE_S)

    def _inject(self, fault):
        cluster = self._clusters[self._owner - 1]
        if fault == "move":
            self._owner = 3 - self._owner
            shards.move(self._client, [queue.encode() for queue in SETTINGS], self._owner)
        if "leader" in fault:
            cluster.leader(WAIT_S).kill()
        if "web" in fault:
            self._web.kill()
            self._web.start()
        cluster.start(WAIT_S)

    # --- the clients

    def _connect(self):
        return contextlib.closing(Connection(self._web.address, self._chance, self.counts))

    async def _repeat(self, step, queue):
        with self._connect() as connection:
            while not self._is_over:
                await step(connection, queue)

    async def _enqueue(self, connection, queue):
        body = f"{queue}-{next(self._numbers)}"
        answer = await connection.post(f"/queues/{queue}", body.encode())
        if answer.status == 201:
            self.ledger.confirmed[body] = int(answer.body)
        elif answer.status == 504:
            self.ledger.unknown.add(body)
        else:
            assert answer.status == 503 or (answer.status, queue) == (409, "refusing"), answer
            self.counts["refused"] += 1
            await asyncio.sleep(_PAUSE_S / 10)

    async def _lease(self, connection, queue):
        answer = await connection.post(f"/queues/{queue}/lease?seconds={LEASE_S}")
        assert answer.status in (200, 204, 503, 504), answer
        if answer.status == 200:
            body = self._note_delivery(answer.body.decode(), int(answer.headers["Message-Id"]))
            if (await connection.post(f"/ack/{answer.headers['Receipt']}")).status == 204:
                self.ledger.acknowledged.add(body)

    async def _send(self, connection, queue):
        body = f"{queue}-{next(self._numbers)}"
        answer = await connection.sqs("SendMessage", body, MessageBody=body)
        self.ledger.confirmed[body] = id_in_uuid(answer["MessageId"])

    async def _receive(self, connection, _):
        answer = await connection.sqs(
            "ReceiveMessage",
            next(self._numbers),
            VisibilityTimeout=LEASE_S,
            WaitTimeSeconds=1,
            MaxNumberOfMessages=self._chance.choice((1, 3)),
        )
        for message in answer.get("Messages", []):
            # DeleteMessage succeeds with a stale receipt too, so it proves no acknowledgement.
            self._note_delivery(message["Body"], id_in_uuid(message["MessageId"]))
            await connection.sqs(
                "DeleteMessage", next(self._numbers), ReceiptHandle=message["ReceiptHandle"]
            )

    def _note_delivery(self, body, message_id):
        self.ledger.found[body].add(message_id)
        return body

    # --- the verdict

    def problems(self):
        """Empty the queues, and yield what is wrong."""
        for queue in SETTINGS:
            while self._client.queue(queue).describe().leased:
                time.sleep(_PAUSE_S)
            self._collect(queue)
            self.counts["dead letters"] += self._collect(f"{queue}.dead")
        yield from self.ledger.problems()
        for cluster in self._clusters:
            assert len(cluster.wait_settled(WAIT_S)) == 3  # it compares the digests
            self.counts += joined_commands(cluster)
        yield from (
            f"only {self.counts[name]} {name}, of at least {least}"
            for name, least in MINIMUMS.items()
            if self.counts[name] < least
        )
        if "Traceback" in Path(self._web.log_path).read_text("utf-8", "replace"):
            yield "the log of the web process has a traceback"

    def _collect(self, queue):
        """Dequeue all messages, and return their number."""
        messages = [each for piece in self._client.queue(queue).dequeue_pieces() for each in piece]
        self.ledger.left += [self._note_delivery(each.text, each.id) for each in messages]
        return len(messages)


def joined_commands(cluster):
    """Count the commands in a cluster's log that only joining can have made."""
    counts = Counter()
    with Client(cluster.addresses, WAIT_S) as client:
        entries = [each for each in client.log() if each.kind == EntryKind.BATCH]
    for body in (body for entry in entries for body in commands.decode_batch(entry.payload)):
        command = commands.split_commands(body, REQUEST_HEAD_BYTES)[0]
        if command[0] == Operation.ENQUEUE:
            counts["joined enqueues"] += len(commands.decode_enqueue(command)[1]) > 1
        elif command[0] == Operation.LEASE_WITH:
            counts["joined leases"] += queuecommands.decode_lease(command)[1] > 1
        elif command[0] == Operation.ACK:
            counts["joined acks"] += len(queuecommands.decode_ack(command)) > 1
    return counts


def main():
    """Run the test once."""
    parser = argparse.ArgumentParser(
        prog="python3 -m tests.web.long_joined_crash", description=__doc__.split("\n")[0]
    )
    parser.add_argument("--messages", type=int, default=100_000)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    options, began = parser.parse_args(), time.monotonic()
    print(f"seed {options.seed}", flush=True)
    with (
        store_of(2, 3, arguments=()) as clusters,
        Client(clusters[0].addresses, WAIT_S) as client,
        launch.Web(clusters[0]) as web,
    ):
        run = Run(clusters, client, web.start(), options.seed)
        try:
            asyncio.run(run.run(options.messages))
            problems = list(run.problems())
            assert not problems, "\n".join([f"{len(problems)} problems, such as:", *problems[:20]])
        except Exception:
            print(f"FAILED; the logs are in {[each.keep() for each in clusters]}", flush=True)
            raise
    print(
        f"passed in {time.monotonic() - began:.0f} s; confirmed: {len(run.ledger.confirmed)}, "
        + ", ".join(f"{name}: {run.counts[name]}" for name in MINIMUMS)
    )


if __name__ == "__main__":
    main()
