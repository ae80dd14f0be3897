"""A healthy cluster stays green with tasks, Celery, a schedule, a pause and sleeping workflows.

    python -m tests.web.dashboard.long_healthy [--seconds 600]

It needs Celery. The exit status is 1 if the dashboard's headline is ever not green.
"""

import argparse
import json
import subprocess
import sys
import time
import urllib.request
from contextlib import ExitStack

from raftnet.client import Client
from tests.celery.project import LIMIT_S, Project, url_of
from tests.celery.shop import add
from tests.support import launch
from tests.support.steadyleader import STEADY_LEADER
from tests.workers.activity import shop
from tools.processes import ROOT, LocalCluster


def start_work(stack, cluster):
    """Start the workers, and fill the queues."""
    project = stack.enter_context(Project(url_of(cluster)))
    project.start_worker("--task-events")  # which nobody reads, so they expire
    pool = stack.enter_context(
        subprocess.Popen(
            launch.command(
                cluster.addresses,
                "work",
                "tests.workers.activity.shop:app",
                "--processes",
                1,
                "--history",
                "1h",
                "--quiet",
            ),
            cwd=ROOT,
            stdin=subprocess.DEVNULL,
        )
    )
    stack.callback(pool.kill)
    client = stack.enter_context(Client(cluster.addresses, LIMIT_S))
    shop.app._task_set.attach(client)
    for customer in range(20):
        shop.remind.enqueue(str(customer))
    client.queue("shop").schedule("tick", json={"task": "resize", "args": [0]}, every_s=2, ttl_s=30)
    paused = client.queue("newsletter")
    paused.pause()
    paused.enqueue_many(["issue"] * 50)


def moments(address):
    """Yield the dashboard's moments. The stream sends only the fields that have changed."""
    moment = {}
    with urllib.request.urlopen(f"http://{address}/page/stream", timeout=LIMIT_S) as stream:
        for line in stream:
            if line.startswith(b"data:"):
                moment |= json.loads(line.removeprefix(b"data:"))
                yield moment


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--seconds", type=float, default=600)
    seconds = parser.parse_args().seconds
    with ExitStack() as stack:
        cluster = stack.enter_context(LocalCluster(3, arguments=STEADY_LEADER)).start()
        start_work(stack, cluster)
        assert add.delay(1, 2).get(LIMIT_S) == 3
        assert shop.resize.enqueue(0).result(LIMIT_S) == "resized"
        web = stack.enter_context(launch.Web(cluster)).start()
        end = time.monotonic() + seconds
        for count, moment in enumerate(moments(web.address), 1):
            headline, *notes = moment["findings"]
            if headline["level"] != "well":
                print(f"moment {count} is not green: {headline}")
                return 1
            is_complete = moment["has_celery"] and "paused" in [note["kind"] for note in notes]
            if is_complete and time.monotonic() > end:
                print(f"{count} moments in {seconds:g} s were green; totals: {moment['totals']}")
                return 0
            assert time.monotonic() < end + LIMIT_S, "the dashboard misses Celery or the pause"
            add.delay(count, 1)
            shop.resize.enqueue(0.05)
    return 1


if __name__ == "__main__":
    sys.exit(main())
