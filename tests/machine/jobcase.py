"""A machine with words for groups, jobs, topics and waiters."""

from raftnet.wire import commands, jobs, queuecommands, queueresults, requests, topics
from raftnet.wire.commands import Status
from raftnet.wire.kvcommands import Condition, ConditionKind, encode_kv_put
from tests.machine.driver import contents_of
from tests.machine.operations.test_leases import QueueCase

_FAILING = encode_kv_put(b"absent", b"", condition=Condition(ConditionKind.PRESENT))


def send_command(*messages, queue=b"q", **options):
    return jobs.encode_send(jobs.Send(queue, list(messages), **options))


class JobCase(QueueCase):
    def send(self, *messages, **options):
        """Return the ids of the messages."""
        payload = self.fine(send_command(*messages, **options))
        return [number for number, _ in queueresults.decode_enqueue_with_result(payload)]

    def grouped(self, names, **options):
        """Send a message for each name, such as "a1", in the group of its first letter."""
        for name in names.encode().split():
            self.send(name, group=name[:1], **options)

    def take(self, count=100, queue=b"q", at=None):
        """Dequeue, and return the messages as one text."""
        status, payload = self.one(commands.encode_dequeue(queue, count), at)
        return b" ".join(self.texts(payload)).decode() if status == Status.OK else ""

    def ready(self, queue=b"q"):
        return b" ".join(self.bodies(queue)).decode()

    def details(self, queue=b"q"):
        command = queuecommands.newest_form(queuecommands.encode_describe(queue))
        return queueresults.decode_describe_with_result(self.fine(command))

    def subscribe(self, queue, topic=b"t", subscribed=True):
        return self.one(topics.encode_subscribe(queue, topic, subscribed))[0]

    def wait(self, number, command=None):
        """Let a new session wait, by default for one message of the queue q."""
        self.assertIsNone(
            self.ask(b"%016d" % number, 1, command or commands.encode_dequeue(b"q", 1, 3_600_000))
        )

    def served(self, *pieces, at=None):
        """Apply an entry, and return the numbers of the sessions whose waits it ended."""
        bodies = [requests.encode_request(requests.NO_SESSION, 1, 0, [piece]) for piece in pieces]
        return [int(session) for session, _, _ in self.apply(*bodies, at=at).completions]

    def assert_undone(self, *pieces):
        """Run the commands in a transaction that fails after them, and check that it left no
        trace."""
        before = contents_of(self.machine)
        status, payload = self.one(commands.encode_execute([*pieces, _FAILING]))
        self.assertEqual((status, int.from_bytes(payload[:4])), (Status.ABORTED, len(pieces)))
        self.assertEqual(contents_of(self.machine), before)
        self.check_invariants()
