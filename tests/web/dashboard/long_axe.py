"""`python3 -m tests.web.dashboard.long_axe PATH/axe.min.js`: whether everybody can use the page, as
axe-core finds it (npm, in .ci/run only): every view, in both schemes, wide and narrow. The exit
status is 1 if it finds anything."""

import json
import sys

from raftnet.wire.reservedkeys import OwnKey
from tests.web.dashboard.browser import Browser, Page
from tests.web.dashboard.whole import Whole
from tests.workers.history.records import append, record

_VIEWS = (
    "",
    "queues",
    "queues/jobs",
    "queues/jobs/running",
    "queues/jobs/dead",
    "workers",
    "tasks",
    "queues/jobs/groups",
    "queues/jobs/jobs/1",
    "tasks/orders/order",
    "queues/orders/jobs/{order}",
    "queues/orders/jobs/999",
    "schedules",
    "cluster",
    "log",
    "keys/a%2F/a%2Fb",
)


def _faults(page: Page) -> list[str]:
    """What it finds on the page as it is."""
    found = json.loads(page.run("axe.run().then(found => JSON.stringify(found.violations))"))
    return [
        f"{each['impact']}: {each['help']}: {node['html'][:200]}"
        for each in found
        for node in each["nodes"]
    ]


def main() -> int:
    """Fill a cluster, and look at each view."""
    with open(sys.argv[1], encoding="utf-8") as file:
        script = file.read()
    faults: set[str] = set()
    with Whole(3) as whole, Browser() as browser:
        client = whole.client
        client.queue("jobs").configure(delivery_limit=1)
        client.queue("jobs").enqueue_many(["first", "second", "x" * 5_000])
        client.queue("jobs").lease(3_600)[0].nack(0, reason="it failed")
        client.queue("jobs").lease(3_600)
        jobs = client.queue("jobs")
        jobs.configure(max_leased=1)
        jobs.enqueue_many(["inside", "behind"], group="customer 7")
        jobs.subscribe("jobs")
        jobs.schedule("nightly", "report", cron="0 3 * * *")
        jobs.pause()
        client.kv_put("a/b", "c")
        order = client.queue("orders").enqueue(json={"task": "order"})
        client.kv_put(OwnKey(f"orders/steps/{order}"), json={"receive paid": {"until": None}})
        client.queue("orders").lease(3_600)[0].nack(delay_s=3_600, reason="it failed")
        append(
            client,
            [record(999, task="order", outcome="failed", reason="no such user")],
            queue="orders",
        )
        whole.cluster.nodes[0].kill()
        whole.cluster.leader()
        page = browser.open()
        page.resize(1440, 900, calm=True)  # an animation would change the contrast
        page.go(whole.url)
        page.sees("is unreachable")
        page.run(f"{script}; 0")
        for view in _VIEWS:
            # The page's own listener runs first, so the previous view is gone afterwards.
            page.run(
                "new Promise(done => { addEventListener('hashchange', () => done()); "
                f"location.hash = '#/{view.format(order=order)}'; }})"
            )
            page.wait("document.querySelector('main h1')")
            page.wait("!document.body.innerText.includes('Loading')")
            page.run("document.querySelectorAll('details').forEach(each => each.open = true)")
            for width in (390, 1440):
                for scheme in ("light", "dark"):
                    page.resize(width, 900, scheme, calm=True)
                    faults |= {
                        f"{view or 'overview'}, {width}, {scheme}: {fault}"
                        for fault in _faults(page)
                    }
    for fault in sorted(faults):
        print(fault)
    print(f"{len(_VIEWS)} views in 4 forms: {len(faults)} faults")
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
