"""The verdict of long_chaos.py, from the jobs' own records, the pools' logs and the dead letters.

Rules: no outcome is assumed from timing. A healthy job may hit the time limit on a busy machine,
and an async job may die with its process, but the records must show that this is what happened.
"""

import collections
import json
import re
from dataclasses import dataclass
from datetime import datetime

from raftnet.wire.queueresults import Reason
from tests.workers.chaosjobs import EXIT_STATUS, RETRY_S

TIME_LIMIT_S = 0.5
DELIVERY_LIMIT = 3
BACKOFF_S = 0.05
_UNANSWERED_S = 2.0  # the pool blames all jobs of a process that ignores it for so long
_TIME_LIMIT = "time limit"
_BYSTANDER = "its process was killed because of another job's time limit"
_CRASHES = {
    "exit": f"the worker process exited with status {EXIT_STATUS}",
    "kill": "the worker process was killed by SIGKILL",
}
_REASONS = {
    "succeed": "",
    "reject": "job {} is invalid",
    "retry": "job {} is early",
    "raise": r"ValueError: job {} failed \(tests/workers/chaosjobs\.py:\d+\)",
}


@dataclass
class Run:
    """One call of the function."""

    start: dict  # its record
    action: str
    after: float  # a time before the pool or the worker can have started its timer
    end: str = ""  # the event of its last record: "end", "cancelled" or none
    line: dict | None = None  # of the log, if the run counted as an attempt

    @property
    def is_blamed(self):
        return self.line is not None and self.line.get("reason") == _TIME_LIMIT

    @property
    def had_its_time(self):
        logged = datetime.fromisoformat(self.line["time"]).timestamp() + 0.001  # rounded down
        return logged - self.after >= TIME_LIMIT_S


