"""The role send at a node: every kind of frame and every operation. test_producers.py has the
programs that use it."""

import itertools

from raftnet.errors import ErrorCode
from raftnet.wire import commands, kvcommands, queuecommands, requests, slots, transactions
from raftnet.wire.auth import Role
from raftnet.wire.commands import Status
from raftnet.wire.frames import Kind
from raftnet.wire.operations import Operation
from raftnet.wire.watches import WatchWhat, encode_watch
from tests.machine.driver import contents_of
from tests.security import test_rights
from tests.security.tokennodes import ROOT, samples

SENDERS = {"sender": b"", "shop-sender": b"shop/"}  # with their prefixes
# A new kind or operation fails the tests until it is in one of these tables.
ALLOWED_KINDS = "HELLO STATUS READ WATCH UNWATCH REQUEST"
FORBIDDEN_KINDS = """
    SURVEY LOG STATISTICS MEMORY LINE_UP CHANGE TAKE_SNAPSHOT READ_SNAPSHOT JOIN INVITE PRE_VOTE
    PRE_VOTE_REPLY VOTE VOTE_REPLY APPEND APPEND_REPLY HEARTBEAT HEARTBEAT_REPLY TIMEOUT_NOW
    SNAPSHOT SNAPSHOT_REPLY BODIES AUTH AUTH_REPLY HELLO_REPLY ERROR REPLY READ_REPLY LOG_REPLY
    STATUS_REPLY SNAPSHOT_TAKEN SNAPSHOT_PART WATCH_EVENT JOIN_REPLY INVITE_REPLY CHANGE_REPLY
    MEMORY_REPLY STATISTICS_REPLY BODIES_REPLY TURN
"""
OPERATIONS = {
    "always": "CLOSE SHARDS",
    "inside the prefix": "ENQUEUE ENQUEUE_WITH SEND",
    "for a result": "KV_GET",
    "as its contents": "EXECUTE TRANSACT",
    "never": """
        DEQUEUE PEEK SIZE QUEUES LEASE ACK NACK EXTEND CONFIGURE DELETE_QUEUE PURGE REDRIVE DESCRIBE
        LEASES INSPECT KV_PUT KV_DELETE KV_LIST LEASE_WITH INSPECT_WITH PURGE_WITH REDRIVE_WITH
        DESCRIBE_WITH TOKEN_PUT TOKEN_DELETE CANCEL TIME TOKENS FORBIDDEN RELEASE REJECT ACK_WITH
        SUBSCRIBE SCHEDULE SUBSCRIPTIONS SCHEDULES TICK CANCEL_MESSAGES PROMOTE LIST_MESSAGES
        WAITERS MAP PACK PARCEL CHUNK DROP TOKEN_COPY THROTTLE SIZES TAKE_OVER RECEIVE SETTLE
        SCHEDULE_GET PROMOTE_WITH RESTORE
    """,
}
WHEN_ALLOWED = {
    Operation[name]: when for when, names in OPERATIONS.items() for name in names.split()
}
RESULT_KEYS = {  # with the tokens that may read them
    b"shop/q/jobs/7": {"sender", "shop-sender"},
    b"shop/jobs/jobs/7": {"sender", "shop-sender"},
    b"shop/jobs/7": {"sender"},  # of the queue `shop`, which is outside the prefix
    b"bank/jobs/7": {"sender"},
}
OTHER_KEYS = (
    b"shop/q",
    b"/jobs/7",
    b"shop/q/jobs/",
    b"shop/q/jobs/7x",
    b"shop/q/jobs/7\n",
    b"shop/q/jobs/7/more",
    "shop/q/jobs/٧".encode(),
    b"shop/q/progress/7",
    b"shop/q/sqs",
    b"shop/jobs/steps/7",
)
ENQUEUE = commands.encode_enqueue(b"shop/q", [b"m"])


def is_allowed(client, operation, name):
    """Return whether the sample of an operation with this name is allowed."""
    return {
        "always": True,
        "inside the prefix": name.startswith(SENDERS[client]),
        "for a result": client in RESULT_KEYS.get(name, ()),
        "as its contents": False,  # the samples write a key
        "never": False,
    }[WHEN_ALLOWED[operation]]


class SendCase(test_rights.RightsCase):
    def setUp(self):
        self.begin()
        for name, prefix in SENDERS.items():
            self.create(name, Role.SEND, prefix)

    def refusal(self, client, kind, body):
        kind, body = self.answer(client, kind, body)
        self.assert_error((kind, body), ErrorCode.FORBIDDEN)
        return requests.decode_error(body)[2]


