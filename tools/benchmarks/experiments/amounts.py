"""4. Time against the amount of data: until all is acknowledged, and until every node has it.

Each size of item has a new cluster of three. Small amounts come first, several times, each time
with new keys; what took long is measured once. What does not fit into memory is left out: every
node holds all data, and as much again while it makes a snapshot.
"""

from collections.abc import Iterator

from tools.benchmarks.experiments.load import Load, value_of
from tools.benchmarks.experiments.plan import MIB, Experiment, size_text
from tools.benchmarks.experiments.system import System, Write, free_memory

NODES = 3
_COPIES = 2.6  # of all data, that a node may have in memory for a while
_ITEM_BYTES = 400  # that a node needs for a key beside its value
_SHORT_S = 0.2  # what takes no longer tells nothing of larger amounts
_OUTSTANDING_BYTES = 4 * MIB  # of one client


def measure(experiment: Experiment) -> None:
    """A row for each run."""
    plan = experiment.plan
    for number, size in enumerate(plan.sizes):
        fitting = [items for items in plan.items if _fits(experiment, items, size)]
        for system in experiment.in_turn(number):
            with system.cluster(NODES):
                _measure(experiment, system, size, fitting)


def _fits(experiment: Experiment, items: int, size: int) -> bool:
    plan = experiment.plan
    if items * size > plan.bytes_max:
        experiment.leave_out(f"Runs with more than {size_text(plan.bytes_max)} of data in total.")
        return False
    needed = int(items * (size + _ITEM_BYTES) * NODES * _COPIES)
    if needed > free_memory():
        experiment.leave_out(
            f"{items:,} items of {size_text(size)}: {NODES} nodes may need {size_text(needed)} of "
            f"memory, but only {size_text(free_memory())} is free."
        )
        return False
    return True


def _measure(experiment: Experiment, system: System, size: int, amounts: list[int]) -> None:
    plan = experiment.plan
    slow: set[int] = set()
    item_s = 0.0  # as the last amount had it
    for number in range(plan.rounds):
        for items in amounts:
            if items in slow:
                continue
            if items * item_s > plan.longest_s:
                experiment.leave_out(
                    f"{items:,} items of {size_text(size)} with {system.name}: the run would take "
                    f"{items * item_s:.0f} s, and the limit is {plan.longest_s:g} s."
                )
                slow.add(items)
                continue
            experiment.tell(
                f"{system.name}: {items:,} items of {size_text(size)}, "
                f"run {number + 1} of up to {plan.rounds}"
            )
            took_s = _run(experiment, system, items, size, number)
            item_s = took_s / items if took_s > _SHORT_S else 0.0
            if took_s > plan.once_s:
                slow.add(items)


def _run(experiment: Experiment, system: System, items: int, size: int, number: int) -> float:
    clients, window = system.bulk
    clients = min(clients, items)
    window = max(1, min(window, _OUTSTANDING_BYTES // size))
    writes = [_writes(number, range(client, items, clients), size) for client in range(clients)]
    with Load(system, writes, window) as load:
        load.finish()
    everywhere_s = system.wait_everywhere()
    acknowledged_s = load.acks[-1].at_s - load.began_s
    experiment.add(
        "amounts",
        system=system.name,
        items=items,
        size=size,
        round=number + 1,
        acknowledged_ms=round(acknowledged_s * 1000, 3),
        everywhere_ms=round((everywhere_s - load.began_s) * 1000, 3),
        load_cpu_ms=round(load.cpu_s * 1000, 3),
    )
    return everywhere_s - load.began_s


def _writes(number: int, places: range, size: int) -> Iterator[Write]:
    value = value_of(size)
    for place in places:
        yield b"%d-%d-%d" % (size, number, place), value
