"""Concurrent requests share commands, and each gets the answer that it would have got alone.

Of the requests that `asyncio.gather` starts, the first is sent at once, and the others are joined.
"""

import asyncio
import gc
import json
import weakref
from unittest import mock

from raftnet.client import AsyncClient
from raftnet.client.aio import cancelled
from raftnet.errors import ErrorCode, RefusedError
from raftnet.input.messageuuids import format_uuid
from raftnet.web.joining import commands, joiner
from raftnet.web.joining.commands import Destination, NewMessage, Source
from raftnet.web.joining.joiner import Joiner
from raftnet.web.sqs.call import Call
from raftnet.wire.auth import ROOT_GRANT
from tests.support.fakenode import DROP_AFTER, FakeCluster, Refuse
from tests.web.api.asking import LIMIT_S
from tests.web.sqs.messaging import FIFO, MessageCase

BODIES = [f"body {number:02}" for number in range(20)]


class JoiningCase(MessageCase):
    async def together(self, calls, requests=None):
        """Run calls at once, and check how many requests they send to the cluster."""
        before = len(self.cluster.bodies)
        results = await asyncio.gather(*calls)
        if requests is not None:
            self.assertEqual(len(self.cluster.bodies) - before, requests)
        return results

    async def stored(self, queue="q"):
        """Return the bodies of a queue's ready messages, by id."""
        return {each.id: each.text for each in await self.client.queue(queue).peek(1000)}

    def enqueues(self, bodies=BODIES, target="/queues/q"):
        return [self.post(target, body) for body in bodies]

    async def fill(self, bodies=BODIES):
        await self.client.queue("q").enqueue_batch(bodies)

    async def deliveries(self):
        """Lease all ready messages, and return how often each body has been delivered."""
        await self.service.acks.settled()
        return {each.text: each.deliveries for each in await self.client.queue("q").lease(30, 100)}


