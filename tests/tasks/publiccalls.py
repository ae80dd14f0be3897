"""Every public member of the library, sorted by what it does in `app.testing()`.

A key is "Class.member", perhaps with a remark after a comma. Its function gets a new Scene.
test_likeanode.py runs them, and fails if a public member is in none of the tables.
"""

from raftnet.client import Retry
from raftnet.tasks import App

LEAP_DAY = "0 0 29 2 *"  # a cron rule that does not fire during the test


def new_app(servers):
    """Return an app with one task, and that task."""
    app = App("tasks", servers)
    return app, app.task(name="double")(lambda number: 2 * number)


class Scene:
    """The state of the cluster before each call. All names begin with the prefix `name`."""

    def __init__(self, app, task, name, address):
        self.app = app
        self.client = app.client
        self.name = name
        self.address = address  # of the real node
        self.task = task.using(queue=f"{name}tasks")
        self.key = f"{name}key"
        self.client.kv[self.key] = "blue"

        self.queue = self.client.queue(f"{name}main")
        self.empty = self.client.queue(f"{name}empty")
        self.queue.enqueue_batch(['"leased"', "first", "second"])
        (self.message,) = self.queue.lease(600)

    def full_queue(self):
        """Return a queue with room for two messages."""
        self.empty.configure(max_messages=2)
        return self.empty

    def dead_letters(self):
        self.queue.configure(dead_letter=self.empty.name)
        self.message.reject("broken")
        return self.empty

    def delayed_id(self):
        return self.queue.enqueue("later", delay_s="1h")

    def subscriber(self):
        self.empty.subscribe(f"{self.name}topic")
        return self.empty

    def topic(self):
        self.queue.subscribe(f"{self.name}topic")
        self.subscriber()
        return self.client.queue(f"{self.name}topic")

    def scheduled(self):
        self.queue.schedule("leap", "tick", cron=LEAP_DAY)
        return self.queue

    def job(self):
        return self.empty.submit("pending")

    def finished_job(self):
        job = self.job()
        self.empty.dequeue(lease_s=600).ack({"total": 3})
        return job

    def task_job(self):
        return self.task.enqueue(4)

    def finished_task_job(self):
        job = self.task_job()
        self.client.queue(job.queue).dequeue(lease_s=600).ack(8)
        return job

    def lock(self, wait_s=None):
        return self.client.lock(f"{self.name}lock", 600, wait_s)


def _consume_with_endings(scene):
    scene.dead_letters()
    scene.queue.enqueue_many(["third", "fourth"])
    for message in scene.queue.consume(wait_s=0.01, auto_ack=True):
        yield message.text
        if message.text == "first":
            message.reject("no")
        elif message.text == "second":
            with message:
                raise Retry("1h")
        elif message.text == "third":
            with message:
                pass


def _consume_groups(scene):
    scene.empty.enqueue_many(["a1", "a2", "a3"], group="a")
    scene.empty.enqueue_many(["b1", "b2"], group="b")
    return [message.text for message in scene.empty.consume(prefetch=1, wait_s=0, auto_ack=True)]


def _leave_the_loop(scene):
    """The message of the last turn goes back, and so does a prefetched one."""
    scene.queue.enqueue("third")
    for message in scene.queue.consume(auto_ack=True):
        yield message.text
        if message.text == "second":
            break


def _stop_the_loop(scene):
    consumer = scene.queue.consume(auto_ack=True)
    for message in consumer:
        consumer.stop()
        yield message.text


def _settle_after_the_loop(scene):
    first, second = scene.queue.consume(wait_s=0, auto_ack=False)
    return first.ack(), second.nack("1h", "later")


def _hold(lock, scene):
    with lock:
        yield lock.held, lock.number
        yield scene.client.execute([{"get": scene.key}], when=[lock.condition])
    yield lock.held, lock.lost.is_set()


