"""Judges whether a key of a job that has succeeded outlives the job's keep time."""

from raftnet.client.values.checks import milliseconds
from tests.tasks.combined import world
from tests.tasks.combined.application import ROUNDS
from tests.tasks.generated import verdict as generated

_LEFT_BY_RELEASE = ("progress", "unstarted")  # a pool of 0.4.0 keeps these for a day or more
_RUNNING_REPORT_MS = 10_000  # the shortest life of a value, if an outage has hit its deletion
_SERIES = {path: series for round in ROUNDS for series in round.series for path in series.paths}


class KeepTimes:
    """The jobs of a finished run. `attempts` has the lines of the pools' logs."""

    def __init__(self, run, attempts):
        self._run = run
        self._paths = {line["id"]: line["path"] for line in run.journal}
        self._succeeded = {attempt["id"] for attempt in attempts if attempt["outcome"] == "done"}
        self._now_ms = _cluster_time_ms(run.client)

    def is_outlived_by(self, key, kind, id):
        if id not in self._succeeded or (self._run.release and kind in _LEFT_BY_RELEASE):
            return False
        if kind == "jobs" and self._is_needed_by_parent(id):
            return False
        item = self._run.client.kv_get(key)
        if item is None:
            return False
        keep_ms = milliseconds(self._keep(self._paths.get(id, "")), "keep")
        if kind == "progress" and self._run.is_disturbed:
            keep_ms = max(keep_ms, _RUNNING_REPORT_MS)
        return not item.expires_ms or item.expires_ms > self._now_ms + keep_ms

    def _keep(self, path):
        if path in _SERIES:
            series = _SERIES[path]
            options = series.task_options | series.call_options
            return options.get("keep", "1d" if series.is_django else "1h")
        if world.CHILD in path or world.root_of(path):
            return 0  # a parent deletes a child's result, and a generated follow-up keeps none
        return "1h"

    def _is_needed_by_parent(self, id):
        """Whether this is the child of a dead letter, which needs its result after a redrive."""
        path = self._paths.get(id, "")
        if world.CHILD in path:
            return self._run.ids[path.partition("/")[0]] not in self._succeeded
        root = world.root_of(path)
        if root in (None, path):
            return False
        journal = [line for line in self._run.journal if world.root_of(line["path"]) == root]
        _, keys = generated.may_be_left(world.expected(root), journal)
        return ("jobs", id) in keys


def _cluster_time_ms(client):
    """Return the time by the clock of the keys' expiry."""
    client.kv_put("shop/clock", "", ttl_s=3600)
    now_ms = client.kv_get("shop/clock").expires_ms - 3_600_000
    del client.kv["shop/clock"]
    return now_ms
