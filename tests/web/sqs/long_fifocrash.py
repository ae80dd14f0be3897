"""A FIFO queue under boto3's load, while the leader and the web process are killed with SIGKILL.

    python3 -m tests.web.sqs.long_fifocrash [--seed N]       # needs boto3

10,000 messages in 100 groups go to 8 consumers, and others go to a standard queue. Each round sends
a share of them, and has one kill at a point of its progress, so a slow machine leaves out no kill.
In each round, a send to each queue loses its answer, and boto3 retries it after the kill.
The consumers get batches of one group. They delete some batches only in part, or not at all.
fifoverdict.py has the rules for the results.
"""

import argparse
import math
import random
import threading
import time
from collections import Counter, defaultdict
from pathlib import Path

from raftnet.client import Client
from raftnet.input.messageuuids import format_uuid
from tests.support.load import LoadThread
from tests.web.sqs import fifoverdict
from tests.web.sqs.fifoverdict import Delivery, Span, order_problems, storing_problems
from tests.web.sqs.serving import Served

FIFO, STANDARD = "orders.fifo", "plain"
MESSAGES, GROUPS, PRODUCERS, CONSUMERS = 10_000, 100, 4, 8
STANDARD_MESSAGES, STANDARD_PRODUCERS = 2_000, 2
KILLS = (*3 * ("leader", "web", "leader and web"), "all nodes and web")  # one in each round
SHARE = MESSAGES // len(KILLS)
VISIBILITY_S = 2
_CLOCK_ERROR_S = 0.01  # the cluster counts whole milliseconds
WAIT_S = 120  # only a guard against hanging
NODE_OPTIONS = ("--snapshot-after", "256K", "--keep-log", "4K")
# The run proves nothing unless each of these happened at least so often.
MINIMUMS = {
    "sends retried across a kill": 2 * len(KILLS),
    "sends repeated": 10,
    "calls failed": 7,
    "messages redelivered": 10,
    "stale deletes refused": 1,
    "restarts from a snapshot": 1,
    fifoverdict.BATCHES: 500,
    fifoverdict.RELEASED: 10,
    fifoverdict.SHUFFLED: 5,
    fifoverdict.REST_EXPIRED: 5,
    fifoverdict.EXPIRED: 5,
}
_BATCH = 10
_REPEATED = 0.03  # of the batches, which the producer sends again in a new call
_SINGLY = 0.02  # of the batches, which the producer sends with SendMessage
# What a consumer does with a batch of one group, in percent.
_FATES = {"delete": 92, "release the rest": 4, "abandon the rest": 2, "abandon": 2}
_RETRY_S = 0.3


class Ledger:
    """What the clients saw, and how far they may go. Change it only within `with changed`."""

    def __init__(self):
        self.changed, self.stop = threading.Condition(), threading.Event()
        self.counts = Counter()
        self.sent = {FIFO: defaultdict(set), STANDARD: defaultdict(set)}  # MessageIds, by body
        self.batches, self.deleted = [], set()
        self.rounds = self.kills = 0  # that have begun
        self.deleted_max = 0  # consumers pause there, so that the groups get long

    def count(self, what, number=1):
        with self.changed:
            self.counts[what] += number
            self.changed.notify_all()

    def wait(self, condition, what):
        """Wait for a condition. Raises Stopped if the run ends first."""
        deadline = time.monotonic() + WAIT_S
        with self.changed:
            while not self.changed.wait_for(lambda: condition() or self.stop.is_set(), 1):
                assert time.monotonic() < deadline, f"timed out waiting until {what}"
        if self.stop.is_set():
            raise Stopped


class Stopped(Exception):
    """The end of the run, or the failure of another thread."""


class SdkThread(LoadThread):
    """A thread whose calls boto3 retries for as long as the run lasts."""

    def __init__(self, name, sqs, ledger, url, seed):
        super().__init__(name, ledger.stop)
        self.sqs, self.ledger, self.url = sqs, ledger, url
        self.chance = random.Random(f"{seed} {name}")

    def retry_after(self, response):
        """Return the pause before boto3's next attempt, or None to end the call. This replaces
        boto3's backoff, which grows to 20 s."""
        if self.ledger.stop.is_set():
            raise Stopped
        if response is not None and response[0].status_code != 503:
            return None
        self.ledger.count("calls failed")
        return _RETRY_S