class FramesTest(SendCase):
    def test_each_kind(self):
        allowed = ALLOWED_KINDS.split()
        self.assertCountEqual(allowed + FORBIDDEN_KINDS.split(), Kind.__members__)
        hello = requests.encode_hello(requests.Hello(requests.ROLE_CLIENT))
        for client, kind in itertools.product(SENDERS, Kind):
            with self.subTest(client=client, kind=kind.name):
                body = hello if kind == Kind.HELLO else b""
                self.assertEqual(self.is_refused(client, kind, body), kind.name not in allowed)

    def test_only_results_can_be_read_and_watched(self):
        for client, key in itertools.product(SENDERS, (*RESULT_KEYS, *OTHER_KEYS)):
            is_readable = client in RESULT_KEYS.get(key, ())
            with self.subTest(client=client, key=key):
                get = requests.encode_read(False, kvcommands.encode_kv_get(key))
                self.assertEqual(self.is_refused(client, Kind.READ, get), not is_readable)
                for what in WatchWhat:
                    watcher = self.connect(f"{client} {key} {what}", client)
                    self.assertEqual(
                        self.is_refused(watcher, Kind.WATCH, encode_watch(False, what, 0, key)),
                        not is_readable or what != WatchWhat.KEY,
                    )

    def test_refusals_name_the_role_or_the_prefix(self):
        def read(command):
            return self.refusal("shop-sender", Kind.READ, requests.encode_read(False, command))

        for text in (
            read(commands.encode_queues()),
            read(commands.encode_peek(b"shop/q", 1)),
            read(kvcommands.encode_kv_get(b"shop/key")),
            self.refusal("shop-sender", Kind.WATCH, encode_watch(False, WatchWhat.PREFIX, 0, b"")),
            self.refusal("shop-sender", Kind.LINE_UP, b""),
        ):
            self.assertRegex(
                text, "^the token shop-sender has the role send .*: use a token with the role write"
            )
        self.assertIn("a name that starts with shop/", read(kvcommands.encode_kv_get(b"a/jobs/7")))


class OperationsTest(SendCase):
    def cases(self, receipt=(1, 1)):
        for client, name in itertools.product(SENDERS, (b"shop/q", b"bank", b"shop/q/jobs/7")):
            for operation, command in samples(name, receipt).items():
                yield client, operation, command, is_allowed(client, operation, name)

    def test_each_operation_has_a_row(self):
        self.assertCountEqual(" ".join(OPERATIONS.values()).split(), Operation.__members__)
        self.assertCountEqual(samples(b"q", (1, 1)), Operation)

    def test_each_operation_in_a_request_and_in_transactions(self):
        receipt = self.lease(b"shop/q")
        self.ok(ROOT, ENQUEUE)
        for client, operation, command, allowed in self.cases(receipt):
            for asked in (
                command,
                commands.encode_execute([ENQUEUE, command]),
                transactions.encode_transact([], [command, ENQUEUE]),
            ):
                with self.subTest(client=client, operation=operation.name, asked=asked):
                    before = contents_of(self.machine)
                    self.assertEqual(self.status(client, asked) != Status.FORBIDDEN, allowed)
                    if not allowed:
                        self.assertEqual(contents_of(self.machine), before)

    def test_each_operation_in_a_read(self):
        for (client, operation, command, allowed), local in itertools.product(
            self.cases(), (False, True)
        ):
            with self.subTest(client=client, operation=operation.name, command=command):
                refused = self.is_refused(client, Kind.READ, requests.encode_read(local, command))
                self.assertEqual(not refused, allowed and operation.row.reads)

    def test_only_the_dummy_acknowledgement_is_allowed(self):
        receipt = self.lease(b"shop/q")
        before = contents_of(self.machine)
        self.assertNotEqual(self.status("sender", slots.DUMMY_COMMAND), Status.FORBIDDEN)
        both = queuecommands.encode_ack([(0, slots.MOVED_DELIVERY), receipt])
        self.assertEqual(self.status("sender", both), Status.FORBIDDEN)
        self.assertEqual(contents_of(self.machine), before)

    def test_each_condition_is_forbidden(self):
        conditions = {
            transactions.Subject.KEY: transactions.KeyCondition(
                b"shop/q/jobs/7", kvcommands.Condition(kvcommands.ConditionKind.ABSENT)
            ),
            transactions.Subject.QUEUE: transactions.QueueCondition(b"shop/q"),
            transactions.Subject.LEASED: transactions.LeasedCondition(*self.lease(b"shop/q")),
        }
        self.assertCountEqual(conditions, transactions.Subject)
        for condition in conditions.values():
            transaction = transactions.encode_transact([condition], [ENQUEUE])
            self.ok(ROOT, transaction)
            for client in SENDERS:
                self.assertEqual(self.status(client, transaction), Status.FORBIDDEN)

    def test_the_stored_reply_of_another_token_is_out_of_reach(self):
        self.ok(ROOT, commands.encode_enqueue(b"shop/q", [b"private"]))
        lease = queuecommands.encode_lease(b"shop/q", 1_000)
        self.create("worker")
        self.assertIn(b"private", self.results("worker", lease, session=test_rights.SESSION)[0][1])
        for session in (test_rights.SESSION, *self.machine.sessions.by_id):
            results = self.results("sender", lease, session=session)
            self.assertEqual(results, [(Status.FORBIDDEN, b"")])
