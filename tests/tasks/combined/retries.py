"""Judges the retries of one job by the rules of the manual, without a second run."""

from collections import Counter

from raftnet import VERSION
from raftnet.client.values.checks import milliseconds

_JITTER = 1.25


class Retries:
    """The attempts of one job that have raised a Retry or an exception."""

    def __init__(self, series, queue_settings, journal, path):
        self._options = series.task_options
        self._queue_settings = queue_settings
        self._limit = self._options.get("retries")
        if self._limit is None and series.is_django and "attempts" not in self._options:
            self._limit = 0
        self._is_refused = series.is_refused
        self._versions = {line["version"] for line in journal if line["path"] == path}
        self._lines = [
            line
            for line in journal
            if line["path"] == path and line["event"] in ("retry", "failure")
        ]

    @property
    def has_met_release(self):
        """Whether the task breaks a rule of workflows, but has run in a pool that allows that."""
        return self._is_refused and self._versions != {VERSION}

    def problems(self, is_dead, log):
        """Yield the broken rules. `log` has the pools' lines about its retries, by attempt."""
        if self._is_refused:
            if not (is_dead or self.has_met_release):
                yield "it has broken a rule of workflows, but is not a dead letter"
            return
        must_die = False
        used = Counter()  # by action, because each stored step starts the count again
        for count, line in enumerate(self._lines, 1):
            if must_die:
                yield f"it ran again after its last retry, in attempt {line['attempt']}"
            must_die = count == self._options.get("attempts")
            if line["event"] == "failure":
                used[line["name"]] += 1
                must_die = must_die or self._is_final(used[line["name"]])
                if not must_die and line["attempt"] in log:
                    yield from self._check_backoff(line, used[line["name"]], log[line["attempt"]])
        if is_dead != must_die:
            events = [line["event"] for line in self._lines]
            yield f"it is {'' if is_dead else 'not '}a dead letter after {events}"

    def _is_final(self, failures):
        if self._options.get("retry_on", OSError) is not OSError:
            return True
        return self._limit is not None and failures > self._limit

    def _check_backoff(self, line, failures, logged):
        if "backoff" in self._options:
            first = self._options["backoff"]
        elif self._limit and "backoff_max" not in self._options:
            first = self._queue_settings["backoff"]
        else:
            return  # a Retry may lengthen this backoff, or it is always at its maximum
        longest_ms = milliseconds(first, "backoff") * 2 ** (failures - 1) * _JITTER
        if round(logged["retry_in_s"] * 1000) > longest_ms:
            yield f"its backoff after failure {failures} was {logged['retry_in_s']} s"
