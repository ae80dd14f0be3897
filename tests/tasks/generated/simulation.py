"""Runs a generated workflow on the nodes' state machine, in virtual time and with seeded faults.

All jobs run concurrently on one loop. Before and after each request, a worker may crash, lose its
lease or get no answer, and a sender may get its turn. A lost lease ends at once, so that the times
of all effects can still be compared.
"""

import asyncio
import contextlib
import contextvars
import logging
import random
from collections import Counter
from unittest import mock

import raftnet.tasks
from raftnet.client import JobError, NoAnswerError, RaftnetError, Reject
from raftnet.client.values.endings import ending_after
from raftnet.tasks.testing.memory import MemoryClient
from raftnet.tasks.workflows import children
from tests.tasks.generated import programs, reference, verdict, virtualloop
from tests.tasks.generated.durable import Tasks

QUEUES = "shop", "shop/parts"
_EPOCH = 1_900_000_000
_FAULTS_MAX, _RUNS_MAX, _END_S = 6, 2000, 50_000
_message = contextvars.ContextVar("message", default=None)  # of the calling worker


def problems(seed, features=programs.FEATURES, counts=None):
    """Return the problems of a seed."""
    simulation = Simulation(seed, reference.expected(seed, features=features))
    with contextlib.ExitStack() as stack:
        for name in ("raftnet", "asyncio"):
            stack.enter_context(
                mock.patch.object(
                    logging.getLogger(name),
                    "handle",
                    lambda record: simulation.problems.append(f"logged: {record.getMessage()}"),
                )
            )
        # Otherwise the parent's timer would hide a lost wake-up.
        stack.enter_context(mock.patch.object(children, "CHECK_S_MIN", 600))
        virtualloop.run(simulation.run(), seed)
    if counts is not None:
        counts.update(simulation.counts)
    return simulation.problems


class _Client(MemoryClient):
    def __init__(self, around, send_due):
        super().__init__()
        self._around, self._send_due = around, send_due

    def execute(self, operations, when=None):
        if any("release" in each for each in operations):  # the worst moment for an event
            contextvars.Context().run(self._send_due, 0.5)
        return super().execute(operations, when)

    def _send(self, request, stop=None):
        with self._around():
            return super()._send(request)

    def _ask(self, question):
        with self._around():
            return super()._ask(question)


