"""Draws a workflow: a list of jobs, of which the first is the root.

A job's body is a list of statements, each a tuple of a method's name in interpreter.py and its
arguments. Waits last multiples of 100 s, and timeouts end between those.
"""

from typing import NamedTuple

FEATURES = frozenset(
    {
        "events",  # receive, and the timeouts of receive and gather
        "branches",  # parallel steps
        "waiting branches",
        "reordering",  # the calls of a gather have another order in each run
        "shortcuts",  # a job returns from its first line when it has woken up
        "flaky",  # steps that fail once or twice, so that the job is retried
        "failing",
    }
)  # steps that always fail, `try` and `finally`
ALWAYS = -1
_JOBS_MAX = 7


class Job(NamedTuple):
    style: str  # "plain" or "async"
    has_shortcut: bool
    body: list


def draw(random, features=FEATURES):
    jobs = []
    _Drawing(random, features, jobs, random.randint(3, 14))
    return jobs


class _Drawing:
    """Adds one job, and those that it starts. A flaky job handles no exception, because the
    reference has no retries, and so no exception that its handlers could see."""

    def __init__(self, random, features, jobs, size):
        self.random, self.features, self.jobs, self.left = random, features, jobs, size
        self.number = len(jobs)
        jobs.append(None)
        self.is_async = random.random() < 0.7
        self.is_flaky = "flaky" in features and random.random() < 0.35
        self.catches = "failing" in features and not self.is_flaky
        self.has_shortcut = "shortcuts" in features and random.random() < 0.1
        self.sizes = random.choice([[0]] * 4 + [[0, 3000, 9000, 20_000]])
        jobs[self.number] = Job(
            "async" if self.is_async else "plain", self.has_shortcut, self.block(frozenset(), 5)
        )

    def block(self, inside, most=3):
        count = self.random.randint(1, most)
        return [self.statement(inside) for place in range(count) if self.left > 0 or not place]

    def statement(self, inside):
        self.left -= 1
        features, nests = self.features, self.left > 0
        waits = "branch" not in inside or "waiting branches" in features
        spawns = len(self.jobs) < _JOBS_MAX
        weights = {
            self.step: 8,
            self.sleep: 4 * waits,
            self.pause: self.is_async,
            self.receive: 3 * (waits and "events" in features),
            self.gather: 2 * (waits and spawns),
            self.then: spawns
            and not self.has_shortcut
            and "step" not in inside
            and not (self.catches and "branch" in inside),
            self.leave: 0.4 * inside.isdisjoint({"branch", "step"}),
            self.loop: nests and "loop" not in inside,
            self.outer_step: 0.7 * (nests and not self.catches),
            self.catch: 4 * (nests and self.catches),
            self.clean_up: 2 * (nests and self.catches),
            self.give_up: nests
            and self.is_async
            and self.catches
            and {"events", "waiting branches"} <= features,
            self.parallel: 6 * (nests and self.is_async and "branches" in features),
        }
        return self.random.choices(list(weights), weights.values())[0](inside)

    def step(self, inside):
        failures = self.random.choice((0, 0, 1, 2)) if self.is_flaky else 0
        if self.catches and self.random.random() < (0.3 if "catch" in inside else 0.03):
            failures = ALWAYS
        seconds = self.random.choice((0, 0, 0.02, 0.1) if failures else (0, 0, 0, 0.02, 0.2, 0.7))
        return "step", seconds * self.is_async, self.random.choice(self.sizes), failures

    def outer_step(self, inside):
        return "outer_step", self.block(inside | {"step"}, 2)

    def pause(self, _):
        return "pause", self.random.choice((0, 0.01, 0.1))

    def sleep(self, _):
        return "sleep", 100 * self.random.randint(0, 6)

    def timeout(self, inside):
        share = 0.7 if "catch" in inside else 0.1
        if "events" in self.features and self.random.random() < share:
            return 100 * self.random.randint(0, 5) + 50
        return None

    def receive(self, inside):
        timeout = self.timeout(inside)
        is_sent = timeout is None or self.random.random() < 0.6
        return "receive", 100 * self.random.choice((0, 0, *range(9))) if is_sent else None, timeout

    def job(self):
        return _Drawing(self.random, self.features, self.jobs, self.random.randint(1, 4)).number

    def gather(self, inside):
        jobs = [self.job() for _ in range(self.random.choice((0, 1, 1, 2, 2, 3)))]
        return (
            "gather",
            jobs,
            self.random.random() < 0.4,
            self.timeout(inside),
            "reordering" in self.features,
        )

    def then(self, _):
        return "then", self.job()

    def leave(self, _):
        return ("leave",)

    def loop(self, inside):
        return "loop", self.random.randint(2, 3), self.block(inside | {"loop"}, 2)

    def catch(self, inside):
        return "catch", self.block(inside | {"catch"}), self.block(inside, 2)

    def clean_up(self, inside):
        return "clean_up", self.block(inside), [("step", 0.02 * self.is_async, 0, 0)]

    def give_up(self, inside):
        """One branch fails well between the waits of another. Chance rarely draws that."""
        after_s, branch = 100 * self.random.randint(0, 4) + 50, inside | {"branch"}
        failing = self.random.choice(
            ([("receive", None, after_s)], [("sleep", after_s), ("step", 0.1, 0, ALWAYS)])
        )
        other = [self.pause(branch), self.clean_up(branch), self.sleep(branch), self.step(branch)]
        kind = self.random.choice(("group", "group", "race", "gather"))
        return (
            "catch",
            [("parallel", kind, self.random.sample([failing, other], 2))],
            [self.step(inside), self.sleep(inside)],
        )

    def parallel(self, inside):
        kind = self.random.choice(["gather", "group"] * 2 + ["settle", "race"] * self.catches)
        inside |= {"branch", "catch"} if kind == "settle" else {"branch"}
        return "parallel", kind, [self.block(inside) for _ in range(self.random.randint(2, 3))]
