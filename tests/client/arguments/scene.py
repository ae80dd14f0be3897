"""Scene: makes a public call against a real node, uses its result, and reports the effect.

The effect of a call that writes is its first request in the node's log. That of any other call is
its result.
"""

import contextlib
import inspect
import os
import re
import tempfile
from pathlib import Path
from unittest import mock

import raftnet.client
import raftnet.tasks
from raftnet import App, AsyncClient, Client
from raftnet.client import EntryKind, JobError, RefusedError
from raftnet.wire import commands, requests
from raftnet.wire.operations import Operation
from raftnet.workers.pool import WorkerPool
from tests.client.arguments.examples import double
from tests.support.secretfiles import secret_file
from tools.processes import LocalCluster

_RANDOM = re.compile(rb"[0-9a-f]{16}")  # the owner of a lock, or the nonce of an event
_TAKERS = ("dequeue", "dequeue_many", "dequeue_pieces", "lease", "lease_pieces", "consume", "pop")
_VARYING = ("create_token", "pop")  # their commands have a random number or a version
# By the method's name.
_OWN_QUEUES = {"configure": "configured", "inspect": "inspected", "results": "tasks"}


@contextlib.asynccontextmanager
async def open_scene():
    """Yield a Scene with its own node and working directory."""
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(LocalCluster(1, secret=secret_file())).start()
        (address,) = cluster.addresses
        # A client without arguments must reach this node, and no other.
        stack.enter_context(
            mock.patch.dict(
                os.environ,
                RAFTNET_URL="",
                RAFTNET_SERVERS=address,
                RAFTNET_SECRET_FILE=secret_file(),
            )
        )
        stack.enter_context(contextlib.chdir(stack.enter_context(tempfile.TemporaryDirectory())))
        # No pool is started. Its checked options stand for its effect.
        pools = stack.enter_context(mock.patch.object(WorkerPool, "run", autospec=True))
        async with contextlib.aclosing(Scene(address, pools)) as scene:
            yield scene


class Scene:
    """The clients and the data that the calls need."""

    def __init__(self, address, pools):
        self.address, self.addresses, self.secret = address, [address], secret_file()
        self.pools = pools
        self.client, self.async_client = Client(), AsyncClient()
        for name in ("mail", "post"):
            self.client.queue(name).enqueue_batch(["a", "b", "c", "d"])
        self.message_id = self.client.queue("inspected").enqueue("some text", group="order-17")
        for key in ("mail", "mail-2", "mail-3"):
            self.client.kv_put(key, "some text")
        self.item = self.client.kv_get("mail")
        (self.queue_statistics,) = self.client.statistics(queues=1).queues
        (self.message,) = self.client.queue("post").lease(600)
        self.receipts = [self.message.receipt]

        self.app = App("tasks")
        self.task = self.app.task(double)
        self.call = self.task.bind(1)
        self.calls = [self.call]
        self.job = self.task.enqueue(1)
        self.client.queue("tasks").lease(600)[0].ack(2)
        self.jobs, self.job_ids = [self.job], [self.job.id]

        with Client() as earlier:
            earlier.kv_put("earlier", "write")
            earlier.keep_replies()
            self.resume_token = earlier.resume_token
        self._next_index = 1
        self.new_requests()

    async def aclose(self):
        self.client.close()
        self.app.client.close()
        await self.async_client.close()

    def new_requests(self):
        """Return the commands of each request that was logged since the last look."""
        found = []
        for entry in self.client.log(self._next_index):
            self._next_index = entry.index + 1
            if entry.kind == EntryKind.BATCH:
                found += filter(_is_of_a_call, commands.decode_batch(entry.payload))
        return [_RANDOM.sub(b"", body[requests.REQUEST_HEAD_BYTES :]) for body in found]

    async def effect(self, call, subject, arguments):
        """Make the call, and return a value that describes what it did."""
        try:
            result = await _finished(self._make(call, subject, dict(arguments)))
            result = await _finished(self._use(call, subject, result))
        except (RefusedError, JobError) as error:  # an answer of the cluster
            result = repr(error)
        written = self.new_requests()
        if written and call.name in _TAKERS:
            self._refill()
        if written and call.name not in _VARYING:
            return written[0]
        return result

    def _refill(self):
        """Replace the messages and the key that a call has taken."""
        self.client.execute(
            [
                {"purge": "other"},
                {"enqueue": "other", "messages": ["a", "b", "c"]},
                {"put": "mail", "value": "some text"},
            ]
        )
        self.new_requests()

    # --- making a call

    async def subject(self, call):
        """Return the object whose method is called."""
        client = self.async_client if call.owner.startswith("Async") else self.client
        match call.owner.removeprefix("Async"):
            case "Client" | "Transaction" | "Watching":
                subject = client
            case "Queue":
                subject = client.queue(_OWN_QUEUES.get(call.name, "other"))
            case "Job":
                subject = client.queue("tasks").job(self.job.id)
            case "LeasedMessage":
                self.client.queue("leased").enqueue("a")
                (subject,) = await _awaited(client.queue("leased").lease(600))
            case "KeyMapping":
                subject = client.kv
            case "Task":
                subject = self.task
            case "TaskJob":
                subject = self.job
            case "App" | "TestCluster" | "Workflow" | "Module" | "Reject" | "Retry":
                subject = None  # each call has its own, or none
            case _:
                raise LookupError(f"add an instance of {call.owner} to {__name__}")
        self._refill()
        return subject

    def _make(self, call, subject, arguments):
        positional = [arguments.pop(name) for name in call.positional if name in arguments]

        def invoke(target):
            return getattr(target, call.name)(*positional, **arguments)

        if call.name == "__init__":
            return getattr(raftnet, call.owner)(**arguments)
        match call.owner.removeprefix("Async"):
            case "Transaction":
                return subject.execute([arguments])
            case "Module":
                return invoke(raftnet.client)
            case "Workflow":
                return _in_workflow(lambda: invoke(raftnet.tasks))
            case "TestCluster":
                return _in_test_cluster(invoke)
            case "Watching":
                return _with_watch(subject.watch("mail"), invoke)
            case "App" if call.name == "aenqueue":  # it keeps its asyncio client
                return invoke(self.app)
            case "App":
                self._new_app = App("tasks")
                self._new_app._task_set.attach(self.client)
                return invoke(self._new_app)
        return invoke(subject)

    # --- using its result, because an argument may be read only then

    async def _use(self, call, subject, result):
        match call.title:
            case "Client.__init__":
                return await _use_client(result)
            case "App.__init__":
                return await _use_app(result)
            case "App.task":
                return await _use_task(self._new_app, result)
            case "App.configure" | "App.schedule":
                return self._new_app._task_set.deploy()
            case "App.testing":
                with result:
                    return self._new_app.task(double).enqueue(1).state()
            case "Task.using":
                if result.options.get("unique") is None and "at" not in result.options:
                    result.enqueue(1)  # with those two, its request differs each time
                return {name: value for name, value in result.options.items() if value is not None}
            case "Client.queue":
                return result.name
            case "Client.lock" | "Client.leadership":
                await _awaited(result.acquire())
                return await _awaited(result.release())
            case "Client.watch":
                return await _with_watch(result, lambda watch: watch.take(30))
            case "Queue.consume":
                return await _first_of(result)
            case "Client.create_token":
                (token,) = self.client.tokens()
                self.client.revoke_token(token.name)
                return token.name, token.role, token.prefix, bool(token.expires_ms)
            case "Client.statistics":
                return [queue.name for queue in result.queues]
            case "Queue.inspect":
                _now_ms, messages = result
                return messages
            case "Queue.job":
                return result.id
            case "Client.work" | "Queue.work":
                (pool,) = self.pools.call_args.args
                return pool._options
            case "Client.backup":
                (file,) = Path().iterdir()
                file.unlink()
                return file, result.address
            case "Client.status" | "Client.snapshot":
                return result.address
            case "Reject.__init__" | "Retry.__init__":
                return vars(result)
        return result


