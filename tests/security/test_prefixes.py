"""The ways around a prefix, one by one and at random."""

import random
import re
import struct

from raftnet.config import Config
from raftnet.errors import ErrorCode
from raftnet.wire import (
    commands,
    jobs,
    kvcommands,
    queuecommands,
    queueresults,
    requests,
    schedules,
    topics,
)
from raftnet.wire.commands import Status
from raftnet.wire.frames import Kind
from raftnet.wire.kvcommands import Condition, ConditionKind
from raftnet.wire.operations import Operation
from raftnet.wire.queuecommands import Setting
from raftnet.wire.queueresults import Outcome
from raftnet.wire.text.describevalues import describe_name
from raftnet.wire.transactions import (
    KeyCondition,
    LeasedCondition,
    QueueCondition,
    encode_transact,
)
from raftnet.wire.watches import WatchWhat, decode_watch_event, encode_watch
from tests.security.tokennodes import HOUR_MS, ROOT, TokenCase, samples

SESSION = b"s" * 16


def without_echo(refusal: bytes, sent: bytes) -> bytes:
    """Remove the foreign name that a refusal quotes, if the client itself has just sent one."""
    echo = re.search(rb"may not (?:watch|run `[a-z_ ]+` on) (.*FOREIGN.*): use ", refusal)
    if echo and any(
        describe_name(sent[at + 1 : at + 1 + size]).encode() == echo[1]
        for at, size in enumerate(sent)
    ):
        return refusal.replace(echo[1], b"", 1)
    return refusal


class PrefixCase(TokenCase):
    def setUp(self):
        self.begin()
        self.create("shop", prefix=b"shop.")

    def fill(self, *names):
        """Create a queue and a key of each name."""
        for name in names:
            self.results(
                ROOT, commands.encode_enqueue(name, [b"m"]), kvcommands.encode_kv_put(name, b"v")
            )

    def queues(self, client="shop", after=b"", limit=100, node=None):
        payload = self.read(client, commands.encode_queues(after, limit), node)
        return [name for name, _ in commands.decode_queue_list(payload)]

    def keys(self, client="shop", prefix=b"", after=b""):
        """List keys in a READ, a REQUEST and a list, which must agree."""
        command = kvcommands.encode_kv_list(prefix, after)
        payload = self.read(client, command)
        self.assertEqual(self.ok(client, command), payload)
        self.assertEqual(
            commands.decode_execute_result(self.ok(client, commands.encode_execute([command]))),
            [(Status.OK, payload)],
        )
        return [key for key, _, _ in kvcommands.decode_kv_list_result(payload)[1]]


class ReceiptsTest(PrefixCase):
    def test_a_foreign_receipt_is_stale_and_spares_the_others(self):
        foreign = self.lease(b"bank.q")
        lease = self.machine.executor.leases.by_delivery[foreign[1]]
        deadline_ms = lease.deadline_ms
        for encode in (
            queuecommands.encode_ack,
            lambda receipts: queuecommands.encode_nack(receipts, HOUR_MS, b"why"),
            lambda receipts: queuecommands.encode_release(receipts, HOUR_MS),
            lambda receipts: queuecommands.encode_reject(receipts, b"why"),
            lambda receipts: queuecommands.encode_extend(receipts, 2 * HOUR_MS),
        ):
            command = encode([foreign, self.lease(b"shop.q"), foreign])
            outcomes = self.ok("shop", command)
            own = Outcome.DEAD_LETTERED if command[4] == Operation.REJECT else Outcome.DONE
            self.assertEqual(
                queueresults.decode_outcomes_result(outcomes), [Outcome.STALE, own, Outcome.STALE]
            )
            self.assertEqual(
                self.status("shop", commands.encode_execute([encode([foreign])])), Status.ABORTED
            )
        self.assertIs(self.machine.executor.leases.by_delivery.get(foreign[1]), lease)
        self.assertEqual(lease.deadline_ms, deadline_ms)

    def test_a_result_for_a_foreign_receipt_is_stale(self):
        for name, outcome in ((b"bank.q", Outcome.STALE), (b"shop.q", Outcome.DONE)):
            outcomes = self.ok("shop", jobs.encode_ack_with(self.lease(name), b"result"))
            self.assertEqual(queueresults.decode_outcomes_result(outcomes), [outcome])

    def test_the_condition_leased(self):
        for name, status in ((b"bank.q", Status.CONFLICT), (b"shop.q", Status.OK)):
            command = encode_transact([LeasedCondition(*self.lease(name))], [])
            self.assertEqual(self.status("shop", command), status)

    def test_a_lease_that_begins_between_check_and_execution(self):
        self.fill(b"bank.q")
        self.send(ROOT, queuecommands.encode_lease(b"bank.q", HOUR_MS))
        results = self.results(
            "shop", encode_transact([LeasedCondition(1, 1)], []), queuecommands.encode_ack([(1, 1)])
        )
        self.assertEqual(results[0][0], Status.CONFLICT)
        self.assertEqual(queueresults.decode_outcomes_result(results[1][1]), [Outcome.STALE])
        self.assertEqual(self.machine.executor.leases.by_delivery[1].message.id, 1)