class EnqueueTest(JoiningCase):
    async def test_each_caller_gets_the_id_of_its_own_body(self):
        answers = await self.together(self.enqueues(), requests=2)
        self.assertEqual({each.status for each in answers}, {201})
        self.assertEqual(
            await self.stored(),
            {int(answer.body): body for answer, body in zip(answers, BODIES, strict=True)},
        )

    async def test_sends_and_batches_of_sqs(self):
        await self.send("first")  # reads the queue's attributes
        calls = [self.send(body, invocation=f"id{place}") for place, body in enumerate(BODIES[:5])]
        entries = [{"MessageBody": body} for body in BODIES[5:8]]
        calls.append(self.batch("SendMessageBatch", entries))
        calls.append(self.send(BODIES[1], invocation="id1"))  # a retry
        *singles, batch, retry = await self.together(calls, requests=2)
        ids = {body: format_uuid(b"q", number) for number, body in (await self.stored()).items()}
        self.assertEqual(list(ids), ["first", *BODIES[:8]])
        self.assertEqual(
            [each["MessageId"] for each in (*singles, *batch["Successful"], retry)],
            [ids[body] for body in (*BODIES[:8], BODIES[1])],
        )

    async def test_only_a_duplicate_gets_the_status_200(self):
        answers = await self.together(
            [self.post(f"/queues/q?dedup={dedup}", "x") for dedup in "abacb"], requests=2
        )
        self.assertEqual(
            [(each.status, int(each.body)) for each in answers],
            [(201, 1), (201, 2), (200, 1), (201, 3), (200, 2)],
        )

    async def test_a_command_has_a_limited_number_of_messages(self):
        self.enterContext(mock.patch.object(joiner, "ITEMS_MAX", 5))
        await self.together(self.enqueues(), requests=1 + 4)
        self.assertEqual(list((await self.stored()).values()), BODIES)

    async def test_only_equal_queues_and_options_are_joined(self):
        targets = [
            "/queues/q",
            "/queues/r",
            "/queues/q?priority=3",
            "/queues/q?delay=5",
            "/queues/q?ttl=5",
            "/queues/q?group=g",
            "/queues/q?keep=5",
        ]
        calls = [self.post(target, target) for target in ["/queues/first", *targets, *targets]]
        await self.together(calls, requests=1 + len(targets))
        self.assertEqual(list((await self.stored("r")).values()), 2 * ["/queues/r"])
        self.assertEqual(await self.counts(), (10, 0, 2))
        self.let_pass(6)
        ready = list((await self.stored()).values())
        self.assertEqual((ready[:2], ready[-2:]), (2 * [targets[2]], 2 * [targets[3]]))
        self.assertNotIn("/queues/q?ttl=5", ready)
        grouped = [each.text for each in await self.client.queue("q").lease(30, 99) if each.group]
        self.assertEqual(set(grouped), {"/queues/q?group=g"})

    async def test_large_messages_and_idempotency_keys_are_sent_alone(self):
        await self.together(self.enqueues(4 * ["x" * (commands.BYTES_MAX + 1)]), requests=4)
        for _ in range(2):
            await self.together([self.post("/queues/r", key, idempotency_key=key) for key in "abc"])
        self.assertEqual(sorted((await self.stored("r")).values()), list("abc"))

    async def test_each_token_has_its_own_commands(self):
        other = FakeCluster()
        self.addCleanup(other.close)
        client = await self.enterAsyncContext(AsyncClient([other.node().address], LIMIT_S))
        services = [self.service, self.service.for_token(client, ROOT_GRANT, "other")]
        await self.together(
            [
                services[number % 2].joined.enqueue(Destination("q"), [NewMessage(b"%d" % number)])
                for number in range(6)
            ]
        )
        self.assertEqual(
            (self.cluster.messages(b"q"), other.messages(b"q")),
            ([b"0", b"2", b"4"], [b"1", b"3", b"5"]),
        )

    async def outcome(self, queue, answers):
        """Return the status of each answer and the body of its id, and the queue's contents."""
        ready, dead = await self.stored(queue), await self.stored(f"{queue}.dead")
        return (
            [
                (
                    each.status,
                    (ready | dead)[int(each.body)] if each.status < 300 else each.json["code"],
                )
                for each in answers
            ],
            list(ready.values()),
            list(dead.values()),
        )

    async def test_full_queues_and_duplicates_are_as_without_joining(self):
        queries = ["", "?dedup=a", "?dedup=b", "", "?dedup=a"] * 4
        cases = [
            {},
            {"max_messages": 7},
            {"max_messages": 1},
            {"max_bytes": 40},
            {"max_messages": 7, "overflow": "dead-letter"},
            {"max_messages": 21, "overflow": "dead-letter"},
            {"max_bytes": 200, "overflow": "dead-letter"},
        ]
        for number, settings in enumerate(cases):
            outcomes = []
            for is_joined in (False, True):
                name = f"{number}-{is_joined}"
                await self.client.queue(name).enqueue_batch(15 * ["earlier"] if number > 4 else [])
                await self.client.queue(name).configure(dedup_window_s=60, **settings)
                calls = [
                    self.post(f"/queues/{name}{query}", body)
                    for query, body in zip(queries, BODIES, strict=True)
                ]
                answers = await self.together(calls) if is_joined else [await c for c in calls]
                outcomes.append(await self.outcome(name, answers))
            with self.subTest(**settings):
                self.assertEqual(*outcomes)

    async def test_a_topic_returns_the_ids_of_its_first_subscriber(self):
        for name in "ab":
            await self.client.queue(name).subscribe("topic")
        answers = await self.together(self.enqueues(target="/queues/topic"), requests=2)
        self.assertEqual([int(each.body) for each in answers], list(await self.stored("a")))
        self.assertEqual(list((await self.stored("b")).values()), BODIES)

    async def test_after_a_refusal_each_message_is_tried_alone(self):
        full = Refuse(ErrorCode.FULL)
        self.node.script += [None, full, None, full, None]
        answers = await self.together(self.enqueues("abcd"), requests=5)
        self.assertEqual([each.status for each in answers], [201, 201, 409, 201])
        self.assertEqual(list((await self.stored()).values()), list("abd"))

    async def test_a_lost_reply_is_asked_for_in_the_same_session(self):
        self.node.script += [None, DROP_AFTER]
        answers = await self.together(self.enqueues())
        self.assertEqual(
            await self.stored(),
            {int(answer.body): body for answer, body in zip(answers, BODIES, strict=True)},
        )

    async def test_an_unknown_outcome_is_reported_and_not_retried(self):
        self.node.script += [None, DROP_AFTER, Refuse(ErrorCode.FULL)]
        answers = await self.together(self.enqueues("abcd"), requests=3)
        self.assertEqual([each.status for each in answers], [201, 504, 504, 504])
        self.assertEqual(list((await self.stored()).values()), list("abcd"))


