"""The rows of tools/wide.py beside the last release and etcd, with their limits.

.ci/measure wide                                            installs etcd, Celery and Django
python3 -m tests.tools.long_wide --loads keys --pairs 3     takes the options of wide.py
"""

import os
import statistics
import tempfile

from tests.support import timelimits
from tests.support.releases import LAST_RELEASE, VERSION_0_4_0, unpack
from tools import wide
from tools.benchmarks.uses.pairs import ratios_of
from tools.benchmarks.uses.queues import ENQUEUE_OPTIONS

SLOWER_MAX = 1.05
# Other limits on a row's time, as a multiple of the release's.
LIMITS = {"lock: 1 contending": 1 / 0.9}
if LAST_RELEASE is VERSION_0_4_0:
    LIMITS |= {
        "start: raftnet enqueue": 0.65,
        "start: raftnet status": 0.65,
        "bulk: 10,000 finished results": 0.1,
        # It takes three requests instead of one, so that a cancellation loses no message.
        "asyncio: a waiting dequeue and its enqueue": 3,
        # It formats the call of each message. The release finds no call at all.
        "search: a call without a rare word": 5,
    }
    # The release has these options only in enqueue_batch, so these rows are compared with that.
    LIMITS |= {f"bulk: enqueue_many, {name}": 2 for name in ("priority", "delay", "ttl", "dedup")}
# A row, another row of this checkout, and the largest ratio of their times.
BULK_LIMITS = [
    ("keys: kv.update", "keys: transactions of 1,000 puts", 1.5),
    *(
        (f"bulk: enqueue_many, {name}", f"bulk: enqueue_batch, {name}", 2)
        for name in ENQUEUE_OPTIONS
    ),
]
BESIDE_ETCD = "lock beside etcd"
CROWDED = (f"{BESIDE_ETCD}: 32 contending", f"{BESIDE_ETCD}: 128 contending")


def judge_against_release(name, row):
    ratio = statistics.median(row.ratios("wall_s"))
    timelimits.at_most(f"{name}, time relative to the release", ratio, LIMITS.get(name, SLOWER_MAX))


def judge_crowded_lock(name, row):
    turns = 1 / statistics.median(row.ratios("wall_s"))
    timelimits.at_least(f"{name}, turns relative to etcd", turns, 1)
    waits = statistics.median(run["longest_wait_s"] / run["median_wait_s"] for run in row.own)
    timelimits.at_most(f"{name}, longest wait relative to the median", waits, 3)


def judge(rows):
    for name, row in rows.items():
        if name in CROWDED:
            judge_crowded_lock(name, row)
        elif not name.startswith(BESIDE_ETCD):
            judge_against_release(name, row)
    for name, base, limit in BULK_LIMITS:
        if name in rows:
            ratio = statistics.median(ratios_of(rows[name].own, rows[base].own, "wall_s"))
            timelimits.at_most(f"{name}, time relative to {base}", ratio, limit)


def main():
    options = wide.options_parser(needs_checkout=False).parse_args()
    os.environ.setdefault(timelimits.VARIABLE, "/dev/stdout")
    with tempfile.TemporaryDirectory() as folder:
        if options.against is None:
            unpack(LAST_RELEASE, folder)
            options.against = folder
        judge(wide.print_table(options))


if __name__ == "__main__":
    main()
