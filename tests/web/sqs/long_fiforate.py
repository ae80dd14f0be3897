"""Measure how many messages per second one consumer gets from one FIFO group.

    python3 -m tests.web.sqs.long_fiforate       # needs boto3

The consumer receives and deletes in batches of ten. This checkout and release 962a945, which
delivers one message of a group at a time, each run three nodes and a web process. They take turns,
so that a busy machine affects both alike. `.ci/measure sqs` judges the ratio.
"""

import contextlib
import importlib
import os
import statistics
import tempfile
import time
from unittest import mock

from raftnet.localcluster import processes
from tests.cluster.membership import patient_node
from tests.support import launch, releases
from tests.support.timelimits import at_least
from tests.web.sqs.serving import SDK_ENVIRONMENT
from tools.processes import ROOT, LocalCluster

RELEASE = next(each for each in releases.RELEASES if each.commit == "962a945")
ROUNDS, MESSAGES, BATCH = 7, 1_000, 10
RATIO_MIN = 5
WAIT_S = 120.0  # only a guard against hanging


def rate(sqs, name):
    """Fill a new queue, and return the messages per second at which a consumer empties it."""
    url = sqs.create_queue(
        QueueName=f"{name}.fifo",
        Attributes={"FifoQueue": "true", "ContentBasedDeduplication": "true"},
    )["QueueUrl"]
    sent, received = [f"{number:0100}" for number in range(MESSAGES)], []
    for at in range(0, MESSAGES, BATCH):
        sqs.send_message_batch(
            QueueUrl=url,
            Entries=[
                {"Id": str(number), "MessageBody": body, "MessageGroupId": "g"}
                for number, body in enumerate(sent[at : at + BATCH])
            ],
        )
    began = time.perf_counter()
    while len(received) < MESSAGES:
        messages = sqs.receive_message(QueueUrl=url, MaxNumberOfMessages=BATCH, WaitTimeSeconds=20)[
            "Messages"
        ]
        answer = sqs.delete_message_batch(
            QueueUrl=url,
            Entries=[
                {"Id": str(number), "ReceiptHandle": message["ReceiptHandle"]}
                for number, message in enumerate(messages)
            ],
        )
        assert len(answer["Successful"]) == len(messages), answer
        received += [message["Body"] for message in messages]
    seconds = time.perf_counter() - began
    assert received == sent, "messages were lost, repeated or out of order"
    return MESSAGES / seconds


def main():
    """Print both rates, and report the median ratio. An additional first round warms up."""
    os.environ.update(SDK_ENVIRONMENT)
    boto3 = importlib.import_module("boto3")
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="raftnet-"))
        releases.unpack(RELEASE, folder)
        clients = {}
        for name, root, nodes in (
            (
                "this checkout",
                ROOT,
                mock.patch.object(processes, "NODE_PROGRAM", patient_node.__file__),
            ),
            (RELEASE.commit, folder, releases.nodes_of(folder)),
        ):
            with nodes:
                cluster = stack.enter_context(LocalCluster(3, status_s=WAIT_S)).start(WAIT_S)
            web = stack.enter_context(launch.Web(cluster, root=root)).start()
            clients[name] = boto3.Session("x", "y", region_name="local").client(
                "sqs", endpoint_url=f"http://{web.address}"
            )
        rates = {name: [] for name in clients}
        for number in range(ROUNDS + 1):
            for name in list(clients)[:: 1 if number % 2 else -1]:
                rates[name].append(rate(clients[name], f"round-{number}"))
    ours, theirs = (found[1:] for found in rates.values())
    for name, found in zip(rates, (ours, theirs), strict=True):
        print(
            f"{name}: {statistics.median(found):,.0f} messages/s "
            f"({min(found):,.0f} to {max(found):,.0f})"
        )
    ratio = statistics.median(new / old for new, old in zip(ours, theirs, strict=True))
    print(f"median ratio: {ratio:.1f}")
    at_least(
        f"one FIFO group, {statistics.median(ours):,.0f} messages/s beside "
        f"{statistics.median(theirs):,.0f} of {RELEASE.commit}",
        ratio,
        RATIO_MIN,
        "times",
    )


if __name__ == "__main__":
    main()