class ConsumerTest(JoiningCase):
    async def test_each_take_gets_its_own_message_in_order(self):
        await self.fill()
        answers = await self.together([self.post("/queues/q/take") for _ in range(22)])
        self.assertEqual([each.body.decode() for each in answers], [*BODIES, "", ""])
        self.assertEqual([each.status for each in answers[-3:]], [200, 204, 204])
        await self.service.acks.settled()
        self.assertEqual(await self.counts(), (0, 0, 0))

    async def test_an_empty_queue_answers_all_at_once(self):
        answers = await self.together([self.post("/queues/q/lease") for _ in range(9)], requests=2)
        self.assertEqual({each.status for each in answers}, {204})

    async def test_messages_that_do_not_fit_into_one_reply_are_leased_alone(self):
        for letter in "abcdefgh":
            await self.fill([letter * 1_000_000])
        answers = await self.together([self.post("/queues/q/lease") for _ in range(8)])
        self.assertEqual([each.body[:1] for each in answers], [b"%c" % c for c in b"abcdefgh"])

    async def test_leases_keep_their_own_options(self):
        await self.fill()
        queries = ["", *2 * ["?seconds=5", "?consumer=ada", "?count=2"]]
        await self.together([self.post(f"/queues/q/lease{query}") for query in queries], requests=5)
        _, leases = await self.client.queue("q").leases()
        self.assertEqual([each.consumer for each in leases].count(b"ada"), 2)
        self.let_pass(6)
        self.assertEqual(await self.counts(), (13, 7, 0))

    async def test_only_a_stale_receipt_is_refused(self):
        await self.fill()
        a, b, c, d = [each.receipt for each in await self.client.queue("q").lease(30, 4)]
        answers = await self.together(
            [self.post(f"/ack/{receipts}") for receipts in (a, b, "99:99", f"{c},{d}", b)],
            requests=2,
        )
        self.assertEqual([each.status for each in answers], [204, 204, 410, 204, 410])
        self.assertEqual(await self.counts(), (16, 0, 0))

    async def test_receipts_of_different_slots_share_no_command(self):
        one, other = f"1:{1 << 48 | 1}", f"1:{2 << 48 | 1}"
        await self.together(
            [
                self.post(f"/ack/{receipts}")
                for receipts in (one, one, one, other, other, f"{one},{other}")
            ],
            requests=4,
        )

    async def test_receives_and_deletes_of_sqs(self):
        await self.fill()
        await self.receive("q", VisibilityTimeout=0)  # reads the queue's attributes
        self.let_pass(1)
        answers = await self.together(
            [self.receive("q", MaxNumberOfMessages=count) for count in (1, 10, 2, 10)], requests=2
        )
        self.assertEqual(
            [[each["Body"] for each in messages] for messages in answers],
            [BODIES[:1], BODIES[1:11], BODIES[11:13], BODIES[13:]],
        )
        await self.together(
            [self.delete(each) for messages in answers for each in messages], requests=2
        )
        self.assertEqual(await self.counts(), (0, 0, 0))

    async def test_a_group_of_a_fifo_queue_goes_to_one_consumer(self):
        await self.create(FIFO)
        for body in ("a1", "a2", "b1", "b2", "b3", "c1"):
            await self.send_fifo(body, body[0])
        answers = await self.together([self.receive(FIFO, MaxNumberOfMessages=2) for _ in range(3)])
        self.assertEqual(
            [[each["Body"] for each in messages] for messages in answers],
            [["a1", "a2"], ["b1", "b2"], ["c1"]],
        )

    async def test_long_polls_are_joined_while_there_is_a_backlog(self):
        def polls(count):
            return [self.post("/queues/q/lease?wait=20") for _ in range(count)]

        await self.fill(2 * commands.POLLS_BETWEEN_TRIES * ["x"])
        await self.together(polls(commands.POLLS_BETWEEN_TRIES), commands.POLLS_BETWEEN_TRIES)
        await self.together(polls(commands.POLLS_BETWEEN_TRIES), requests=2)
        waiting = asyncio.gather(*polls(3))
        await self.until(lambda: len(self.cluster.waits()) == 3)
        await self.fill(["a", "b", "c", "d", "e", "f"])
        self.assertEqual(sorted(each.body for each in await waiting), [b"a", b"b", b"c"])
        await self.together(polls(3), requests=3)

    async def test_a_receive_leaves_no_cycle_for_the_garbage_collector(self):
        await self.fill()
        calls = weakref.WeakSet()

        class Watched(Call):
            __hash__ = object.__hash__

            def __init__(self, *arguments):
                super().__init__(*arguments)
                calls.add(self)

        gc.disable()
        self.addCleanup(gc.enable)
        with mock.patch("raftnet.web.sqs.dispatcher.Call", Watched):
            response = await self.respond("ReceiveMessage", json.dumps({"QueueUrl": "q"}).encode())
        await response.told(True)
        del response
        self.assertEqual(len(calls), 0)