def _is_of_a_call(body):
    """Return whether a logged request is neither the leader's own nor the end of a session."""
    operation = body[requests.REQUEST_HEAD_BYTES + 4 :][:1]
    return not body.startswith(requests.INTERNAL_SESSION) and operation not in (
        b"",
        bytes([Operation.CLOSE]),
    )


async def _awaited(result):
    return await result if inspect.isawaitable(result) else result


async def _finished(result):
    """Return the result of a blocking or an async call, with the items of a generator."""
    result = await _awaited(result)
    if inspect.isgenerator(result):
        return list(result)
    if inspect.isasyncgen(result):
        return [item async for item in result]
    return result


async def _first_of(consumer):
    if hasattr(consumer, "__iter__"):
        for message in consumer:
            with message:
                consumer.stop()
    else:
        async for message in consumer:
            async with message:
                consumer.stop()


async def _with_watch(watch, use):
    with contextlib.closing(watch):
        return await _awaited(use(watch))


async def _use_client(client):
    await _awaited(client.close())
    return client.endpoint, max(client.timeout_s, 0)


async def _use_app(app):
    client = app.client
    with app.testing() as cluster:
        app.task(double).enqueue(1)
        messages = cluster.client.queue(app.name).peek()
        cluster.run()
        return await _use_client(client), app.on_commit, messages, cluster.done()


async def _use_task(app, task):
    if not hasattr(task, "enqueue"):  # it is the decorator
        task = task(double)
    with app.testing() as cluster:
        task.enqueue()
        (message,) = cluster.client.queue(task.options["queue"]).lease(1)
        return app._task_set.describe(message), task.options


def _in_test_cluster(use):
    with App("tasks").testing() as cluster:
        began = cluster.now()
        return use(cluster), round(cluster.now() - began, 3)


def _in_workflow(use):
    """Run `use` in a task, and return its result, its duration and the calls that have run."""
    app, results = App("tasks"), []
    app.task(double)

    @app.task
    async def workflow():
        with contextlib.suppress(TimeoutError):
            results.append(await _awaited(use()))
        results.append(round(cluster.now() - began))

    with app.testing() as cluster:
        began = cluster.now()
        workflow.enqueue()
        cluster.run("1h")
        return results, cluster.done()
