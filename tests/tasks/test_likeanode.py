"""Each public call does the same in `app.testing()` as on a real node, or is refused at once."""

import asyncio
import dataclasses
import inspect
import re
import unittest
from collections.abc import Iterator
from unittest import mock

from raftnet import client as library
from raftnet import tasks
from raftnet.client import RaftnetError
from tests.support.stores import clusters_of
from tests.tasks import publiccalls
from tests.tasks.offline import no_connections
from tests.tasks.publiccalls import AS_ON_A_NODE, REFUSED, Scene

# The classes whose objects can send requests. Leadership and AsyncTask add no public member, an App
# offers no AsyncClient, and a test cannot get a Watching.
CLASSES = (
    library.Client,
    library.Queue,
    library.Consumer,
    library.LeasedMessage,
    library.Job,
    library.Lock,
    library.KeyMapping,
    tasks.App,
    tasks.Task,
    tasks.TaskJob,
)
# Fields with a time or a log index. The test compares only whether they are set.
VARYING = {
    "deadline_ms",
    "due_ms",
    "ended_ms",
    "expires_ms",
    "index",
    "position",
    "sent",
    "sent_ms",
    "taken_ms",
}
# A schedule's next tick is planned by the leader, so it stays None in a test.
IGNORED = {"next"}


def public_members(kind):
    return {name for name in dir(kind) if not name.startswith("_")}


def comparable(value):
    """Return a result as plain data, with the attributes that `==` would ignore."""
    if isinstance(value, Exception):
        return type(value).__name__, str(value), fields_of(value)
    if isinstance(value, dict):
        return {key: comparable(item) for key, item in value.items()}
    if hasattr(value, "_fields") or dataclasses.is_dataclass(value):
        return type(value).__name__, fields_of(value)
    if isinstance(value, list | tuple | Iterator):
        return [comparable(item) for item in value], fields_of(value)
    return value


def fields_of(value):
    fields = dict(getattr(value, "__dict__", {}))
    if hasattr(value, "_fields"):
        fields |= value._asdict()
    elif dataclasses.is_dataclass(value):
        fields |= {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    return {
        name: bool(item) if name in VARYING else comparable(item)
        for name, item in fields.items()
        if not name.startswith("_") and name not in IGNORED
    }


def outcome_of(call, scene):
    """Return the result of a call, or its error."""
    try:
        result = call(scene)
        return comparable(asyncio.run(result) if inspect.iscoroutine(result) else result)
    except RaftnetError as error:
        return comparable(error)


def state_of(scene):
    """Return all that the cluster stores under the names of a scene."""
    client = scene.client
    queues = [client.queue(name) for name, _ in client.queues() if name.startswith(scene.name)]
    return comparable(
        {
            "settings": {queue.name: queue.describe() for queue in queues},
            "messages": {queue.name: queue.inspect(100, state="all")[1] for queue in queues},
            "keys": {
                key: (version, re.sub(rb"[0-9a-f]{16}", b"NONCE", value))
                for key, version, value in client.kv_list(scene.name)
            },
            "subscriptions": client.subscriptions(),
            "schedules": client.schedules(),
        }
    )


class LikeANodeTest(unittest.TestCase):
    maxDiff = None

    @classmethod
    def setUpClass(cls):
        (cluster,) = cls.enterClassContext(clusters_of(1))
        (cls.address,) = cluster.addresses
        cls.app, cls.task = publiccalls.new_app(cluster.endpoint)
        cls.addClassCleanup(cls.app.client.close)
        # A busy machine could miss these short time limits, after which a call gives up silently.
        for limit in ("calls.jobs._PROGRESS_S", "consumer.END_S", "locks.END_S"):
            cls.enterClassContext(mock.patch(f"raftnet.client.{limit}", 30))

    def run_all_calls(self):
        """Return the outcome of each call, and the state after it."""
        seen = {}
        for number, (name, call) in enumerate(AS_ON_A_NODE.items()):
            scene = Scene(self.app, self.task, f"{number}-", self.address)
            seen[name] = {"outcome": outcome_of(call, scene), "state": state_of(scene)}
        return seen

    def test_each_call_has_the_outcome_and_the_effect_that_it_has_on_a_node(self):
        with no_connections(), self.app.testing():
            in_memory = self.run_all_calls()
        self.app._task_set.deploy()  # as `testing` does
        on_a_node = self.run_all_calls()
        for name in AS_ON_A_NODE:  # ids carry a difference along, so stop at the first
            self.assertEqual(in_memory[name], on_a_node[name], name)

    def test_the_other_calls_are_refused_at_once_with_advice(self):
        for name, call in REFUSED.items():
            with self.subTest(name), no_connections(), self.app.testing():
                scene = Scene(self.app, self.task, "", self.address)
                before = state_of(scene)
                with self.assertRaisesRegex(RaftnetError, r"\A.*app\.testing\(\).*: .+\Z"):
                    call(scene)
                self.assertEqual(state_of(scene), before)


class CoverageTest(unittest.TestCase):
    def test_every_public_member_is_in_a_table(self):
        listed = {name.partition(",")[0] for name in AS_ON_A_NODE | REFUSED}
        for kind, names in publiccalls.WITHOUT_REQUESTS.items():
            listed |= {f"{kind}.{name}" for name in names.split()}
        public = {f"{kind.__name__}.{name}" for kind in CLASSES for name in public_members(kind)}
        self.assertEqual(listed, public, "publiccalls.py must list each public member")

    def test_the_classes_that_are_left_out_add_no_member(self):
        self.assertEqual(public_members(library.Leadership), public_members(library.Lock))
        self.assertEqual(public_members(tasks.AsyncTask), public_members(tasks.Task))

    def test_the_methods_that_a_test_replaces_have_the_same_parameters(self):
        def parameters(method):
            return [
                (each.name, each.kind, each.default)
                for each in inspect.signature(method).parameters.values()
            ]

        with tasks.App("shop").testing() as cluster:
            replacements = {
                library.Client: type(cluster.client),
                library.Queue: type(cluster.client.queue()),
            }
        for kind, replacement in replacements.items():
            for name, method in inspect.getmembers(kind, inspect.isfunction):
                if name in public_members(kind) and f"{kind.__name__}.{name}" not in REFUSED:
                    self.assertEqual(parameters(getattr(replacement, name)), parameters(method))
