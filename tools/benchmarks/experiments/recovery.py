"""5. Election and recovery: the leader is killed with kill -9 under load, again and again.

Three moments are measured from the kill: another node is elected, as its log says; the next write
is acknowledged; and, from its new start on, the killed node has again all that was written.
"""

import time
from itertools import islice

from tools.benchmarks.experiments.figures import longest_gap_s
from tools.benchmarks.experiments.load import Load, numbered
from tools.benchmarks.experiments.plan import Experiment
from tools.benchmarks.experiments.system import System

NODES = 3
CLIENTS = 4
_HELD = 10_000  # keys that a node reads when it starts again
_PAYLOAD = 100
_PHASE_S = 0.2  # the kill comes at any moment between heartbeats
_BLOCK = 5  # kills of one system before the next one's turn
_STEADY = 200  # acknowledgements before the next kill


def measure(experiment: Experiment) -> None:
    """A row for each kill."""
    left = experiment.plan.kills
    block = left if len(experiment.systems) == 1 else _BLOCK
    while left > 0:
        for system in experiment.in_turn(left // block):
            with system.cluster(NODES):
                _measure(experiment, system, min(block, left))
        left -= block


def _measure(experiment: Experiment, system: System, kills: int) -> None:
    clients, window = system.bulk
    held = [
        islice(numbered(client, _PAYLOAD, _HELD), _HELD // clients) for client in range(clients)
    ]
    with Load(system, held, window) as load:
        load.finish()
    with Load(system, [numbered(client, _PAYLOAD) for client in range(CLIENTS)]) as load:
        for _ in range(kills):
            done = len(experiment.rows.get("recovery", ())) + 1
            experiment.tell(
                f"{system.name}: kill -9 of the leader, {done} of "
                f"{experiment.plan.kills * len(experiment.systems)}"
            )
            load.wait_for_acks(_STEADY)
            _kill(experiment, system, load)
        load.stop()


def _kill(experiment: Experiment, system: System, load: Load) -> None:
    leader = system.leader()
    time.sleep(experiment.random.uniform(0, _PHASE_S))
    begin_s, wall_s = time.monotonic(), time.time()
    leader.kill()
    if system.elects:
        load.wait_for_acks(_STEADY)
    start_s = time.monotonic()
    leader.start()
    if not system.elects:  # only its new start brings writes back
        load.wait_for_acks(_STEADY)
    back_s = system.wait_everywhere([leader]) - start_s
    elected_s = system.elected_after_s(wall_s)
    gap_s = longest_gap_s(load.acks, begin_s, time.monotonic())
    experiment.add(
        "recovery",
        system=system.name,
        elected_ms=None if elected_s is None else round(elected_s * 1000, 1),
        answered_ms=round(gap_s * 1000, 1),
        back_ms=round(back_s * 1000, 1),
    )