class Simulation:
    """The cluster, the pool, the senders of events, and the `world` of durable.py."""

    wait_scale = 1

    def __init__(self, seed, expected):
        self.problems, self.counts, self.finished = [], Counter(), {}
        self.expected, self.random = expected, random.Random(f"faults {seed}")
        self.fault_share = self.random.choice((0, 0.01, 0.03, 0.1))
        self.client, self.journal = _Client(self.around_request, self.send_due), []
        self.disturbed, self.crashed = set(), set()  # deliveries
        self.started, self.unsent, self.failures = set(), {}, Counter()
        self.changed = asyncio.Event()
        self.tasks = Tasks(raftnet.tasks.App("shop"), self)
        self.tasks.app._task_set.attach(self.client)
        self.tasks.app._task_set.connection.now = lambda: _EPOCH + self.loop.time()

    # --- for the tasks

    def jobs_of(self, _):
        return self.expected.jobs

    def shuffled(self, calls):
        return self.random.sample(calls, len(calls))

    def is_unlucky(self, step, failures):
        self.failures[step] += 1
        return self.failures[step] <= failures

    def record(self, event, **fields):
        if (message := _message.get()).delivery not in self.crashed:
            self.counts[event] += 1
            self.journal.append(
                {
                    "event": event,
                    "path": message.json()["args"][0],
                    **fields,
                    "id": message.id,
                    "delivery": message.delivery,
                    "time": self.loop.time(),
                }
            )

    # --- the pool

    async def run(self):
        self.loop, running = asyncio.get_running_loop(), set()
        queues = [self.client.queue(name) for name in QUEUES]
        for queue in queues:
            queue.configure(delivery_limit=0, backoff="10ms", backoff_max="50ms")
        (root,) = self.tasks.app.enqueue([self.tasks.call("1", 0, keep="1d")])
        while running or any(each.inspect(1, state="all")[1] for each in queues):
            if self.loop.time() > _END_S or self.counts["run"] > _RUNS_MAX:
                self.problems.append("the workflow does not end")
                return
            self.changed.clear()
            for message in [each for queue in queues for each in queue.lease(40_000, 10)]:
                self.plan_events(message)
                running.add(task := asyncio.create_task(self.work(message)))
                task.add_done_callback(running.discard)
                task.add_done_callback(lambda _: self.changed.set())
            due_s = (self.client.next_deadline_ms() or 1000 * _END_S) / 1000
            timer = self.loop.call_at(
                min(due_s, self.loop.time() + (1 if running else _END_S)) + 0.001, self.changed.set
            )
            await self.changed.wait()
            timer.cancel()
        self.problems += self.judge(root)

    async def work(self, message):
        value, error = None, None
        token = _message.set(message)
        try:
            value = await self.tasks.app._task_set.run_async(message)
        except Exception as found:  # noqa: BLE001  # as a pool does
            error = found
        _message.reset(token)
        verb, _, reason = ending_after(error)
        if error and not isinstance(error, Reject | ExceptionGroup | OSError | RaftnetError):
            self.problems.append(f"unexpected exception: {reason}")
        if not message.settled:
            {
                "ack": lambda: message.ack(value),
                "reject": lambda: message.reject(reason),
                "nack": lambda: message.nack(None, reason),
            }[verb]()
        self.client.sweep(message)
        if message.delivery in self.disturbed:
            self.wake_parents(message.json()["args"][0])

    def wake_parents(self, path):
        """A fault can cost a parent its wake-up. This replaces the timer that ends its wait."""
        parents = {path, self.expected.parents.get(path)} & set(self.expected.parents.values())
        for queue in map(self.client.queue, QUEUES):
            for id in {line["id"] for line in self.journal if line["path"] in parents}:
                queue.promote(id)

    # --- events and faults

    def plan_events(self, message):
        if (path := message.json()["args"][0]) not in self.started:
            self.started.add(path)
            for name, time in self.expected.events[path].items():
                self.unsent[name] = time, self.client.queue(message.queue).job(message.id)
                self.loop.call_at(time + self.random.choice((0, 0.01, 0.3, 2)), self.send, name)

    def send_due(self, share):
        for name, (time, _) in list(self.unsent.items()):
            if time <= self.loop.time() and self.random.random() < share:
                self.send(name)

    def send(self, name):
        if name in self.unsent:
            _, job = self.unsent.pop(name)
            self.counts["events"] += job.send(name, {"event": name})
            if job.send(name, {"event": "the second"}):
                self.problems.append(f"second event accepted: {name}")
            self.changed.set()

    @contextlib.contextmanager
    def around_request(self):
        if (now_ms := int(self.loop.time() * 1000)) > self.client.time_ms:
            self.client.set_time(now_ms)
        message = _message.get()
        if message is not None:
            contextvars.Context().run(self.disturb, message)
        yield
        if message is not None:
            contextvars.Context().run(self.disturb, message)

    def disturb(self, message):
        self.send_due(0.05)
        fault = None
        if (
            self.random.random() < self.fault_share
            and len(self.disturbed) < _FAULTS_MAX
            and message.delivery not in self.disturbed
        ):
            self.counts[fault := self.random.choice(("crashes", "lost leases", "timeouts"))] += 1
            self.disturbed.add(message.delivery)
            if fault != "timeouts":
                self.client.nack(message.receipt, 0)
                self.changed.set()
            if fault == "crashes":
                self.crashed.add(message.delivery)
        if fault == "timeouts" or message.delivery in self.crashed:
            raise NoAnswerError("a simulated fault", False)

    # --- the verdict

    def judge(self, root):
        try:
            result = root.result(0)
        except JobError as error:
            result = error
        yield from verdict.of_effects(self.expected, self.journal, result)
        yield from verdict.of_timing(self.expected, self.journal, self.disturbed)
        dead, keys = verdict.may_be_left(self.expected, self.journal)
        found = {
            each.id
            for name in QUEUES
            for each in self.client.queue(f"{name}.dead").inspect(1000)[1]
        }
        if found != dead:
            yield f"wrong dead letters: {found}, not {dead}"
        for seconds, allowed in ((601, keys), (90 * 86_400, ())):
            self.client.set_time(self.client.time_ms + 1000 * seconds)
            yield from (
                f"key left: {key}" for key in self.client.kv if verdict.owner_of(key) not in allowed
            )
