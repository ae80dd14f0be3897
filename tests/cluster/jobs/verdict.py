"""The checks of long_crash.py. Each function returns a line for each problem that it finds."""

from collections import Counter
from itertools import pairwise


def group_problems(queue, published, results):
    """Compare a queue's results with the published messages. Both are lists of (group, number),
    and the numbers of each group were published in ascending order."""
    problems = _count_problems(f"{queue}: message", published, results)
    last = {}
    for group, number in results:
        if number < last.get(group, number):
            problems.append(f"{queue}: in group {group}, {number} came after {last[group]}")
        last[group] = number
    return problems


def job_problems(expected, results, key_writes):
    """Compare the results of jobs with the expected ones; both are dicts by job id. A job's key is
    written twice: when it is submitted, and when it is done."""
    problems = [
        f"job {job_id} has the result {results.get(job_id)!r}, not {value!r}"
        for job_id, value in expected.items()
        if results.get(job_id) != value
    ]
    if key_writes != 2 * len(expected):
        problems.append(f"the keys of {len(expected)} jobs were written {key_writes} times")
    return problems


def tick_problems(ticks, first, last, every_s=1):
    """Check the ticks of one schedule, in Unix seconds. They must cover `first` to `last`."""
    expected = range(min([first, *ticks]), max([last, *ticks]) + 1, every_s)
    return _count_problems("tick", expected, ticks) + [
        f"tick {after} came after {before}" for before, after in pairwise(ticks) if after < before
    ]


def _count_problems(noun, expected, found):
    expected, found = Counter(expected), Counter(found)
    return [
        f"{noun} {each} is there {found[each]} times instead of {expected[each]}"
        for each in expected | found
        if found[each] != expected[each]
    ]