class Producer(SdkThread):
    """A thread that sends its messages in order. Each is a dict of SendMessage's arguments."""

    def __init__(self, messages, loses_answers, *arguments):
        super().__init__(*arguments)
        self._batches = [messages[at : at + _BATCH] for at in range(0, len(messages), _BATCH)]
        self._loses_answers = loses_answers
        self._queue = self.url.rpartition("/")[2]
        self._round, self._batch = 0, []

    def work(self):
        ledger = self.ledger
        for number, batch in enumerate(self._batches):
            self._round = number * len(KILLS) // len(self._batches) + 1
            ledger.wait(lambda: ledger.rounds >= self._round, "the next round begins")
            self._send(batch)
            if self._queue == FIFO and self.chance.random() < _REPEATED:
                self._send(self.chance.choice(self._batches[max(0, number - 20) : number + 1]))
                ledger.count("sends repeated")
        ledger.count("producers done")

    def _send(self, batch):
        if self.chance.random() < _SINGLY:
            for message in batch:
                self._batch = [message]
                self.sqs.send_message(QueueUrl=self.url, **message)
        else:
            self._batch = batch
            answer = self.sqs.send_message_batch(QueueUrl=self.url, Entries=_entries(batch))
            assert len(answer["Successful"]) == len(batch), answer

    def retry_after(self, response):
        """Record the ids of every attempt, also of the one whose answer is then discarded."""
        if response is None or response[0].status_code != 200:
            return super().retry_after(response)
        ledger, answer = self.ledger, response[1]
        with ledger.changed:
            for entry in answer.get("Successful", [answer]):
                body = self._batch[int(entry.get("Id", 0))]["MessageBody"]
                ledger.sent[self._queue][body].add(entry["MessageId"])
            ledger.changed.notify_all()
        if not self._loses_answers or ledger.kills >= self._round:
            return None
        ledger.count("sends retried across a kill")
        ledger.wait(lambda: ledger.kills >= self._round, "the round's kill")
        return 0


class Consumer(SdkThread):
    """A thread that receives and deletes. Of a few batches it deletes only the first messages, or
    none. It abandons the rest until the visibility timeout ends, or it releases the rest one by one
    in any order, and then tries to delete them with the stale receipts."""

    def work(self):
        ledger = self.ledger
        while True:
            ledger.wait(lambda: len(ledger.deleted) < ledger.deleted_max, "the next round begins")
            done, failed = [], []
            for batch in self._receive():
                (fate,) = self.chance.choices(list(_FATES), _FATES.values())
                cut = (
                    len(batch)
                    if fate == "delete"
                    else 0
                    if fate == "abandon" or len(batch) == 1
                    else self.chance.randrange(1, len(batch))
                )
                done += batch[:cut]
                failed += batch[cut:] if fate == "release the rest" else []
            # In any order too: the deletes can come between the releases.
            calls = [(self._acknowledge, done), *((self._release, each) for each in failed)]
            for call, argument in self.chance.sample(calls, len(calls)):
                call(argument)
            self._acknowledge(failed)

    def _receive(self):
        """Return a list of (receipt, Delivery) for each group in the answer."""
        answer, span = self._timed(
            self.sqs.receive_message,
            MaxNumberOfMessages=_BATCH,
            WaitTimeSeconds=1,
            MessageSystemAttributeNames=["All"],
        )
        found = defaultdict(list)
        for message in answer.get("Messages", []):
            body, system = message["Body"], message["Attributes"]
            assert system["MessageDeduplicationId"] == body, message
            assert system["MessageGroupId"] == body.partition("-")[0], message
            found[system["MessageGroupId"]].append(
                (
                    message["ReceiptHandle"],
                    Delivery(
                        body, message["MessageId"], int(system["ApproximateReceiveCount"]), span
                    ),
                )
            )
        with self.ledger.changed:
            self.ledger.batches += [[delivery for _, delivery in batch] for batch in found.values()]
        return found.values()

    def _release(self, message):
        receipt, delivery = message
        delivery.released = Span(time.monotonic(), math.inf)  # the run may end in the call
        answer, delivery.released = self._timed(
            self.sqs.change_message_visibility_batch,
            Entries=_entries([{"ReceiptHandle": receipt, "VisibilityTimeout": 0}]),
        )
        assert all(entry["Code"] == "InvalidParameterValue" for entry in answer["Failed"]), answer

    def _acknowledge(self, messages):
        if not messages:
            return
        receipts, deliveries = zip(*messages, strict=True)
        answer, span = self._timed(
            self.sqs.delete_message_batch,
            Entries=_entries({"ReceiptHandle": receipt} for receipt in receipts),
        )
        failed = answer.get("Failed", [])
        assert all(entry["Code"] == "InvalidParameterValue" for entry in failed), answer
        with self.ledger.changed:
            for entry in answer.get("Successful", []):
                delivery = deliveries[int(entry["Id"])]
                delivery.deleted = span
                self.ledger.deleted.add(delivery.body)
            self.ledger.count("stale deletes refused", len(failed))

    def _timed(self, call, **arguments):
        began = time.monotonic()
        answer = call(QueueUrl=self.url, **arguments)
        return answer, Span(began, time.monotonic())