class Verdict:
    """`jobs` maps (queue, message id) to a Plan. `problems` is empty if all is well."""

    def __init__(self, jobs, records, lines, dead_letters, is_async):
        self.problems = []
        self.counts = collections.Counter()
        self._is_async = is_async
        self._runs = collections.defaultdict(list)  # by job number
        self._processes = collections.defaultdict(list)  # the same runs, by process
        self._read({plan.number: plan for plan in jobs.values()}, records)
        logged = collections.defaultdict(list)
        for line in lines:
            logged[line["queue"], line["id"]].append(line)
        dead = {json.loads(letter.message)["number"]: letter for letter in dead_letters}
        self._expect(
            len(dead) == len(dead_letters) and set(logged) <= set(jobs),
            "a dead letter is duplicated, or a message is unknown",
        )
        for key, plan in jobs.items():
            self._check_job(key[0], plan, logged[key], dead.get(plan.number))
        for runs in self._processes.values():
            self._check_blame(runs)

    def _expect(self, condition, problem, *evidence):
        if not condition:
            self.problems.append("\n    ".join([problem, *map(str, evidence)]))
        return condition

    def _read(self, plans, records):
        latest, running = {}, {}
        for record in records:
            number, process = record["job"], tuple(record["process"])
            if record["event"] == "start":
                run = running[process, number] = Run(
                    record,
                    plans[number].action_of(record["attempt"]),
                    latest.get(process, process[1]),
                )
                self._runs[number].append(run)
                self._processes[process].append(run)
            else:
                running.pop((process, number)).end = record["event"]
            latest[process] = record["time"]

    def _check_job(self, queue, plan, lines, letter):
        runs = self._runs[plan.number]
        for run in runs:
            self._expect(run.start["queue"] == queue, "wrong message.queue", run)
            self._expect(not run.start["survivors"], "a helper ran beside the retry", plan, run)
            self.counts["retries after a helper"] += bool(run.start["helpers"])
        released = [line["attempt"] for line in lines if line.get("reason") == _BYSTANDER]
        self._expect(self._is_async or not released, "a plain job was a bystander", *lines)
        self.counts["attempts not counted"] += len(released)
        counted = sorted(
            (line for line in lines if line.get("reason") != _BYSTANDER),
            key=lambda line: line["attempt"],
        )
        attempts = list(range(1, len(counted) + 1))
        if not self._expect(
            0 < len(counted) <= DELIVERY_LIMIT
            and [line["attempt"] for line in counted] == attempts
            and {run.start["attempt"] for run in runs} <= set(attempts),
            "the log does not have one line for each attempt",
            plan,
            *lines,
            *runs,
        ):
            return
        for attempt, line in enumerate(counted, 1):
            own = [run for run in runs if run.start["attempt"] == attempt]
            self._expect(
                len(own) <= 1 + released.count(attempt), "a run was not logged", plan, *lines, *runs
            )
            if own:
                own[-1].line = line
                self._check_reason(plan, own[-1])
            else:  # only a process that stalled between its report and its first statement
                self._expect(
                    line.get("reason") == _TIME_LIMIT and line["duration_s"] >= TIME_LIMIT_S,
                    "an attempt was counted but never started",
                    plan,
                    line,
                )
            self._check_line(plan, line, is_last=attempt == len(counted))
        self._check_history(plan, counted, letter)

    def _check_reason(self, plan, run):
        """Check that the logged reason is what happened to this run."""
        reason = run.line.get("reason", "")
        if reason == _TIME_LIMIT:  # see _check_blame
            is_right, kind = True, _TIME_LIMIT
        elif run.end == "end" and run.action in _REASONS:
            is_right = re.fullmatch(_REASONS[run.action].format(plan.number), reason)
            kind = run.action
        else:
            is_right = any(
                other.end == "end"
                and reason == _CRASHES.get(other.action)
                and (other is run or self._is_async)
                for other in self._processes[tuple(run.start["process"])]
            )
            kind = run.action if run.end == "end" else "crash of another job"
        self._expect(is_right, "wrong reason", plan, run)
        self.counts[kind] += 1

    def _check_line(self, plan, line, is_last):
        reason, attempt = line.get("reason", ""), line["attempt"]
        is_retry, is_reject, is_error = (
            bool(re.fullmatch(_REASONS[action].format(plan.number), reason))
            for action in ("retry", "reject", "raise")
        )
        outcome = (
            "done"
            if not reason
            else "dead-lettered"
            if is_reject or attempt == DELIVERY_LIMIT
            else "retry"
        )
        # The pool logs no backoff if it cannot read the queue's settings just then.
        delays = (
            [None]
            if outcome != "retry"
            else [RETRY_S]
            if is_retry
            else [BACKOFF_S * 2 ** (attempt - 1), None]
        )
        level = "info" if outcome == "done" or outcome == "retry" and is_retry else "warning"
        self._expect(
            line["outcome"] == outcome and is_last == (outcome != "retry"),
            "wrong outcome",
            plan,
            line,
        )
        self._expect(
            line["level"] == level
            and line.get("retry_in_s") in delays
            and line["duration_s"] >= 0
            and (reason == _TIME_LIMIT or is_error == ("traceback" in line)),
            "wrong log line",
            plan,
            line,
        )

    def _check_history(self, plan, counted, letter):
        is_dead = counted[-1]["outcome"] == "dead-lettered"
        self.counts["dead letters"] += is_dead
        wanted = [
            (
                line["attempt"],
                line.get("reason"),
                Reason.REJECTED
                if line.get("reason") == _REASONS["reject"].format(plan.number)
                else Reason.NACKED,
            )
            for line in counted
            if is_dead
        ]
        found = [
            (event.deliveries, event.text.decode(), event.reason)
            for event in (letter.history if letter else ())
        ]
        self._expect(found == wanted, "the dead letter differs from the log", plan, wanted, letter)

    def _check_blame(self, runs):
        """Check the runs of one process that were stopped with the reason "time limit"."""
        blamed = [run for run in runs if run.is_blamed]
        if self._is_async and any(
            run.line["duration_s"] >= TIME_LIMIT_S + _UNANSWERED_S for run in blamed
        ):
            return
        # A job that blocks the loop may be stopped early, when another job is overdue.
        early = [run for run in blamed if not run.had_its_time]
        self._expect(len(early) <= self._is_async, "stopped before the time limit", *early)
        killed = [run for run in blamed if not run.end]
        self._expect(
            len(killed) == 1 or all(run.action != "block" for run in killed),
            "jobs were blamed for the one that blocked their loop",
            *killed,
        )
