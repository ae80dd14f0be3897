"""The users of long_isolation.py: programs that keep calling one shard, and worker pools.

All names begin with `app`, the prefix of the tokens. Shard N has the root `appN` and the queue
`app-sqsN`.
"""

import asyncio
import contextlib
import inspect
import itertools
import json
import os
import time
import traceback
import uuid
from pathlib import Path

from raftnet.client import AsyncClient, Client, Outcome
from tests.cluster.sharding.outagejobs import EXIT, LEASE_S
from tests.support import launch
from tests.support.load import LoadThread
from tests.web.sqs.signing import Peer
from tools.processes import die_with_parent

SHARDS = (1, 2, 3)
CALL_S = 15.0  # shorter than an outage, so a call that waits for the wrong shard fails
BACKLOG = 1_000  # more than a pool finishes
_PAUSE_S = 4.0


class User(LoadThread):
    """Runs `program(user, given)`, and starts it again after a failure. A program calls `steps` or
    `async_steps` for its pace. `failures` omits those that occur while the shard is in `away`."""

    def __init__(self, program, given, shard, away, loop):
        super().__init__(f"{program.__name__} on shard {shard}")
        self.shard, self.failures = shard, []
        self.stepped_at = 0.0  # when its newest complete step began
        self._program, self._given, self._away, self._loop = program, given, away, loop

    def work(self):
        while not self._stop_event.is_set():
            try:
                if inspect.iscoroutine(running := self._program(self, self._given)):
                    asyncio.run_coroutine_threadsafe(running, self._loop).result()
            except Exception:  # noqa: BLE001  # the test reports it
                if self.shard not in self._away:
                    self.failures.append(f"{self.name}: {traceback.format_exc()}")
                self._stop_event.wait(_PAUSE_S)

    def stop(self):
        self._stop_event.set()

    def steps(self):
        while not self._stop_event.is_set():
            began = time.monotonic()
            yield
            self.stepped_at = began
            self._stop_event.wait(_PAUSE_S)

    async def async_steps(self):
        while not self._stop_event.is_set():
            began = time.monotonic()
            yield
            self.stepped_at = began
            await asyncio.sleep(_PAUSE_S)


def new_name(shard):
    return f"app{shard}/{uuid.uuid4().hex}"


def expect(found, expected):
    assert found == expected, f"{found!r} instead of {expected!r}"


# --- one step


def use_client(client, name):
    queue = client.queue(name)
    sent = queue.enqueue("m")
    (message,) = queue.lease(600, 9)
    expect((message.id, message.ack(), queue.size().messages), (sent, Outcome.DONE, 0))


async def use_async_client(client, name):
    queue = client.queue(name)
    sent = await queue.enqueue("m")
    (message,) = await queue.lease(600, 9)
    expect(
        (message.id, await message.ack(), (await queue.size()).messages), (sent, Outcome.DONE, 0)
    )


def use_http(peer, name):
    path, token = "/queues/" + name.replace("/", "%2F"), {"Authorization": f"Bearer {peer.token}"}
    headers = token | {"Idempotency-Key": uuid.uuid4().hex}
    first, again = (peer.plain("POST", path, "m", **headers) for _ in range(2))
    expect((first.status, again.status, again.body), (201, 201, first.body))
    taken = [
        peer.plain("POST", f"{path}/take", **token, **{"Idempotency-Key": uuid.uuid4().hex})
        for _ in range(2)
    ]
    expect([(each.status, each.body) for each in taken], [(200, b"m"), (204, b"")])


def use_sqs(peer, queue, deleted):
    """Send and receive a message. Those that a failed step has left may arrive too."""
    body = uuid.uuid4().hex
    peer.ok("SendMessage", queue, MessageBody=body)
    for message in peer.ok("ReceiveMessage", queue, MaxNumberOfMessages=10)["Messages"]:
        assert message["Body"] not in deleted, message
        peer.ok("DeleteMessage", queue, ReceiptHandle=message["ReceiptHandle"])
        deleted.add(message["Body"])
    assert body in deleted


# --- programs that start during an outage


def new_client(endpoint, shard):
    with Client(endpoint, CALL_S) as client:
        use_client(client, new_name(shard))