def _contend(scene):
    first, second = scene.lock(), scene.lock(wait_s=0)
    return (first.acquire(), second.acquire(), first.release(), second.acquire(), second.release())


def _set_and_remove_schedule(scene):
    scene.app.set_schedule(scene.name, scene.task.bind(1), cron=LEAP_DAY)
    yield scene.client.schedules(scene.task.options["queue"])
    yield scene.app.remove_schedule(scene.name)


def _read_message(name):
    return lambda s: getattr(s.message, name)


# These give the same result or error as on a node, and leave the same state.
AS_ON_A_NODE = {
    "Queue.enqueue": lambda s: s.queue.enqueue(json=[1], priority=3, ttl_s="1h", group=7),
    "Queue.enqueue, twice": lambda s: [s.queue.enqueue("a", dedup="once") for _ in range(2)],
    "Queue.enqueue, too large": lambda s: s.queue.enqueue(bytes(2**20 + 1)),
    "Queue.enqueue_batch": lambda s: s.queue.enqueue_batch(["a", "b"], dedup=["x", "x"]),
    "Queue.enqueue_batch, full": lambda s: s.full_queue().enqueue_batch(["a", "b", "c"]),
    "Queue.enqueue_command": lambda s: s.queue.enqueue_command(["a"]),
    "Queue.enqueue_many": lambda s: s.queue.enqueue_many(iter(["a", b"b"])),
    "Queue.enqueue_many, none": lambda s: s.queue.enqueue_many([]),
    "Queue.enqueue_many, jobs": lambda s: s.queue.enqueue_many(json=[1, {}], group=1, keep_s=600),
    "Queue.enqueue_many, dedup": lambda s: s.queue.enqueue_many(["a", "b"], 1, dedup=[7, 7]),
    "Queue.enqueue_many, few ids": lambda s: s.queue.enqueue_many(["a", "b"], dedup=[7]),
    "Queue.enqueue_many, topic": lambda s: s.topic().enqueue_many(["a", "b"]),
    "Queue.enqueue_many, full": lambda s: s.full_queue().enqueue_many(["a", "b", "c"]),
    "Queue.enqueue_many, no text": lambda s: s.queue.enqueue_many([5]),
    "Queue.enqueue_many, one string": lambda s: s.queue.enqueue_many("hello"),
    "Queue.enqueue_stream": lambda s: s.queue.enqueue_stream(["a", None, "b"], 2, "1h", "2h"),
    "Queue.enqueue_stream, refusals": lambda s: s.full_queue().enqueue_stream(
        ["a", "b", "c", "d"], refusals=True
    ),
    "Queue.enqueue_stream, bad priority": lambda s: s.queue.enqueue_stream([], priority=8),
    "Queue.enqueue_stream, bad flag": lambda s: s.queue.enqueue_stream([], refusals="no"),
    "Queue.results": lambda s: s.empty.results([s.finished_job()]),
    "Queue.submit": lambda s: s.queue.submit(json=1).id,
    "Queue.job": lambda s: s.queue.job(10**9).state(),
    "Queue.dequeue": lambda s: (s.queue.dequeue(), s.empty.dequeue()),
    "Queue.dequeue, waiting": lambda s: (s.queue.dequeue(60), s.queue.dequeue(60, lease_s=600)),
    "Queue.dequeue_many": lambda s: s.queue.dequeue_many(5, wait_s=60),
    "Queue.dequeue_many, too many": lambda s: s.queue.dequeue_many(10**5, wait_s=60),
    "Queue.dequeue_pieces": lambda s: s.queue.dequeue_pieces(wait_s=60),
    "Queue.lease": lambda s: s.queue.lease(600, 5, wait_s="2h", consumer="me"),
    "Queue.lease, batches": lambda s: s.queue.lease(600, 5, wait_s=60, batch_groups=True),
    "Queue.lease_pieces": lambda s: s.queue.lease_pieces(600, wait_s=60),
    "Queue.consume": lambda s: [each.text for each in s.queue.consume(wait_s=0, auto_ack=True)],
    "Queue.consume, not settled": lambda s: list(s.queue.consume(wait_s=0)),
    "Queue.consume, empty": lambda s: list(s.empty.consume(wait_s=0.01)),
    "Queue.consume, endings": _consume_with_endings,
    "Queue.consume, groups": _consume_groups,
    "Queue.consume, break": _leave_the_loop,
    "Queue.consume, no auto_ack": _settle_after_the_loop,
    "Queue.consume, bad wait": lambda s: s.queue.consume(wait_s=-1),
    "Queue.consume, bad prefetch": lambda s: s.queue.consume(prefetch=0),
    "Consumer.stop": _stop_the_loop,
    "Queue.peek": lambda s: s.queue.peek(5),
    "Queue.size": lambda s: (s.queue.size(), s.queue.size(local=s.address)),
    "Queue.describe": lambda s: s.queue.describe(),
    "Queue.leases": lambda s: s.queue.leases()[1],
    "Queue.waiters": lambda s: s.queue.waiters(),
    "Queue.inspect": lambda s: (s.queue.inspect()[1], s.queue.inspect(find="sec")[1]),
    "Queue.cancel": lambda s: s.queue.cancel([s.delayed_id(), s.message.id]),
    "Queue.promote": lambda s: s.queue.promote([s.delayed_id(), s.message.id]),
    "Queue.configure": lambda s: s.queue.configure(max_leased=1, ttl="1h"),
    "Queue.pause": lambda s: (s.queue.pause(), s.queue.dequeue()),
    "Queue.unpause": lambda s: (s.queue.pause(), s.queue.unpause(), s.queue.dequeue()),
    "Queue.delete": lambda s: s.full_queue().delete(),
    "Queue.purge": lambda s: s.queue.purge(),
    "Queue.redrive": lambda s: s.dead_letters().redrive(),
    "Queue.subscribe": lambda s: s.topic().enqueue("news"),
    "Queue.unsubscribe": lambda s: s.subscriber().unsubscribe(f"{s.name}topic"),
    "Queue.schedule": lambda s: s.queue.schedule("leap", json=1, cron=LEAP_DAY),
    "Queue.unschedule": lambda s: s.scheduled().unschedule("leap"),
    "Queue.run_schedule": lambda s: s.scheduled().run_schedule("leap"),
    "Client.queue": lambda s: s.client.queue().name,
    "Client.queues": lambda s: s.client.queues(),
    "Client.queues_page": lambda s: s.client.queues_page(s.name, limit=1),
    "Client.subscriptions": lambda s: s.client.subscriptions(s.topic().name),
    "Client.schedules": lambda s: s.client.schedules(s.scheduled().name),
    "Client.execute": lambda s: s.client.execute(
        [
            {"ack": s.message},
            {"enqueue": s.empty.name, "messages": ["a"]},
            {"lease": s.queue.name, "seconds": 600},
            {"put": s.key, "value": "red"},
        ],
        when=[{"kv": s.key, "equals": "blue"}],
    ),
    "Client.execute, refused": lambda s: s.client.execute(
        [{"delete": s.key}], when=[{"kv": s.key, "absent": True}]
    ),
    "Client.ack": lambda s: s.client.ack([s.message.receipt, "1:999999"]),
    "Client.nack": lambda s: s.client.nack(s.message, "1h", "later"),
    "Client.reject": lambda s: (s.queue.configure(backoff=600), s.client.reject(s.message, "no")),
    "Client.release": lambda s: s.client.release(s.message),
    "Client.extend": lambda s: s.client.extend(s.message, 900),
    "Client.kv": lambda s: (s.client.kv[s.key], s.key in s.client.kv, len(s.client.kv)),
    "Client.kv_get": lambda s: s.client.kv_get(s.key),
    "Client.kv_put": lambda s: s.client.kv_put(s.key, json=[1], ttl_s="1h"),
    "Client.kv_cas": lambda s: [s.client.kv_cas(s.key, "blue", "red") for _ in range(2)],
    "Client.kv_delete": lambda s: s.client.kv_delete(s.key),
    "Client.kv_list": lambda s: s.client.kv_list(s.name),
    "Client.kv_page": lambda s: s.client.kv_page(s.name, limit=1),
    "Client.kv_time_left_ms": lambda s: (
        s.client.kv_put(s.key, "red", ttl_s="1h"),
        round(s.client.kv_time_left_ms(s.key, s.client.kv_get(s.key)) / 600_000),
    ),
    "Client.lock": lambda s: _hold(s.lock(wait_s=60), s),
    "Client.lock, on a value": lambda s: s.client.lock(s.key).acquire(),
    "Client.leadership": lambda s: _hold(s.client.leadership(f"{s.name}leader", 600), s),
    "Client.tokens": lambda s: s.client.tokens(),
    "Client.shard_of": lambda s: s.client.shard_of(s.key),
    "Client.shard_map": lambda s: s.client.shard_map,
    "Client.timeout_s": lambda s: s.client.timeout_s,
    "Client.longest_s": lambda s: s.client.longest_s,
    "Client.awaited": lambda s: s.client.awaited,
    "Client.keep_replies": lambda s: s.client.keep_replies(),
    "Client.forget_token": lambda s: (s.client.forget_token(), s.client.resume_token),
    "Client.close": lambda s: s.client.close(),
    "Lock.acquire": _contend,
    "Lock.release": lambda s: s.lock().release(),
    "Lock.held": lambda s: s.lock().held,
    "Lock.condition": lambda s: s.client.execute([{"get": s.key}], when=[s.lock().condition]),
    "KeyMapping.get": lambda s: (s.client.kv.get(s.key), s.client.kv.get("absent")),
    "KeyMapping.update": lambda s: s.client.kv.update({s.key: "red"}),
    "KeyMapping.update, two": lambda s: (s.client.kv.update(a="1", b="2"), s.client.kv["b"]),
    "KeyMapping.setdefault": lambda s: s.client.kv.setdefault(s.key, "red"),
    "KeyMapping.pop": lambda s: s.client.kv.pop(s.key),
    "KeyMapping.popitem": lambda s: s.client.kv.popitem()[0],
    "KeyMapping.keys": lambda s: list(s.client.kv.keys()),
    "KeyMapping.values": lambda s: list(s.client.kv.values()).count("blue"),
    "KeyMapping.items": lambda s: dict(s.client.kv.items())[s.key],
    "KeyMapping.pairs": lambda s: dict(s.client.kv.pairs())[s.key],
    "KeyMapping.clear": lambda s: (s.client.kv.clear(), len(s.client.kv)),
    "LeasedMessage.ack": lambda s: (s.message.ack(), s.message.ack()),
    "LeasedMessage.nack": lambda s: s.message.nack(0, "again"),
    "LeasedMessage.reject": lambda s: s.dead_letters().size(),
    "LeasedMessage.extend": lambda s: s.message.extend(),
    "LeasedMessage.json": lambda s: s.message.json(),
    "LeasedMessage.note_end": lambda s: (s.message.note_end(), s.message.settled),
    "LeasedMessage.client": lambda s: s.message.client is s.client,
    "LeasedMessage.sent": lambda s: s.message.sent is None,
    **{
        f"LeasedMessage.{name}": _read_message(name)
        for name in (
            "cancelled",
            "data",
            "deliveries",
            "delivery",
            "group",
            "id",
            "is_job",
            "lease_s",
            "lost",
            "queue",
            "receipt",
            "settled",
            "text",
        )
    },
    "Job.state": lambda s: (s.finished_job().state(), s.job().state()),
    "Job.result": lambda s: s.finished_job().result(),
    "Job.result, pending": lambda s: s.job().result(timeout_s=0),
    "Job.result, unknown": lambda s: s.queue.job(10**9).result(),
    "Job.outcome": lambda s: s.finished_job().outcome(timeout_s=60),
    "Job.progress": lambda s: s.job().progress(),
    "Job.send": lambda s: s.job().send("paid", 5),
    "Job.cancel": lambda s: ((job := s.job()).cancel(), job.outcome()),
    "App.client": lambda s: s.app.client is s.client,
    "App.enqueue": lambda s: s.app.enqueue([s.task.bind(1), s.task.bind(2)]),
    "App.aenqueue": lambda s: s.app.aenqueue([s.task.bind(1), s.task.bind(2)]),
    "App.results": lambda s: s.app.results([s.finished_task_job()]),
    "App.aresults": lambda s: s.app.aresults([s.finished_task_job()]),
    "App.set_schedule": _set_and_remove_schedule,
    "App.remove_schedule": lambda s: s.app.remove_schedule("absent"),
    "App.workers": lambda s: s.app.workers(),
    "Task.enqueue": lambda s: s.task.enqueue(1),
    "Task.aenqueue": lambda s: s.task.aenqueue(1),
    "Task.using": lambda s: [s.task.using(dedup="once", delay="1h").enqueue(1) for _ in range(2)],
    "Task.bind": lambda s: s.task.bind(1),
    "Task.job": lambda s: s.task.job(s.task_job().id).state(),
    "TaskJob.state": lambda s: s.task_job().state(),
    "TaskJob.astate": lambda s: s.task_job().astate(),
    "TaskJob.result": lambda s: s.finished_task_job().result(timeout_s=60),
    "TaskJob.aresult": lambda s: s.finished_task_job().aresult(),
    "TaskJob.progress": lambda s: s.task_job().progress(),
    "TaskJob.aprogress": lambda s: s.task_job().aprogress(),
    "TaskJob.send": lambda s: s.task_job().send("paid", 5),
    "TaskJob.asend": lambda s: s.task_job().asend("paid", 5),
    "TaskJob.cancel": lambda s: s.task_job().cancel(),
    "TaskJob.acancel": lambda s: s.task_job().acancel(running=True),
}