class NamesTest(PrefixCase):
    def test_second_names(self):
        for second, status in ((b"bank.q", 12), (b"shop", 12), (b"shop.other", 0), (b"", 0)):
            found = samples(b"shop.q", (1, 1), second)
            for operation in (Operation.CONFIGURE, Operation.REDRIVE, Operation.REDRIVE_WITH):
                self.assertEqual(self.status("shop", found[operation]), status, second)
        for operation, command in samples(b"bank.q", (1, 1), b"shop.q").items():
            if b"shop.q" in command:
                self.assertEqual(self.status("shop", command), Status.FORBIDDEN, operation)

    def test_subscriptions_and_schedules(self):
        pairs = [(b"bank.t", b"shop.q"), (b"shop.t", b"bank.q"), (b"shop.t", b"shop.q")]
        for (topic, queue), status in zip(pairs, (12, 12, 0), strict=True):
            self.assertEqual(self.status("shop", topics.encode_subscribe(queue, topic)), status)
            self.results(
                ROOT,
                topics.encode_subscribe(queue, topic),
                schedules.encode_schedule(
                    schedules.Schedule(queue, b"daily", b"0 0 * * *", b"UTC")
                ),
            )
        self.assertEqual(
            topics.decode_subscriptions_result(self.read("shop", topics.encode_subscriptions())),
            (False, pairs[2:]),
        )
        _, rows = schedules.decode_schedules_result(self.read("shop", schedules.encode_schedules()))
        self.assertEqual([row.queue for row in rows], [b"shop.q"])
        self.ok("shop", commands.encode_enqueue(b"shop.t", [b"m"]))
        self.assertEqual(self.queues(ROOT), [b"bank.q", b"bank.t", b"shop.q", b"shop.t"])

    def test_conditions(self):
        for name, status in ((b"bank.q", Status.FORBIDDEN), (b"shop.q", Status.OK)):
            for condition in (
                KeyCondition(name, Condition(ConditionKind.ABSENT)),
                QueueCondition(name),
            ):
                command = encode_transact([QueueCondition(b"shop.first"), condition], [])
                self.assertEqual(self.status("shop", command), status)

    def test_a_wait(self):
        for command in (
            commands.encode_dequeue(b"bank.q", 1, 10_000),
            queuecommands.encode_lease(b"bank.q", HOUR_MS, 1, 10_000),
        ):
            self.assertEqual(self.results("shop", command, session=command[:16]), [(12, b"")])

    def test_deduplication_ids_belong_to_their_queue(self):
        for client, name in ((ROOT, b"bank.q"), ("shop", b"shop.q")):
            self.ok(client, queuecommands.encode_enqueue_with(name, [b"m"], dedup_ids=[b"id"]))
            self.assertEqual(self.size(name), 1)

    def test_default_dead_letters_stay_inside_even_for_the_longest_names(self):
        names = [b"shop.q", b"shop.".ljust(250, b"x"), b"shop.".ljust(255, b"x")]
        for name in names:
            self.ok("shop", queuecommands.encode_configure(name, {Setting.DELIVERY_LIMIT: 1}))
            self.ok("shop", queuecommands.encode_nack([self.lease(name)]))
        self.assertEqual(self.queues(ROOT), sorted(names + [name + b".dead" for name in names[:2]]))

    def test_a_dead_letter_route_of_a_wider_token_is_followed_both_ways(self):
        self.ok(ROOT, samples(b"bank.q", (1, 1), b"shop.dead")[Operation.CONFIGURE])
        self.ok(ROOT, queuecommands.encode_nack([self.lease(b"bank.q")]))
        self.assertEqual(self.size(b"shop.dead"), 1)
        self.ok("shop", queuecommands.encode_redrive(b"shop.dead"))
        self.assertEqual(self.size(b"bank.q"), 1)

    def test_a_count_or_length_that_does_not_fit_executes_nothing(self):
        put = kvcommands.encode_kv_put(b"bank.key", b"v")
        first = 1
        for count, rest in ((1, put + put), (3, put + put), (1, put + b"\0"), (2, put + put[:-1])):
            head = requests.REQUEST.pack(SESSION, first, 0, count)
            reply = requests.decode_reply(self.answer("shop", Kind.REQUEST, head + rest)[1])
            self.assertEqual(reply.refusal[0], ErrorCode.BAD_REQUEST)
            first += count
        self.results("shop", commands.encode_size(b"shop.q"), session=SESSION, first=first)
        self.assertFalse(self.machine.executor.kv.by_key)

    def test_a_request_has_at_most_50000_parts(self):
        self.create("all")
        size = commands.encode_size(b"q")
        lists = [encode_transact([], [size] * 999)] * 50
        for most in ([size] * 50_000, lists):
            kind, body = self.answer(
                "all",
                Kind.REQUEST,
                requests.encode_request(requests.NO_SESSION, 1, 0, [size, *most]),
            )
            self.assertEqual(
                (kind, requests.decode_error(body)[0]), (Kind.ERROR, ErrorCode.TOO_LARGE)
            )
        self.assertEqual([status for status, _ in self.results("all", *lists)], [Status.OK] * 50)


