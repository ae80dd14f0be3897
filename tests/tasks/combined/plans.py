"""Draws a plan: rounds of calls, each with its own pool, queues, tasks and disturbance.

The tables have the values of each option. A drawn limit is never reached, because the rules promise
nothing then. SHORT_TTL_S is the exception: it ends while its job runs.
"""

import itertools
import random
from typing import NamedTuple

SHORT_TTL_S = 2
TIMEOUT_S = 5  # of the pools; an outage lasts longer
RETRY_KINDS = ("with a delay", "without a delay", "from an error")
DJANGO_CALLERS = ("manager", "post_save")  # functions of callers.py
DISTURBANCES = ("deploy", "older code", "cancel", "outage")
REPORTS = ("never", "always", "before it raises")
# Each round has some further series with these themes, which take turns.
THEMES = (
    "shared dedup ids",
    "changing unique calls",
    "reordered gather",
    "changed gather",
    "enqueue before a wait",
    "enqueue after a wait",
)

POOL = {
    "concurrency": [4, 30, 30],
    "prefetch": [3, "auto"],
    "processes": [2],
    "max_jobs": [60],
    "time_limit_s": [600],
    "lease_s": [600],
    "grace_s": [600],
    "start_limit_s": [600],
    "tracebacks": [False],
}
# These are drawn last, one after another, so that a chosen seed keeps its other options.
NEWER_POOL = {"preload": [True], "history_s": ["1h"]}
QUEUE = {
    "dead_letter": ["shop/failed"],
    "delivery_limit": [0],
    "ttl": ["1h"],
    "max_messages": [1000],
    "max_bytes": ["10M"],
    "overflow": ["dead-letter"],
    "dedup_window": ["1h"],
    "backoff": ["100ms"],
    "backoff_max": ["500ms"],
    "expired": ["drop"],
    "group_limit": [1, 1, 3],
    "max_leased": [2, 10],
    "rate": ["50/s"],
}
POLICY = {
    "retries": [0, 1, 2],
    "attempts": [1, 1, 2, 10],
    "retry_on": [OSError, KeyError],
    "backoff": ["20ms"],
    "backoff_max": ["50ms"],
    "time_limit": ["10m"],
    "soft_limit": ["9m"],
    "keep": [0, "2h"],
}
TASK = POLICY | {"priority": [3], "ttl": ["1h"], "on_failure": [True]}
CALL = {
    "priority": [0, 7],
    "ttl": ["2h"],
    "keep": [0, "3h"],
    "delay": [0.05, 0.7],
    "at": [0.5],
    "group": [True],
    "dedup": [True],
    "unique": [True],
    "time_limit": ["8m"],
    "headers": [{"tenant": "ada"}],
}
BESIDE_RETRY = {"retries": [1, 2], "backoff": ["20ms"]}  # a second chance for these options
DJANGO_CALL = {"priority": [-100, 50], "run_after": [0.5]}

NOT_DRAWN = {
    "pool": {
        "messages": "a pool serves the queues of its round",
        "function": "it is always the app",
        "setup": "it runs before any job",
        "burst": "such a pool exits before delayed jobs are due",
        "reload": "it is a deploy that a file's change starts",
        "history_size": "no round comes near the smallest size",
        "client_for": "it only chooses the cluster",
    },
    "queue": {"paused": "no job would run"},
    "task": {"queue": "each task gets one of its round's queues"},
    "call": {"queue": "each call uses its task's queue"},
    "django": {
        "modules": "it only allows imports",
        "on_commit": "it is on by default, and the calls differ in their transactions",
        "timeout": "workers use the timeout of their pool",
    },
}

_POOL_DEFAULTS = {"processes": 1, "lease_s": 120, "grace_s": 120}
_QUEUE_DEFAULTS = {"backoff": "20ms", "backoff_max": "1s", "delivery_limit": 5000}


class Action(NamedTuple):
    """A statement of a task. `verb` names a method of application.Script."""

    verb: str
    failures: int
    has_gate: bool  # a disturbance can happen in the middle of it
    requests: tuple[str, ...] = ()  # of RETRY_KINDS; each is raised once, before the failures
    caller: str = "task"  # or one of DJANGO_CALLERS, which then calls the method
    reports: str = "never"  # of REPORTS


class Series(NamedTuple):
    """A task, and the calls that are made of it one after another."""

    name: str
    queue: str
    is_django: bool
    is_async: bool
    in_older_code: str  # "same", "missing" or "fewer parameters"
    task_options: dict
    call_options: dict
    actions: list[Action]
    paths: list[str]  # each is the argument of one call
    transaction: str  # "none", "one for each" or "one for all"
    has_rollback: bool  # a further call is rolled back, with "one for all" to a savepoint
    theme: str | None = None  # of THEMES

    @property
    def is_refused(self):
        """Whether its task breaks a rule of workflows, so that each job becomes a dead letter."""
        return self.theme in ("changed gather", "enqueue before a wait")

    @property
    def may_expire(self):
        return self.call_options.get("ttl") == SHORT_TTL_S


class Round(NamedTuple):
    disturbance: str
    pool: dict
    queues: dict[str, dict]
    series: list[Series]


