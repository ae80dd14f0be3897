"""Dead-letter queues: when messages move there, their order, their sources, and move tasks."""

import asyncio
import base64
import json
from unittest import mock

from raftnet.web.sqs import deadletters
from raftnet.wire.reservedkeys import JobKeys
from tests.web.sqs.asking import url_of
from tests.web.sqs.messaging import FIFO, MessageCase
from tests.web.sqs.test_receiving import handle_of, redrive_policy

INVALID, NOT_FOUND = "InvalidParameterValue", "ResourceNotFoundException"


def arn(queue):
    return f"arn:aws:sqs:local:000000000000:{queue}"


class DeadLetterCase(MessageCase):
    """The queue "r" moves a message to "q" after one receive."""

    async def asyncSetUp(self):
        await super().asyncSetUp()
        await self.create("r", RedrivePolicy=redrive_policy("q", 1))

    async def fail_all(self, *bodies, queue="r"):
        await self.client.queue(queue).enqueue_batch(list(bodies))
        await self.bodies(queue)
        self.let_pass(30)
        self.assertEqual(await self.bodies(queue), [])


class DeadLetterTest(DeadLetterCase):
    async def test_a_late_delete_leaves_no_dead_letter_unless_a_receive_came_first(self):
        for body in "ab":
            await self.send(body, "r")
        first, second = await self.receive("r", MaxNumberOfMessages=2)
        self.let_pass(30)
        await self.delete(first, "r")
        self.assertEqual([await self.bodies(), await self.bodies("r")], [[], []])
        await self.delete(second, "r")
        self.assertEqual(await self.bodies(), ["b"])

    async def test_a_waiting_receive_moves_the_message_and_waits_on(self):
        await self.send("a", "r")
        await self.receive("r", VisibilityTimeout=5)
        waiting = asyncio.create_task(self.bodies("r", WaitTimeSeconds=20))
        await self.until(self.cluster.waits)
        self.let_pass(5)
        self.assertEqual(await self.bodies(), ["a"])
        await self.until(self.cluster.waits)
        await self.send("b", "r")
        self.assertEqual(await waiting, ["b"])

    async def test_a_dead_letter_names_its_source_until_it_is_redriven(self):
        await self.fail_all("a")
        names = ["DeadLetterQueueSourceArn", "ApproximateReceiveCount"]
        (message,) = await self.receive("q", AttributeNames=names)
        self.assertEqual(message["Attributes"], dict(zip(names, (arn("r"), "2"), strict=True)))
        self.let_pass(30)
        await self.client.queue("q").redrive()
        (message,) = await self.receive("r", AttributeNames=names)
        self.assertEqual(message["Attributes"], {"ApproximateReceiveCount": "1"})

    async def test_a_fifo_dead_letter_queue_keeps_the_order_of_each_group(self):
        await self.create("dead.fifo")
        await self.create(FIFO, RedrivePolicy=redrive_policy("dead.fifo", 1))
        for body in ("a1", "a2", "b1"):
            await self.send_fifo(body, body[0])
            (message,) = await self.receive(FIFO)
            await self.sqs(
                "ChangeMessageVisibility", FIFO, **handle_of(message, VisibilityTimeout=0)
            )
            self.assertEqual(await self.bodies(FIFO), [])
        (a1,) = await self.receive("dead.fifo")
        self.assertEqual((a1["Body"], await self.bodies("dead.fifo")), ("a1", ["b1"]))
        waiting = asyncio.create_task(self.bodies("dead.fifo", WaitTimeSeconds=20))
        entries = len(self.cluster.entries)
        await self.until(lambda: len(self.cluster.entries) > entries)
        await self.delete(a1, "dead.fifo")
        self.assertEqual(await waiting, ["a2"])

    async def test_a_queue_may_be_its_own_dead_letter_queue(self):
        policy = redrive_policy("r", 1)
        await self.sqs("SetQueueAttributes", "r", Attributes={"RedrivePolicy": policy})
        found = await self.sqs("GetQueueAttributes", "r", AttributeNames=["RedrivePolicy"])
        self.assertEqual(found, {"Attributes": {"RedrivePolicy": policy}})
        await self.send("a", "r")
        for _ in range(3):
            self.assertEqual(await self.bodies("r"), ["a"])
            self.let_pass(30)

    async def test_source_queues_are_listed_in_pages(self):
        await self.create("a", RedrivePolicy=redrive_policy("q", 3))
        await self.create("b", RedrivePolicy=redrive_policy("a", 3))
        operation = "ListDeadLetterSourceQueues"
        first = await self.sqs(operation, "q", MaxResults=1)
        self.assertEqual(first["queueUrls"], [url_of("a")])
        self.assertEqual(
            await self.sqs(operation, "q", MaxResults=1, NextToken=first["NextToken"]),
            {"queueUrls": [url_of("r")]},
        )
        self.assertEqual(await self.sqs(operation, "r"), {"queueUrls": []})
        await self.refused("QueueDoesNotExist", operation, "absent")


