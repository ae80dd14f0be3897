"""The checks of long_crash.py on the journal. None depends on the timing of the run.

A step's call returns a token of its own, so its result tells which delivery has stored it. A worker
whose lease has ended may still call the step, but its delivery number is lower than that one.
"""

from collections import defaultdict

from tests.tasks.crashtasks import SLEEP_S, children_of, is_flow, steps_of

_ROUNDING_S = 0.002


def problems(journal, results):
    """Return the problems of a run. `results` has the result of each workflow, by its path."""
    events = defaultdict(list)
    for line in journal:
        events[line["event"], line["path"], line.get("step")].append(line)
    found = []
    for path, result in results.items():
        if result != (expected := _check_job(events, path, found)):
            found.append(f"workflow {path} returned {result}, not {expected}")
    return found


def _check_job(events, path, found):
    """Add the problems of a job and of all that it has enqueued, and return its right result."""
    _check_once(events, path, found)
    tokens = [_check_step(events, path, name, found) for name in steps_of(path)]
    if is_flow(path):
        _check_once(events, f"{path}!", found)
        if any(line["token"] != tokens[-1] for line in events["run", f"{path}!", None]):
            found.append(f"the follow-up of {path} has a wrong argument")
        if any(line["after_s"] < SLEEP_S - _ROUNDING_S for line in events["awake", path, None]):
            found.append(f"job {path} has not slept long enough")
    return {
        "path": path,
        "tokens": tokens,
        "parts": [_check_job(events, child, found) for child in children_of(path)],
    }


def _check_once(events, path, found):
    ids = {line["id"] for line in events["run", path, None]}
    if len(ids) != 1:
        found.append(f"job {path} was enqueued {len(ids)} times")


def _check_step(events, path, name, found):
    """Add the problems of a step, and return its stored token."""
    tokens = {line["token"] for line in events["result", path, name]}
    if len(tokens) != 1:
        found.append(f"the step {name} of {path} has {'several' if tokens else 'no'} results")
        return None
    (token,), calls = tokens, events["call", path, name]
    (stored_by,) = (line["delivery"] for line in calls if line["token"] == token)
    if any(line["delivery"] >= stored_by and line["token"] != token for line in calls):
        found.append(f"the step {name} of {path} ran again after it was stored")
    return token
