"""The load of an App: its calls, the default pool, workflows and results."""

import itertools
from importlib import import_module

from tools.benchmarks.uses.bench import Bench, expect
from tools.benchmarks.uses.queues import time_results
from tools.benchmarks.uses.stopwatch import WAIT_S

_CALLS_MAX = 10_000  # in one enqueue or gather


def tasks(bench: Bench) -> None:
    """Time producers, and then a pool."""
    module = import_module("widetasks")
    app, add = module.app, module.add
    rows = [{"id": number, "name": "abcdef", "price": 1.5} for number in range(10_000)]
    bench.repeat("tasks: bind 10,000 dicts", 3, lambda: module.count.bind(rows))
    bench.repeat("tasks: one enqueue at a time", 150, lambda: add.enqueue(1, 2))
    keys = map(str, itertools.count())
    bench.repeat("tasks: a unique call", 100, lambda: add.using(unique=next(keys)).enqueue(1, 2))
    bench.client.queue("wide").purge()

    with bench.timed("tasks: a pool's start and first result", 1):
        bench.stack.enter_context(bench.running("raftnet", "work", "widetasks:app", "--quiet"))
        add.enqueue(1, 2).result(WAIT_S)
    count = min(bench.scaled(1000), _CALLS_MAX)
    with bench.timed("tasks: run in the default pool", count):
        jobs = app.enqueue([add.bind(number, 0) for number in range(count)])
        jobs[-1].result(WAIT_S)
    time_results(bench, "tasks: finished results", app, jobs, list(range(count)))
    bench.repeat("tasks: one call and its result", 40, lambda: add.enqueue(1, 2).result(WAIT_S))

    count = bench.scaled(100)
    with bench.timed("workflow: a step", count):
        expect(module.steps.enqueue(count).result(WAIT_S), count)
    count = min(bench.scaled(200), _CALLS_MAX)
    with bench.timed("workflow: a child of a gather", count):
        expect(module.children.enqueue(count).result(WAIT_S), count)