class ListingsTest(PrefixCase):
    def test_listings_begin_and_end_with_the_prefix(self):
        self.assertEqual((self.queues(), self.keys()), ([], []))
        own = [b"shop.", b"shop.a", b"shop.\xff"]
        self.fill(b"a", b"shop", b"shop-".ljust(255, b"\xff"), *own, b"shop/", b"z")
        for after, expected in (
            (b"", own),
            (b"a", own),
            (b"shop", own),
            (b"shop.", own[1:]),
            (b"shop.\xff", []),
            (b"t", []),
        ):
            self.assertEqual(self.queues(after=after), expected)
            self.assertEqual(self.queues(after=after, node=self.leader), expected)
            self.assertEqual(self.keys(after=after), expected)
            self.assertEqual(self.keys(prefix=b"sh", after=after), expected)
        self.assertEqual(self.queues(limit=1), own[:1])
        self.assertEqual(self.keys(prefix=b"shop.a"), [b"shop.a"])

    def test_odd_prefixes(self):
        prefixes = [b"\0", b"a\0", b"\xff", "é".encode()[:1], b"p" * 255]
        names = sorted(
            {
                b"a",
                b"\1",
                "é".encode(),
                "ā".encode(),
                b"p" * 254,
                b"p" * 254 + b"o",
                b"\xff\xff",
                *prefixes,
            }
        )
        self.fill(*names)
        for number, prefix in enumerate(prefixes):
            client = self.create(f"odd{number}", prefix=prefix)
            own = [name for name in names if name.startswith(prefix)]
            self.assertEqual((self.queues(client), self.keys(client)), (own, own))
            self.assert_error(
                self.answer(
                    client, Kind.READ, requests.encode_read(False, commands.encode_size(b"p" * 254))
                ),
                ErrorCode.FORBIDDEN,
            )

    def test_a_listing_in_the_background_is_filtered_too(self):
        config = Config()
        config.gateway.apply_work_max = 300
        self.begin(config=config)
        self.create("shop", prefix=b"shop.")
        self.fill(b"a", b"shop.a", b"z")
        self.assertEqual(self.queues(), [b"shop.a"])

    def test_watches(self):
        index = self.machine.applied_index
        self.fill(b"shop", b"shop.a", b"z")
        for what, name in (
            (WatchWhat.KEY, b"shop"),
            (WatchWhat.QUEUE, b"shop"),
            (WatchWhat.KEY, b"z"),
            (WatchWhat.PREFIX, b"z"),
        ):
            for local in (False, True):
                answer = self.answer("shop", Kind.WATCH, encode_watch(local, what, 0, name))
                self.assert_error(answer, ErrorCode.FORBIDDEN)
        self.nodes.answers = []
        self.nodes.ask(
            self.leader, Kind.WATCH, encode_watch(True, WatchWhat.PREFIX, index, b""), "shop"
        )
        self.send(ROOT, *[kvcommands.encode_kv_put(key, b"v") for key in (b"shop", b"shop.b")])
        self.nodes.run_until(lambda: self.answers_to(ROOT))
        self.assertEqual(
            [
                change.name
                for _, body in self.answers_to("shop")
                for change in decode_watch_event(body).changes
            ],
            [b"shop.a", b"shop.b"],
        )