class MoveTaskTest(DeadLetterCase):
    async def asyncSetUp(self):
        await super().asyncSetUp()
        # A task with a rate takes its next step when the test allows it.
        self.pauses, self.steps = [], asyncio.Semaphore(0)

        async def sleep(seconds):
            self.pauses.append(seconds)
            await self.steps.acquire()

        self.enterContext(
            mock.patch.object(deadletters, "asyncio", mock.Mock(wraps=asyncio, sleep=sleep))
        )

    async def start(self, **fields):
        return (await self.sqs("StartMessageMoveTask", SourceArn=arn("q"), **fields))["TaskHandle"]

    async def start_slowly(self, **fields):
        """Start a task that moves two messages and then waits."""
        handle = await self.start(MaxNumberOfMessagesPerSecond=2, **fields)
        await self.until(lambda: self.pauses)
        return handle

    async def tasks(self, **fields):
        return (
            await self.sqs(
                "ListMessageMoveTasks",
                SourceArn=arn("q"),
                dispatcher=self.new_dispatcher(),
                **fields,
            )
        )["Results"]

    async def ended(self):
        """Let all tasks end, and return the status, count and failure of the newest."""
        for _ in range(5):
            self.steps.release()
        await self.until(lambda: not deadletters._RUNNING)
        (task,) = await self.tasks()
        return task["Status"], task["ApproximateNumberOfMessagesMoved"], task.get("FailureReason")

    async def test_messages_go_back_to_their_sources(self):
        await self.create("s", RedrivePolicy=redrive_policy("q", 1))
        await self.fail_all("a", "b")
        await self.fail_all("c", queue="s")
        self.assertEqual(await self.tasks(), [])
        await self.start()
        await self.ended()
        (task,) = await self.tasks()
        self.assertEqual(
            task,
            {
                "SourceArn": arn("q"),
                "Status": "COMPLETED",
                "StartedTimestamp": mock.ANY,
                "ApproximateNumberOfMessagesMoved": 3,
                "ApproximateNumberOfMessagesToMove": 3,
            },
        )
        self.assertEqual([await self.bodies(name) for name in "qrs"], [[], ["a", "b"], ["c"]])

    async def test_no_task_starts_that_would_take_a_workflow_from_its_steps(self):
        await self.create("to")
        await self.fail_all(*"abcde")
        _, letters = await self.client.queue("q").inspect(5)
        steps = JobKeys("r", letters[-1].id).steps
        await self.client.kv_put(steps, '{"step charge": [null]}')
        await self.refused(
            INVALID,
            "StartMessageMoveTask",
            SourceArn=arn("q"),
            DestinationArn=arn("to"),
            MaxNumberOfMessagesPerSecond=2,
        )
        self.assertEqual((await self.tasks(), await self.bodies("to")), ([], []))
        await self.start(DestinationArn=arn("r"))
        self.assertEqual(await self.ended(), ("COMPLETED", 5, None))

    async def test_a_rate_a_destination_and_one_task_at_a_time(self):
        await self.create("to")
        await self.fail_all(*"abcde")
        handle = await self.start_slowly(DestinationArn=arn("to"), invocation="i")
        await self.fail_all("late")
        self.assertEqual(await self.start(invocation="i"), handle)
        await self.refused(INVALID, "StartMessageMoveTask", SourceArn=arn("q"))
        self.assertEqual((await self.tasks())[0]["TaskHandle"], handle)
        self.assertEqual((await self.ended(), self.pauses), (("COMPLETED", 5, None), [1, 1]))
        self.assertEqual([await self.bodies("to"), await self.bodies()], [list("abcde"), ["late"]])
        await self.refused(INVALID, "CancelMessageMoveTask", TaskHandle=handle)

    async def test_another_web_process_cancels_it(self):
        await self.fail_all(*"abc")
        handle = await self.start_slowly()
        for _ in ("the call", "its retry"):
            self.assertEqual(
                await self.sqs(
                    "CancelMessageMoveTask", TaskHandle=handle, dispatcher=self.new_dispatcher()
                ),
                {"ApproximateNumberOfMessagesMoved": 2},
            )
        self.assertEqual((await self.ended(), await self.bodies()), (("CANCELLED", 2, None), ["c"]))

    async def test_it_fails_without_a_destination_or_a_source(self):
        await self.create("to")
        await self.client.queue("q").enqueue_batch(list("abc"))
        await self.start_slowly(DestinationArn=arn("to"))
        await self.sqs("DeleteQueue", "to")
        self.assertEqual(
            await self.ended(), ("FAILED", 2, "AWS.SimpleQueueService.NonExistentQueue")
        )
        await self.start()
        self.assertEqual(await self.ended(), ("FAILED", 0, "CouldNotDetermineMessageSource"))
        self.assertEqual((len(await self.tasks(MaxResults=10)), await self.bodies()), (2, ["c"]))
        await self.sqs("DeleteQueue", "q")
        self.assertIsNone(await self.client.kv_get("q/sqs-moves"))

    async def test_a_task_whose_process_has_stopped_makes_room_for_another(self):
        await self.fail_all(*"abc")
        await self.start_slowly()
        with mock.patch.object(deadletters, "SILENCE_S_MAX", -1):
            self.assertEqual((await self.tasks())[0]["Status"], "FAILED")
            self.assertTrue(await self.start())
        self.assertEqual(await self.ended(), ("COMPLETED", 1, None))

    async def test_refusals(self):
        await self.create(FIFO)
        for code, fields in (
            (INVALID, {"SourceArn": "q"}),
            (INVALID, {"SourceArn": arn("r")}),
            (NOT_FOUND, {"SourceArn": arn("absent")}),
            (INVALID, {"DestinationArn": arn("q")}),
            (NOT_FOUND, {"DestinationArn": arn("x" * 256)}),
            (INVALID, {"DestinationArn": arn(FIFO)}),
            (INVALID, {"MaxNumberOfMessagesPerSecond": 501}),
        ):
            await self.refused(code, "StartMessageMoveTask", **{"SourceArn": arn("q")} | fields)
        unknown = base64.b64encode(json.dumps({"sourceArn": arn("q")}).encode()).decode()
        for code, handle in ((INVALID, "é"), (INVALID, "e30="), (NOT_FOUND, unknown)):
            await self.refused(code, "CancelMessageMoveTask", TaskHandle=handle)
        for value in ("other data", '{"tasks": [1]}', '{"tasks": [{"Status": 1}]}'):
            await self.client.kv_put("q/sqs-moves", value)
            await self.refused(INVALID, "StartMessageMoveTask", SourceArn=arn("q"))
            self.assertEqual((await self.client.kv_get("q/sqs-moves")).value.decode(), value)
