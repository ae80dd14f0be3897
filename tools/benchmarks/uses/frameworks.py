"""The loads of Django's backend and of Celery, and searches among Celery's messages."""

from importlib import import_module
from itertools import batched

from tools.benchmarks.uses.bench import Bench, expect
from tools.benchmarks.uses.stopwatch import WAIT_S

# None of these texts is in a message.
_SEARCHES = {
    "search: a word": "absent",
    "search: a word that is not ASCII": "müller",
    "search: a call with a rare word": "resize(0, height=80)",
    "search: a call without a rare word": "resize(0, width=80)",
}
_WORKER = "-A", "widecelery", "worker", "--pool=solo", "--without-mingle", "--without-gossip"


def django(bench: Bench) -> None:
    """Time enqueues outside and inside a database transaction, and the reading of a result."""
    add = import_module("widedjango").add
    atomic = import_module("django.db.transaction").atomic

    def enqueue_at_commit() -> None:
        with atomic():
            add.enqueue(1, 2)

    bench.repeat("Django: an enqueue", 150, lambda: add.enqueue(1, 2))
    bench.repeat("Django: an enqueue at the commit", 100, enqueue_at_commit)
    result = add.enqueue(1, 2)
    bench.repeat("Django: get_result", 150, lambda: add.get_result(result.id))


def celery(bench: Bench) -> None:
    """Time a producer, searches among its messages, and a worker."""
    resize = import_module("widecelery").resize
    bench.repeat("Celery: publish", 150, lambda: resize.delay(123456789, width=80))
    queue = bench.client.queue("celery")
    (sample,) = queue.peek()
    _searches(bench, sample.data)
    queue.purge()

    with bench.running("celery", *_WORKER):
        resize.delay(1, width=80).get(WAIT_S)
        queue.pause()
        count = bench.scaled(150)
        results = [resize.delay(number, width=0) for number in range(count)]
        with bench.timed("Celery: receive and run", count):
            queue.unpause()
            expect(results[-1].get(WAIT_S), count - 1)


def _searches(bench: Bench, sample: bytes) -> None:
    count = bench.scaled(20_000)
    queue = bench.client.queue("searched")
    for numbers in batched(range(1, count + 1), 500, strict=False):
        queue.enqueue_batch([sample.replace(b"123456789", b"%d" % number) for number in numbers])
    for row, text in _SEARCHES.items():
        with bench.timed(row, count):
            expect(bench.cli("inspect", "-q", "searched", "--find", text), b"")