class RandomTest(PrefixCase):
    """Each foreign name has "FOREIGN" in it or is a near miss; each foreign value has "SECRET"."""

    FOREIGN = (b"FOREIGN", b"shopFOREIGN", b"shop-FOREIGN", b"shop/FOREIGN", b"zFOREIGN", b"sho")
    OWN = (b"shop.", b"shop.a", b"shop.b", b"shop.a.dead")

    def outside(self):
        """Return everything outside the prefix that a command could change."""
        executor = self.machine.executor
        queues = {
            name: (
                queue.settings,
                list(queue.items()),
                len(queue.waiters or ()),
                dict(queue.dedup.by_id) if queue.dedup else None,
                [(lease.delivery, lease.deadline_ms) for lease in queue.leases(executor.leases)],
                len(queue.delayed or ()),
            )
            for name, queue in executor.queues.by_name.items()
            if name[:5] != b"shop."
        }
        keys = {
            key: (item.version, item.value, item.expires_ms)
            for key, item in executor.kv.ordered()
            if key[:5] != b"shop."
        }
        return queues, keys, dict(executor.tokens.by_name), self.machine.last_sequence(SESSION)

    def command(self, chance, depth=0):
        def name():
            return chance.choice(self.OWN if chance.random() < 0.7 else self.FOREIGN)

        newest = self.machine.executor.leases.next_delivery
        delivery = chance.choice((chance.randint(1, len(self.FOREIGN)), newest - 1, newest))
        lease = self.machine.executor.leases.by_delivery.get(delivery)
        receipt = (lease.message.id if lease else 1, delivery)
        if depth < 2 and chance.random() < 0.15:
            conditions = [
                KeyCondition(name(), Condition()),
                QueueCondition(name()),
                LeasedCondition(*receipt),
            ]
            return encode_transact(
                chance.sample(conditions, chance.randint(0, 2)),
                [self.command(chance, depth + 1) for _ in range(chance.randint(1, 3))],
            )
        if chance.random() < 0.1:
            return chance.choice(
                (
                    kvcommands.encode_kv_list(name()[: chance.randint(0, 6)], name()),
                    commands.encode_queues(name(), chance.randint(1, 9)),
                )
            )
        return chance.choice(list(samples(name(), receipt, name()).values()))

    @staticmethod
    def mutated(chance, data, start):
        """Return the data, half of the time with a change from `start` on."""
        if chance.random() < 0.5:
            return data
        at = chance.randrange(start, len(data))
        return data[:at] + chance.choice(
            (
                b"",
                bytes((chance.randrange(256),)) + data[at + 1 :],
                data[at + 1 :],
                b"\0" + data[at:],
                bytes((data[at] ^ 1,)) + data[at + 1 :],
                bytes((chance.randrange(36),)) + data[at + 1 :],
            )
        )

    def test_2000_requests_change_and_show_nothing_outside(self):
        for name in self.FOREIGN:
            self.results(
                ROOT,
                commands.encode_enqueue(name, [b"SECRET"] * 3),
                queuecommands.encode_lease(name, HOUR_MS, consumer=b"SECRET"),
                queuecommands.encode_enqueue_with(name, [b"SECRET"], dedup_ids=[b"id"]),
                kvcommands.encode_kv_put(name, b"SECRET"),
            )
        self.results(ROOT, kvcommands.encode_kv_get(b"sho"), session=SESSION)
        before, chance, statuses = self.outside(), random.Random(1), set()
        self.nodes.answers, sent = [], {}
        for number in range(2_000):
            framed = [self.command(chance) for _ in range(chance.choice((1, 1, 2, 4)))]
            # Most changes are inside a command, so that the request's lengths still add up.
            pieces = [self.mutated(chance, command[4:], 0) for command in framed]
            asked = [struct.pack(">I", len(piece)) + piece for piece in pieces]
            session = SESSION if number % 100 == 0 else chance.randbytes(16)
            request = requests.encode_request(session, 1, 0, asked)
            watch = encode_watch(
                chance.random() < 0.5,
                chance.choice(list(WatchWhat)),
                chance.choice((0, 1)),
                chance.choice(self.OWN + self.FOREIGN),
            )
            frames = [
                (Kind.REQUEST, request if number % 5 else self.mutated(chance, request, 32)),
                (Kind.READ, requests.encode_read(chance.random() < 0.5, asked[0])),
                (Kind.READ, requests.encode_read(False, framed[-1])),
            ]
            if number % 10 == 0:
                frames += [(Kind.WATCH, self.mutated(chance, watch, 0)), (Kind.STATUS, b"")]
            sent[number] = b"".join(body for _, body in frames)
            for kind, body in frames:
                self.leader.replica.client_frame("shop", number, kind, body)
            self.nodes.step(1)
        self.nodes.run_until(self.nodes.settled)
        self.assertEqual(self.outside(), before)
        self.send(ROOT, *[kvcommands.encode_kv_put(name, b"SECRET") for name in self.FOREIGN])
        self.nodes.step()
        self.nodes.run_until(self.nodes.settled)
        answers = [
            (kind, without_echo(body, sent[number]) if kind == Kind.ERROR else body)
            for to, number, kind, body in self.nodes.answers
            if to == "shop"
        ]
        self.assertGreater(len(answers), 6_000)
        for kind, body in answers:
            self.assertNotRegex(body, rb"SECRET|FOREIGN|\x03sho(?!p)")
            if kind == Kind.REPLY:
                statuses |= {status for status, _ in requests.decode_reply(body).results or ()}
        self.assertLessEqual(
            {
                Status.OK,
                Status.EMPTY,
                Status.MALFORMED,
                Status.CONFLICT,
                Status.ABORTED,
                Status.FORBIDDEN,
            },
            statuses,
        )
        self.assertLessEqual({Kind.READ_REPLY, Kind.WATCH_EVENT}, {kind for kind, _ in answers})
