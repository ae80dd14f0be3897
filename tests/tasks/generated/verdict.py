"""Compares the journal of a generated workflow with its reference. Each function yields problems.

A line of the journal has an `event`, and the `path`, `id` and `delivery` of its job.
"""

from collections import defaultdict

TOLERANCE_S = 15  # for repeated code, backoffs and faults


def of_effects(reference, journal, result):
    """These checks hold whatever the timing and the faults were."""
    want, got = (
        "failed" if isinstance(each, Exception) else each for each in (reference.result, result)
    )
    if got != want:
        yield f"wrong result: {result!r}, not {want!r}"
    ids = _ids(journal)
    for path in sorted(ids.keys() | reference.states.keys()):
        if len(ids[path]) != (path in reference.states):
            yield f"wrong jobs: {path} was enqueued {len(ids[path])} times"
    calls, results = _by_step(journal, "call"), _by_step(journal, "result")
    for step in sorted(calls.keys() ^ reference.calls.keys()):
        yield f"{'extra' if step in calls else 'missing'} step: {step}"
    for step, seen in results.items():
        if max(each["delivery"] for each in calls[step]) > min(each["delivery"] for each in seen):
            yield f"stored step repeated: {step}"
    for step in _by_step(journal, "leak"):
        yield f"internal exception returned: in {step}"


def of_timing(reference, journal, disturbed):
    """`disturbed` has the deliveries with a fault. Each line has a `time`."""
    raised = _by_step(journal, "raise")
    for step, calls in _by_step(journal, "call").items():
        excused = disturbed | {each["delivery"] for each in raised[step]}
        if sum(each["delivery"] not in excused for each in calls) > 1:
            yield f"healthy step repeated: {step}"
        for call in [calls[0], *(each for each in calls if each["delivery"] not in excused)]:
            if abs(late_s := call["time"] - reference.calls.get(step, call["time"])) > TOLERANCE_S:
                yield f"wrong time: {step} is {late_s:.0f} s late"


def may_be_left(reference, journal):
    """Return the ids of the dead letters, and (kind, id) of the keys that may remain."""
    ids, states = _ids(journal), reference.states
    keys = {
        (kind, id)
        for path, state in states.items()
        if state != "done"
        for id in ids[path]
        for kind in ("steps", "events")
    }
    unread = [child for child, parent in reference.parents.items() if states[parent] != "done"]
    keys |= {("jobs", id) for path in (reference.root, *unread) for id in ids[path]}
    return {id for path, state in states.items() if state == "failed" for id in ids[path]}, keys


def owner_of(key):
    """Return (kind, id) of a key."""
    kind, id = key.removeprefix("shop/").removeprefix("parts/").split("/")[:2]
    return kind, int(id) if id.isdigit() else id


def _ids(journal):
    found = defaultdict(set)
    for line in journal:
        found[line["path"]].add(line["id"])
    return found


def _by_step(journal, event):
    found = defaultdict(list)
    for line in journal:
        if line["event"] == event:
            found[line["step"]].append(line)
    return found
