"""Dead letters and message move tasks, with boto3 and a token that has a prefix."""

from unittest import mock

from raftnet.localcluster.processes import wait_until
from tests.web.sqs.botocase import SecuredCase, bodies

DEADLINE_S = 60
MOVED, TO_MOVE = "ApproximateNumberOfMessagesMoved", "ApproximateNumberOfMessagesToMove"


class DeadLettersTest(SecuredCase):
    """The messages of `source` become dead letters in `dead` after one receive."""

    def setUp(self):
        self.dead = self.create("shop-")
        self.policy = self.redrive_policy(self.dead, 1)
        self.source = self.create("shop-", RedrivePolicy=self.policy)
        self.task = {"SourceArn": self.arn(self.dead)}

    def bury(self, *texts):
        """Make dead letters, and return their MessageIds."""
        ids = [self.send(self.source, text)["MessageId"] for text in texts]
        self.assertEqual(bodies(self.receive(self.source, VisibilityTimeout=0)), list(texts))
        self.assertEqual(self.receive(self.source), [])
        return ids

    def ended_task(self):
        def ended():
            (task,) = self.sqs.list_message_move_tasks(**self.task)["Results"]
            return task["Status"] != "RUNNING" and task

        return wait_until(ended, DEADLINE_S, "the task ends")

    def start_slow_task(self):
        """Start a task that would run for longer than DEADLINE_S, and return its handle."""
        self.native(self.dead).enqueue_many(["letter"] * 2 * DEADLINE_S)
        return self.sqs.start_message_move_task(
            **self.task, DestinationArn=self.arn(self.source), MaxNumberOfMessagesPerSecond=1
        )["TaskHandle"]

    def test_a_late_delete_leaves_a_dead_letter_only_after_another_receive(self):
        for receives in (0, 1):
            self.send(self.source)
            (message,) = self.receive(self.source, VisibilityTimeout=0)
            for _ in range(receives):
                self.assertEqual(self.receive(self.source), [])
            self.delete(self.source, message)
            self.assertEqual(
                (self.counts(self.source), self.counts(self.dead)), ((0, 0, 0), (receives, 0, 0))
            )

    def test_the_paginator_lists_the_source_queues_within_the_prefix(self):
        urls = sorted(
            [self.source, *(self.create("shop-", RedrivePolicy=self.policy) for _ in range(2))]
        )
        other = self.connect(key=self.new_key("whole"))
        bank = other.create_queue(QueueName="bank", Attributes={"RedrivePolicy": self.policy})
        pages = self.sqs.get_paginator("list_dead_letter_source_queues").paginate(
            QueueUrl=self.dead, PaginationConfig={"PageSize": 2}
        )
        self.assertEqual([page["queueUrls"] for page in pages], [urls[:2], urls[2:]])
        self.assertEqual(
            other.list_dead_letter_source_queues(QueueUrl=self.dead)["queueUrls"],
            [bank["QueueUrl"], *urls],
        )
        self.assertEqual(self.sqs.list_dead_letter_source_queues(QueueUrl=urls[0])["queueUrls"], [])

    def test_a_task_returns_dead_letters_to_their_source(self):
        ids = self.bury("a", "b", "c")
        handle = self.sqs.start_message_move_task(**self.task)["TaskHandle"]
        self.assertEqual(
            self.ended_task(),
            self.task | {"Status": "COMPLETED", MOVED: 3, TO_MOVE: 3, "StartedTimestamp": mock.ANY},
        )
        self.assertEqual([each["MessageId"] for each in self.receive(self.source)], ids)
        self.assertEqual(self.counts(self.dead), (0, 0, 0))
        self.refused("InvalidParameterValue", self.sqs.cancel_message_move_task, TaskHandle=handle)

    def test_a_task_is_cancelled(self):
        handle = self.start_slow_task()
        self.refused("InvalidParameterValue", self.sqs.start_message_move_task, **self.task)
        self.assertIn(MOVED, self.sqs.cancel_message_move_task(TaskHandle=handle))
        self.assertEqual(self.ended_task()["Status"], "CANCELLED")

    def test_queues_that_are_missing_or_outside_the_prefix(self):
        self.bury("kept")
        start, arn = self.sqs.start_message_move_task, self.task["SourceArn"]
        for error, other in (
            ("ResourceNotFoundException", f"{arn}-missing"),
            ("AccessDenied", arn.replace("shop-", "bank-")),
        ):
            self.refused(error, start, SourceArn=other)
            self.refused(error, start, SourceArn=arn, DestinationArn=other)
            self.refused(error, self.sqs.list_message_move_tasks, SourceArn=other)
        self.assertEqual(self.counts(self.dead), (1, 0, 0))

    def test_the_read_role_may_only_list(self):
        reader = self.connect(key=self.new_key("reader", role="read", prefix="shop-"))
        self.refused("AccessDenied", reader.start_message_move_task, **self.task)
        handle = self.start_slow_task()
        self.addCleanup(self.sqs.cancel_message_move_task, TaskHandle=handle)
        self.refused("AccessDenied", reader.cancel_message_move_task, TaskHandle=handle)
        (task,) = reader.list_message_move_tasks(**self.task)["Results"]
        self.assertEqual((task["TaskHandle"], task["Status"]), (handle, "RUNNING"))
        self.assertEqual(
            reader.list_dead_letter_source_queues(QueueUrl=self.dead)["queueUrls"], [self.source]
        )
