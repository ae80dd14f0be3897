"""Collects the facts about a run, and compares those of two runs."""

import itertools
import json
import re
from collections import Counter, defaultdict

from tests.tasks.combined import keeptimes, world
from tests.tasks.combined.application import ROUNDS
from tests.tasks.combined.calling import ROLLED_BACK
from tests.tasks.combined.retries import Retries
from tests.tasks.generated import verdict as generated

_KEY = re.compile(r"shop(?:/parts|/\d+[ab])?/(?P<kind>[^/]+)/(?P<id>[^/]+).*")
# These keys depend on the disturbances themselves, so the two runs may differ in them.
_IGNORED_KINDS = {
    "raftnet.pools",
    "raftnet.history",
    "tracebacks",
    "awaited",
    "unstarted",
    "stopped",
    "progress",
}
_SERIES = {series.name: (round, series) for round in ROUNDS for series in round.series}


class Facts:
    """All that a finished run has done and left behind."""

    def __init__(self, run):
        self.by_path = defaultdict(Counter)
        self.problems = []
        self._run = run
        self._attempts = [attempt for pool in run.pools for attempt in pool.jobs()]
        self._paths = {line["id"]: line["path"] for line in run.journal}
        self._paths |= {id: path for path, id in run.ids.items()}
        started = {line["path"] for line in run.journal}
        self.expired = {
            path
            for _, series in _SERIES.values()
            if series.may_expire
            for path in series.paths
            if path not in started
        }
        self.met_release = set()  # the paths whose outcome depends on their pools' versions
        self._add_effects()
        self._add_messages()
        self._add_keys()
        if ROLLED_BACK in started:
            self.problems.append("a call that was rolled back has run")
        for round, series in _SERIES.values():
            self._add_outcomes(series)
            self._check_merges(series)
            self._check_order(round, series)
            self._check_retries(round, series)
        self._check_cleanups()
        self.problems += [
            f"{line['path']} has gathered {line['results']}"
            for line in run.journal
            if line["event"] == "wrong results" and line["path"] not in self.met_release
        ]

    def _add_effects(self):
        for line in self._run.journal:
            if line["event"] == "effect":
                self.by_path[line["path"]][f"effect {line['name']} {line['headers']}"] += 1
        for attempt in self._attempts:
            if attempt["task"].startswith("raftnet.") and attempt["outcome"] == "done":
                # Each uses the rate and the room of its queue.
                self.by_path["raftnet's own jobs"][attempt["task"]] += 1

    def _add_messages(self):
        client = self._run.client
        for queue, _ in client.queues():
            for message in client.queue(queue).inspect(10_000, state="all")[1]:
                path = str(json.loads(message.message)["args"][0])
                self._paths[message.id] = path
                fact = "dead letter" if message.origin else f"message left {message.state}"
                self.by_path[path][fact] += 1

    def _add_keys(self):
        keep_times = keeptimes.KeepTimes(self._run, self._attempts)
        for key in self._run.client.kv:
            kind, id = _KEY.fullmatch(key).groups()
            if kind == "unique":
                id = self._run.client.kv[key].split()[-1]
            path = self._paths.get(int(id)) if id.isdigit() else key
            if id.isdigit() and keep_times.is_outlived_by(key, kind, int(id)):
                self.problems.append(f"{key} outlives its keep time: {path}{_circumstances(path)}")
            if kind == "held":
                self.problems.append(f"a commit or a rollback has left the marker {key}")
            elif kind == "jobs" and world.CHILD in str(path):
                continue  # a parent that has become a dead letter may not have read it yet
            elif kind in ("steps", "events") and self.by_path[path]["dead letter"]:
                continue  # a redrive needs them
            elif kind == "steps":
                self.problems.append(f"{path} has left the key {key}")
            elif kind not in _IGNORED_KINDS and path is not None:
                self.by_path[path][f"key left: {kind}"] += 1

    def _add_outcomes(self, series):
        for path in series.paths:
            state, data = self._run.client.queue(series.queue).job(self._run.ids[path]).outcome(0)
            result = json.loads(data) if state == "done" else None
            self.by_path[path][f"{state} {json.dumps(result, sort_keys=True)}"] += 1
            if series.is_refused and state == "failed":
                self._check_refusal(series, path, data)
            if world.root_of(path) and state != "unknown":
                journal = [
                    line for line in self._run.journal if world.root_of(line["path"]) == path
                ]
                self.problems += generated.of_effects(
                    world.expected(path), journal, result[0] if result else Exception(data)
                )

    def _check_merges(self, series):
        """A call has a job of its own, unless it repeats the previous call with dedup or unique."""
        jobs = [call for call, _ in itertools.groupby(self._run.calls[series.name])]
        wanted_paths = [path for path, _ in itertools.groupby(series.paths)]
        if [path for path, _ in jobs] != wanted_paths or len(set(jobs)) != len(jobs):
            self.problems.append(f"the calls {series.paths} have made the jobs {jobs}")
        started = {(line["path"], line["id"]) for line in self._run.journal}
        for path, id in set(jobs) - started:
            if path not in self.expired:
                self.problems.append(f"job {id} has not run {path}{_circumstances(path)}")

    def _check_order(self, round, series):
        has_group = series.call_options.keys() & {"group", "unique"}
        if has_group and round.queues[series.queue].get("group_limit", 1) == 1:
            runs = [
                line["id"]
                for line in self._run.journal
                if line["event"] == "run" and line["path"] in series.paths
            ]
            if runs != sorted(runs):
                self.problems.append(f"the group {series.name} ran in the order {runs}")

    def _check_retries(self, round, series):
        if series.actions[0].verb == "generated":
            return
        for path in set(series.paths) - self.expired:
            retries = Retries(series, round.queues[series.queue], self._run.journal, path)
            if retries.has_met_release:
                self.met_release.add(path)
            log = {
                attempt["attempt"]: attempt
                for attempt in self._attempts
                if attempt["id"] == self._run.ids[path] and attempt["outcome"] == "retry"
                if "flaky" in attempt["reason"]  # a failed start has the same attempt number
            }
            is_dead = bool(self.by_path[path]["dead letter"])
            self.problems += [
                f"{path}: {problem}{_circumstances(path)}"
                for problem in retries.problems(is_dead, log)
            ]

    def _check_refusal(self, series, path, data):
        remedy = b"from a step" if series.theme == "changed gather" else b"again after this wait"
        if remedy not in data:
            self.problems.append(f"{path} has failed with {data}{_circumstances(path)}")

    def _check_cleanups(self):
        for path in self._paths.values():
            if path.startswith("neighbour django"):
                events = [line["event"] for line in self._run.journal if line["path"] == path]
                if events != ["run", "cleanup"]:
                    self.problems.append(f"{path} has recorded {events} at its cancel")


def problems(calm, disturbed):
    """Yield the faults of either run, and the differences between them."""
    yield from (f"undisturbed: {problem}" for problem in calm.problems)
    yield from (f"disturbed: {problem}" for problem in disturbed.problems)
    excused = calm.expired | disturbed.expired | {None}
    met_release = calm.met_release | disturbed.met_release
    if met_release:
        excused.add("raftnet's own jobs")  # which include calls of on_failure
    for path in sorted((calm.by_path.keys() | disturbed.by_path.keys()) - excused):
        if path.partition("/")[0] in met_release:  # such a job, or one of its follow-ups
            continue
        lost = calm.by_path[path] - disturbed.by_path[path]
        extra = disturbed.by_path[path] - calm.by_path[path]
        if (lost or extra) and not path.startswith("neighbour"):
            yield f"{path}: lost {dict(lost)}, extra {dict(extra)}{_circumstances(path)}"


def _circumstances(path):
    if (name := str(path).partition(".")[0]) not in _SERIES:
        return ""
    round, series = _SERIES[name]
    return f"\n    {round.disturbance}: {round.pool} {round.queues[series.queue]} {series}"
