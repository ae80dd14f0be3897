"""2 and 3. Rate and latency as a time line, while nodes are added, killed and taken away."""

import time

from tools.benchmarks.experiments.figures import of_window
from tools.benchmarks.experiments.load import Load, numbered
from tools.benchmarks.experiments.plan import NODES_LEFT, Experiment
from tools.benchmarks.experiments.system import System

CLIENTS = 16
PAYLOAD = 100
SLICES = 8  # of the time line, in each step
_SLICE_S_MIN = 0.1
_NODES_FOR_TWO = 5  # of which two may be dead


class _TimeLine:
    """One load, and what happens meanwhile."""

    def __init__(self, experiment: Experiment, system: System, kind: str, load: Load) -> None:
        self._experiment = experiment
        self._system = system
        self._kind = kind
        self._load = load
        self._begin_s = time.monotonic()

    def rest(self) -> None:
        """Until the next step."""
        self._load.wait(self._experiment.plan.step_s)

    def event(self, text: str, began_s: float | None = None) -> None:
        """Something is done now; it was begun at `began_s`."""
        now_s = time.monotonic()
        self._experiment.tell(f"{self._system.name}: {text}")
        self._experiment.add(
            "events",
            system=self._system.name,
            kind=self._kind,
            event=text,
            at_s=round(now_s - self._begin_s, 3),
            took_s=round(now_s - (now_s if began_s is None else began_s), 3),
        )

    def finish(self) -> None:
        """Cut the load into slices."""
        self._load.stop()
        end_s = time.monotonic()
        slice_s = max(_SLICE_S_MIN, self._experiment.plan.step_s / SLICES)
        begin_s = self._begin_s
        while begin_s + slice_s <= end_s:
            self._experiment.add(
                "timeline",
                system=self._system.name,
                kind=self._kind,
                at_s=round(begin_s + slice_s / 2 - self._begin_s, 3),
                **of_window(self._load.acks, begin_s, begin_s + slice_s),
            )
            begin_s += slice_s


def measure_adding(experiment: Experiment) -> None:
    """From one node to many."""
    for system in experiment.systems:
        _run(experiment, system, "adding", 1)


def measure_removing(experiment: Experiment) -> None:
    """A follower and the leader are killed, both come back; then one node after the other is taken
    away in order, until three are left."""
    for system in experiment.systems:
        _run(experiment, system, "removing", experiment.plan.changing_nodes)


def _run(experiment: Experiment, system: System, kind: str, count: int) -> None:
    experiment.tell(f"{system.name} with {count} node{'s' * (count > 1)}")
    clients = [numbered(client, PAYLOAD) for client in range(CLIENTS)]
    with system.cluster(count), Load(system, clients) as load:
        load.wait_for_acks(CLIENTS)
        line = _TimeLine(experiment, system, kind, load)
        line.rest()
        (_add if kind == "adding" else _remove)(experiment, system, line)
        line.finish()


def _add(experiment: Experiment, system: System, line: _TimeLine) -> None:
    while len(system.nodes) < experiment.plan.changing_nodes:
        began_s = time.monotonic()
        system.add()
        line.event(f"{len(system.nodes)} nodes", began_s)
        line.rest()


def _remove(experiment: Experiment, system: System, line: _TimeLine) -> None:
    dead = []
    deaths = 2 if len(system.nodes) >= _NODES_FOR_TWO else 1  # a majority is left
    for number in range(deaths):
        leader = system.leader()
        leads = number == deaths - 1 and system.elects
        dead.append(
            leader
            if leads
            else experiment.random.choice([node for node in system.running if node is not leader])
        )
        dead[-1].kill()
        line.event("leader killed" if leads else "follower killed")
        line.rest()
    began_s = time.monotonic()
    for node in dead:
        node.start()
    system.wait_everywhere(dead)
    line.event("all back", began_s)
    line.rest()
    while len(system.nodes) > NODES_LEFT:
        leader = system.leader()
        began_s = time.monotonic()
        system.remove(experiment.random.choice([n for n in system.nodes if n is not leader]))
        line.event(f"{len(system.nodes)} nodes", began_s)
        line.rest()
