"""The queues of these tests, and the job of their pools."""

PREFIX = "shop-"  # SQS allows no dot in a name
MARKS = f"{PREFIX}marks"  # each call stores its mark here
EMPTY = f"{PREFIX}empty"


def store(message):
    message.client.queue(MARKS).enqueue(message.text)