def new_async_client(endpoint, shard):
    async def run():
        async with AsyncClient(endpoint, CALL_S) as client:
            await use_async_client(client, new_name(shard))

    asyncio.run(run())


@contextlib.contextmanager
def peer_of(address, token):
    peer = Peer(address, token)
    with contextlib.closing(peer.http):
        yield peer


# --- programs that run throughout


def client(user, shared):
    name = new_name(user.shard)
    for _ in user.steps():
        use_client(shared, name)


async def async_client(user, shared):
    name = new_name(user.shard)
    async for _ in user.async_steps():
        await use_async_client(shared, name)


def consume(user, shared):
    """The quick jobs of each step are acknowledged in the background."""
    queue = shared.queue(new_name(user.shard))
    with contextlib.closing(iter(queue.consume(LEASE_S, prefetch=3, auto_ack=True))) as messages:
        for _ in user.steps():
            texts = [uuid.uuid4().hex for _ in range(3)]
            queue.enqueue_batch(texts)
            expect(
                [(each.text, each.deliveries) for each in itertools.islice(messages, 3)],
                [(text, 1) for text in texts],
            )


async def async_consume(user, shared):
    queue = shared.queue(new_name(user.shard))
    messages = aiter(queue.consume(LEASE_S, prefetch=3, auto_ack=True))
    async for _ in user.async_steps():
        texts = [uuid.uuid4().hex for _ in range(3)]
        await queue.enqueue_batch(texts)
        for text in texts:
            message = await anext(messages)
            expect((message.text, message.deliveries), (text, 1))


def lock(user, shared):
    """Keep one lock, and take another in each step."""
    other = shared.lock(new_name(user.shard), 600, wait_s=0)
    with shared.lock(new_name(user.shard), LEASE_S) as kept:
        for _ in user.steps():
            with other:
                assert kept.held


async def async_lock(user, shared):
    other = shared.lock(new_name(user.shard), 600, wait_s=0)
    async with shared.lock(new_name(user.shard), LEASE_S) as kept:
        async for _ in user.async_steps():
            async with other:
                assert kept.held


def http(user, web):
    name = new_name(user.shard)
    with peer_of(*web) as peer:
        for _ in user.steps():
            use_http(peer, name)


def sqs(user, web):
    deleted = set()
    with peer_of(*web) as peer:
        for _ in user.steps():
            use_sqs(peer, f"app-sqs{user.shard}", deleted)


class Pool:
    """`raftnet work` with a function of outagejobs.py, on a backlog in each shard."""

    def __init__(self, case, url, folder, function, *options, environment):
        self.name = f"the pool of {function} jobs"
        self._operator = case.operator
        self.queues = {shard: f"app{shard}/{function}" for shard in SHARDS}
        self._output, self._log = Path(folder, f"{function}.out"), Path(folder, f"{function}.log")
        for name in self.queues.values():
            case.operator.queue(name).configure(backoff=0)
            case.operator.queue(name).enqueue_many(map(str, range(BACKLOG)))
        with self._output.open("w") as output, self._log.open("w") as log:
            self.process = launch.start(
                case,
                [],
                "work",
                f"tests.cluster.sharding.outagejobs:{function}",
                "--quiet",
                *options,
                *(f"--queue={name}" for name in self.queues.values()),
                stdout=output,
                stderr=log,
                env=os.environ | environment | {"RAFTNET_URL": url},
                preexec_fn=die_with_parent,
            )
        self._read_bytes, self._jobs = 0, {shard: [] for shard in SHARDS}

    def log(self):
        return self._log.read_text("utf-8")

    def jobs(self, shard):
        """Return the text, process id and time of each job of this shard that has started."""
        assert self.process.poll() in (None, 0), self.log()
        if self._output.stat().st_size > self._read_bytes:
            for line in self._output.read_bytes()[self._read_bytes :].split(b"\n")[:-1]:
                queue, *job = json.loads(line)
                self._jobs[int(queue[len("app")])].append(job)
                self._read_bytes += len(line) + 1
        return self._jobs[shard]

    def end_a_worker(self, shard):
        self._operator.queue(self.queues[shard]).enqueue(f"{EXIT} {uuid.uuid4()}", priority=1)

    def workers(self):
        return {pid for shard in SHARDS for _, pid, _ in self.jobs(shard)}