def draw(seed, round_count, series_per_round):
    """Return the rounds of a plan. The disturbances take turns."""
    chance = random.Random(seed)
    rounds = []
    for number in range(round_count):
        disturbance = DISTURBANCES[number % len(DISTURBANCES)]
        queues = {
            f"shop/{number}{letter}": _QUEUE_DEFAULTS | _options(chance, QUEUE) for letter in "ab"
        }
        series = [
            _series(chance, f"task_{number}_{place}", chance.choice(list(queues)))
            for place in range(series_per_round)
        ]
        pool = _POOL_DEFAULTS | _options(chance, POOL, share=0.6)
        rounds.append(Round(disturbance, pool, queues, series))
    for name, values in NEWER_POOL.items():
        for round in rounds:
            round.pool.update(_options(chance, {name: values}, share=0.5))
    for round in rounds:
        for series in round.series:
            series.actions[:] = [_varied(chance, series, action) for action in series.actions]
    _add_themes(chance, rounds, count=max(series_per_round // 4, 1))
    for round in rounds:
        for series in round.series:
            series.actions[:] = [
                action._replace(reports=chance.choice(REPORTS)) for action in series.actions
            ]
    return rounds


def _add_themes(chance, rounds, count):
    """Add the series of `count` themes to each round."""
    themes = itertools.cycle(chance.sample(THEMES, len(THEMES)))
    for number, round in enumerate(rounds):
        for theme in itertools.islice(themes, count):
            queue = chance.choice(list(round.queues))
            for _ in range(2 if theme == "shared dedup ids" else 1):
                name = f"task_{number}_{len(round.series)}"
                round.series.append(_themed_series(chance, name, queue, theme))


def _themed_series(chance, name, queue, theme):
    option = {"shared dedup ids": "dedup", "changing unique calls": "unique"}.get(theme)
    while True:
        series = _series(chance, name, queue)._replace(theme=theme)
        has_option = option is None or option in series.call_options
        if has_option and not series.may_expire and series.actions[0].verb != "generated":
            break
    if theme == "shared dedup ids":
        return series

    def actions(*verbs):
        return [Action(verb, 0, chance.random() < 0.6) for verb in verbs]

    if theme == "changing unique calls":
        paths = [f"{name}.{call}" for call in (0, 1, 0, chance.randint(0, 2))]
        return series._replace(actions=actions("effect"), paths=paths)
    verbs = {
        "reordered gather": ["reordered_gather", "step"],
        "changed gather": ["changed_gather"],
        "enqueue before a wait": ["enqueue", chance.choice(["sleep", "reordered_gather"])],
        "enqueue after a wait": [chance.choice(["sleep", "reordered_gather"]), "enqueue"],
    }[theme]
    return series._replace(actions=actions(*verbs))


def _options(chance, table, share=0.4):
    return {
        name: chance.choice(values) for name, values in table.items() if chance.random() < share
    }


def _series(chance, name, queue):
    is_django = chance.random() < 0.3
    transaction = chance.choice(["none", "one for each", "one for all"])
    if is_django:
        task_options, call_options = _options(chance, POLICY), _options(chance, DJANGO_CALL)
    else:
        task_options, call_options = _options(chance, TASK), _call_options(chance, transaction)

    kind = chance.choice(["plain", "plain", "steps", "steps", "short ttl", "generated"])
    if kind == "short ttl" and not is_django:
        call_options["ttl"] = SHORT_TTL_S
        actions = [Action("step", 0, True), Action("step", 0, False)]
    else:
        actions = _actions(chance, kind, task_options)

    suffix = ".g" if kind == "generated" else ""
    return Series(
        name,
        queue,
        is_django,
        is_async=chance.random() < 0.5 or kind == "generated",
        in_older_code=chance.choice(["same", "missing", "fewer parameters"]),
        task_options=task_options,
        call_options=call_options,
        actions=actions,
        paths=[f"{name}.{call}{suffix}" for call in range(chance.randint(1, 4))],
        transaction=transaction,
        has_rollback=transaction != "none" and chance.random() < 0.3,
    )


def _varied(chance, series, action):
    """Return the action, perhaps with Retry exceptions, and below Django's code."""
    if action.verb in ("generated", "sleep", "then") or series.may_expire:
        return action
    # A deploy uses one of a workflow's attempts, so Retry could bring it to its limit in one run.
    could_reach_limit = "step" in action.verb and "attempts" in series.task_options
    if not could_reach_limit and chance.random() < 0.5:
        requests = tuple(chance.choices(RETRY_KINDS, k=chance.randint(1, 3)))
        action = action._replace(requests=requests, failures=chance.choice([action.failures, 1]))
        for name, value in _options(chance, BESIDE_RETRY, share=0.6).items():
            series.task_options.setdefault(name, value)
    if not series.is_async and chance.random() < 0.5:
        action = action._replace(caller=chance.choice(DJANGO_CALLERS))
    return action


def _call_options(chance, transaction):
    """Leave out the combinations that raftnet refuses."""
    options = _options(chance, CALL)
    if "delay" in options:
        options.pop("at", None)
    if "dedup" in options or transaction != "none":
        options.pop("unique", None)
    if transaction != "none":
        options.pop("dedup", None)
    return options


def _actions(chance, kind, task_options):
    if kind == "generated":
        return [Action("generated", 0, True)]
    failures = [0, 0, 0, 1, 2]
    if kind == "plain":
        verbs = [chance.choice(["effect", "effect", "thread", "enqueue"])]
    else:
        verbs = chance.choices(["step", "step", "sleep", "enqueue_step"], k=chance.randint(2, 4))
        if task_options.get("attempts") == 2:  # leaving at a deploy uses one
            failures = [0]
    if chance.random() < 0.4:
        verbs.append("then")
    return [Action(verb, chance.choice(failures), chance.random() < 0.6) for verb in verbs]