# These raise a RaftnetError at once.
REFUSED = {
    "Queue.work": lambda s: s.queue.work(print),
    "Client.work": lambda s: s.client.work(s.app, [s.queue.name, s.empty.name]),
    "Client.watch": lambda s: s.client.watch(s.key),
    "Client.log": lambda s: s.client.log(),
    "Client.status": lambda s: s.client.status(s.address),
    "Client.leader_status": lambda s: s.client.leader_status(),
    "Client.members": lambda s: s.client.members(),
    "Client.statistics": lambda s: s.client.statistics(),
    "Client.statistics, of a node": lambda s: s.client.statistics(s.address),
    "Client.add": lambda s: s.client.add(s.address),
    "Client.remove": lambda s: s.client.remove(s.address),
    "Client.transfer": lambda s: s.client.transfer(s.address),
    "Client.set_members": lambda s: s.client.set_members([s.address]),
    "Client.snapshot": lambda s: s.client.snapshot(),
    "Client.backup": lambda s: s.client.backup("/nonexistent/backup"),
    "Client.rights": lambda s: s.client.rights(),
    "Client.create_token": lambda s: s.client.create_token("shop"),
    "Client.token_url": lambda s: s.client.token_url("shop"),
    "Client.revoke_token": lambda s: s.client.revoke_token("shop"),
}

# These send no request, so there is nothing to compare: they describe the client, or declare tasks.
WITHOUT_REQUESTS = {
    "Client": "endpoint store_endpoint known_members known_nodes learn read_index resume_token",
    "App": "configure discover endpoint on_commit queues schedule task testing",
}