def _entries(items):
    return [{"Id": str(number), **item} for number, item in enumerate(items)]


def _interleaved(groups, chance):
    """Return the messages of some groups, in runs of 1 to 20, and each group in its order."""
    left, messages = [list(bodies) for bodies in groups], []
    while left:
        (bodies,), length = chance.choices(left, map(len, left)), chance.choice((1, 1, 1, 2, 5, 20))
        messages += [
            {
                "MessageBody": body,
                "MessageDeduplicationId": body,
                "MessageGroupId": body.partition("-")[0],
            }
            for body in bodies[:length]
        ]
        del bodies[:length]
        left = [bodies for bodies in left if bodies]
    return messages


class Run:
    """One run on a started cluster."""

    def __init__(self, served, client, seed):
        self.ledger = Ledger()
        self._served, self._client, self._seed = served, client, seed
        self._chance = random.Random(seed)
        self._groups = [
            [f"g{group}-{number}" for number in range(MESSAGES // GROUPS)]
            for group in range(GROUPS)
        ]

    def run(self):
        """Run all rounds, and return the problems."""
        ledger, threads, problems = self.ledger, self._threads(), []
        for thread in threads:
            thread.start()
        try:
            for kill in self._chance.sample(KILLS, len(KILLS)):
                self._round(kill)
            ledger.wait(
                lambda: ledger.counts["producers done"] == PRODUCERS + STANDARD_PRODUCERS,
                "all messages are sent",
            )
            ledger.wait(lambda: len(ledger.deleted) == MESSAGES, "all messages are deleted")
        except (Stopped, AssertionError) as error:  # the verdict may tell the reason
            problems.append(f"the run ended early: {error!r}")
        finally:
            ledger.stop.set()
            for thread in threads:
                thread.join()
        for thread in threads:
            if thread.error is not None and not isinstance(thread.error, Stopped):
                raise thread.error
        return [*problems, *self._problems()]

    def _threads(self):
        sqs = self._served.boto3(
            retries={"total_max_attempts": 1},
            read_timeout=WAIT_S,
            max_pool_connections=PRODUCERS + STANDARD_PRODUCERS + CONSUMERS,
        )
        fifo = sqs.create_queue(
            QueueName=FIFO, Attributes={"FifoQueue": "true", "VisibilityTimeout": str(VISIBILITY_S)}
        )["QueueUrl"]
        standard = sqs.create_queue(QueueName=STANDARD)["QueueUrl"]
        sqs.meta.events.register(
            "needs-retry.sqs",
            lambda response, **_: threading.current_thread().retry_after(response),
        )
        plain = [{"MessageBody": f"s{number}"} for number in range(STANDARD_MESSAGES)]

        def arguments(name, url):
            return name, sqs, self.ledger, url, self._seed

        return [
            *(
                Producer(
                    _interleaved(self._groups[each::PRODUCERS], self._chance),
                    each == 0,
                    *arguments(f"producer {each}", fifo),
                )
                for each in range(PRODUCERS)
            ),
            *(
                Producer(
                    plain[each::STANDARD_PRODUCERS],
                    each == 0,
                    *arguments(f"standard {each}", standard),
                )
                for each in range(STANDARD_PRODUCERS)
            ),
            *(Consumer(*arguments(f"consumer {each}", fifo)) for each in range(CONSUMERS)),
        ]

    def _round(self, kill):
        """Let the clients do one share, and kill in the middle of it. In the first rounds the
        consumers stay behind. In the last ones they catch up, and wait in long polls."""
        ledger, cluster, sent = self.ledger, self._served.cluster, self.ledger.sent[FIFO]
        leader = cluster.leader(WAIT_S)
        point = len(sent) + len(ledger.deleted) + self._chance.randrange(SHARE // 10, SHARE // 2)
        with ledger.changed:
            ledger.rounds += 1
            ledger.deleted_max = ledger.rounds * (
                SHARE * 2 // 3 if ledger.rounds <= len(KILLS) * 2 // 3 else SHARE
            )
            ledger.changed.notify_all()
        ledger.wait(
            lambda: (
                len(sent) + len(ledger.deleted) >= point
                and ledger.counts["sends retried across a kill"] == 2 * ledger.rounds
            ),
            "the round reaches its kill",
        )
        nodes = cluster.nodes if "all nodes" in kill else [leader] if "leader" in kill else []
        for process in (*nodes, *([self._served.web] if "web" in kill else [])):
            assert process.running, f"{process} has exited"
            process.kill()
        with ledger.changed:
            ledger.kills += 1
            ledger.changed.notify_all()
        if "web" in kill:
            self._served.web.start()
        cluster.start(WAIT_S)
        ledger.count(
            "restarts from a snapshot",
            sum(node.wait_ready(WAIT_S).snapshot_index > 0 for node in nodes),
        )
        ledger.wait(
            lambda: (
                len(sent) == ledger.rounds * SHARE
                and len(ledger.deleted) >= ledger.deleted_max - SHARE // 2
            ),
            "the round is done",
        )

    def _problems(self):
        ledger, cluster = self.ledger, self._served.cluster
        deliveries = [each for batch in ledger.batches for each in batch]
        ledger.count("messages redelivered", len(deliveries) - len(ledger.deleted))
        ledger.counts += fifoverdict.cases(ledger.batches)
        yield from storing_problems(
            ledger.sent[FIFO], [(each.body, each.message_id) for each in deliveries]
        )
        yield from order_problems(self._groups, ledger.batches, VISIBILITY_S - _CLOCK_ERROR_S)
        if len(ledger.sent[STANDARD]) != STANDARD_MESSAGES:
            yield f"only {len(ledger.sent[STANDARD])} sends to {STANDARD} were acknowledged"
        yield from storing_problems(
            ledger.sent[STANDARD],
            [
                (message.text, format_uuid(STANDARD.encode(), message.id))
                for piece in self._client.queue(STANDARD).dequeue_pieces()
                for message in piece
            ],
        )
        left = self._client.queue(FIFO).describe()
        if left.ready or left.behind or left.leased or left.delayed:
            yield f"{FIFO} is not empty: {left}"
        assert len(cluster.wait_settled(WAIT_S)) == 3  # it compares the digests
        for path in Path(cluster.directory).glob("*.log"):
            if "Traceback" in path.read_text("utf-8", "replace"):
                yield f"{path.name} has a traceback"
        yield from (
            f"only {ledger.counts[name]} {name}, of at least {least}"
            for name, least in MINIMUMS.items()
            if ledger.counts[name] < least
        )


def main():
    """Run the test once."""
    parser = argparse.ArgumentParser(
        prog="python3 -m tests.web.sqs.long_fifocrash", description=__doc__.split("\n")[0]
    )
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    seed, began = parser.parse_args().seed, time.monotonic()
    print(f"seed {seed}", flush=True)
    with (
        Served(3, arguments=NODE_OPTIONS, status_s=WAIT_S) as served,
        Client(served.cluster.addresses, WAIT_S) as client,
    ):
        try:
            run = Run(served, client, seed)
            problems = run.run()
            assert not problems, "\n".join([f"{len(problems)} problems, such as:", *problems[:20]])
        except Exception:
            print(f"FAILED; the logs are in {served.cluster.keep()}", flush=True)
            raise
    print(
        f"passed in {time.monotonic() - began:.0f} s; kills: {run.ledger.kills}, "
        + ", ".join(f"{name}: {run.ledger.counts[name]}" for name in MINIMUMS)
    )


if __name__ == "__main__":
    main()
