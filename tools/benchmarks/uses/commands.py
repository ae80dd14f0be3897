"""Loads of the command line: short commands, and streams through pipes."""

import subprocess
from functools import partial
from itertools import islice

from tools.benchmarks.uses.bench import BODY, Bench, expect

_PROGRAMS = {
    "start: Python alone": ("-c", "pass"),
    "start: import Client": ("-c", "from raftnet import Client"),
    "start: import App": ("-c", "from raftnet import App"),
    "start: raftnet enqueue": ("-m", "raftnet", "enqueue", "x"),
    "start: raftnet status": ("-m", "raftnet", "status"),
}


def starts(bench: Bench) -> None:
    """Time programs that do little more than start."""
    for row, words in _PROGRAMS.items():
        bench.repeat(row, 3, partial(bench.python, *words))


def pipes(bench: Bench) -> None:
    """Time the commands that read or write a message on each line."""
    count = bench.scaled(50_000)
    lines = (BODY + b"\n") * count
    with bench.timed("pipes: raftnet enqueue -", count):
        bench.cli("enqueue", "-", stdin=lines)
    with bench.timed("pipes: raftnet dequeue -n all", count):
        output = bench.cli("dequeue", "-n", "all")
    expect(output.count(b"\n"), count)

    bench.fill("followed", count)
    words = "dequeue", "-q", "followed", "--follow"
    with bench.timed("pipes: raftnet dequeue --follow", count):
        following = bench.running("raftnet", *words, stdout=subprocess.PIPE)
        process = bench.stack.enter_context(following)  # it is stopped after the timing
        assert process.stdout
        expect(len(list(islice(process.stdout, count))), count)
