"""2. Rate and latency with 1, 3, 4, 5 and 7 nodes, under two kinds of load."""

import time

from tools.benchmarks.experiments.figures import of_window
from tools.benchmarks.experiments.load import Load, numbered
from tools.benchmarks.experiments.plan import Experiment
from tools.benchmarks.experiments.system import System

LOADS = {"alone": 1, "together": 32}  # clients, each with one write at a time
PAYLOAD = 100
_WARMUP_S = 0.3


def measure(experiment: Experiment) -> None:
    """A row for each round, number of nodes and load; each on a new cluster."""
    plan = experiment.plan
    for number in range(plan.rounds):
        # There and back, so that no number of nodes always comes first.
        for count in plan.node_counts[:: -1 if number % 2 else 1]:
            for system in experiment.in_turn(number):
                experiment.tell(
                    f"{system.name} with {count} nodes, round {number + 1} of {plan.rounds}"
                )
                with system.cluster(count):
                    for load, clients in LOADS.items():
                        found = _measure(system, clients, plan.measured_s)
                        experiment.add(
                            "nodes",
                            system=system.name,
                            nodes=count,
                            load=load,
                            clients=clients,
                            round=number + 1,
                            **found,
                        )


def _measure(system: System, clients: int, seconds: float) -> dict[str, float]:
    with Load(system, [numbered(client, PAYLOAD) for client in range(clients)]) as load:
        load.wait_for_acks()
        load.wait(_WARMUP_S)
        cpu_s, begin_s = system.cpu_s(), time.monotonic()
        load.wait(seconds)
        end_s, cpu_s = time.monotonic(), system.cpu_s() - cpu_s
        load.stop()
    found = of_window(load.acks, begin_s, end_s)
    return found | {"cpu_us": round(cpu_s / max(1, found["per_s"] * (end_s - begin_s)) * 1e6)}