class HangingUpTest(JoiningCase):
    def setUp(self):
        super().setUp()
        self.enterContext(mock.patch.object(cancelled, "PARK_S", 0.0))

    async def cancel_after(self, turns, calls, places):
        """Cancel some calls after so many turns of the event loop. Returns the others' results."""
        tasks = [asyncio.ensure_future(call) for call in calls]
        for _ in range(turns):
            await asyncio.sleep(0)
        for place in places:
            tasks[place].cancel()
        await asyncio.wait(tasks, timeout=LIMIT_S)
        return [task.result() for task in tasks if not task.cancelled()]

    async def test_the_others_are_enqueued(self):
        for turns, stored in ((1, "acd"), (2, "abcd")):  # before and after the command is sent
            answers = await self.cancel_after(turns, self.enqueues("abcd"), [1])
            found = await self.stored()
            self.assertEqual([found[int(each.body)] for each in answers], list("acd"))
            self.assertEqual(list(found.values()), list(stored))
            await self.client.queue("q").purge()

    async def test_a_leased_message_returns_without_using_a_delivery(self):
        for turns in (1, 2):
            for gone in ([1], [2], [1, 2]):
                await self.fill(["a", "b", "c"])
                calls = [self.service.joined.receive(Source("q", 30, "sqs"), 1, 0) for _ in "abc"]
                answers = await self.cancel_after(turns, calls, gone)
                await self.client._links.settle()
                kept = [received.message.text for (received,) in answers]
                self.assertEqual(len(kept), 3 - len(gone))
                self.assertEqual(
                    await self.deliveries(), {body: 1 for body in "abc" if body not in kept}
                )
                await self.client.queue("q").purge(leased=True)

    async def test_a_result_that_has_just_arrived_is_given_back(self):
        async def send(_, items):
            await asyncio.sleep(0)
            if len(items) > 1:
                asyncio.get_running_loop().call_soon(tasks[1].cancel)
            return items

        given_back = []
        shared = Joiner(send, given_back.extend)
        tasks = [asyncio.create_task(shared.run("key", [item])) for item in "abc"]
        await asyncio.wait(tasks)
        self.assertEqual((given_back, tasks[2].result()), (["b"], ["c"]))

    async def test_a_full_disk_is_not_waited_for_twice(self):
        async def send(_, items):
            sent.append(items)
            await asyncio.sleep(0)
            raise RefusedError(ErrorCode.DISK_FULL, "full")

        sent = []
        shared = Joiner(send)
        errors = await asyncio.gather(
            *[shared.run("key", [item]) for item in "abc"], return_exceptions=True
        )
        self.assertEqual((sent, list(map(str, errors))), ([["a"], ["b", "c"]], 3 * ["full"]))
