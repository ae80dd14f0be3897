"""`skip_missed`: a worker acknowledges the outdated ticks of a schedule without running them.

In a busy queue, every tick may be outdated when its turn comes. So the first skip stores the newest
tick in the key `QUEUE/ticks/DIGEST`, and that tick runs even if further ones have followed it.
"""

import contextlib
import logging

from raftnet.client import RefusedError
from raftnet.client.core.logs import NAME
from raftnet.client.storedschedules import stored_schedule
from raftnet.tasks.calls import dumps
from raftnet.tasks.checkpoints import DAY_S, Checkpoints
from raftnet.tasks.keys import digest

FIELD = "raftnet_skip_missed"       # the schedule's name


def skip_if_outdated(store: Checkpoints, name: str, tick: int) -> None:
    """A workflow that has stored something always continues."""
    message, client = store.message, store.message.client
    key = f"{message.queue}/ticks/{digest(dumps(name))}"
    with store.guarded():
        if (item := client.kv_get(key)) is not None:
            newest = item.json()
        else:
            newest = found.last_s if (found := stored_schedule(client, message.queue, name)) else 0
        if tick >= newest or store.entries:
            if item is not None:
                store.request([{"delete": key}])
            return
        if item is None:
            with contextlib.suppress(RefusedError):     # skipping must work with full memory
                client.execute([{"put": key, "json": newest, "ttl": DAY_S}])
        store.request([{"ack": message}])
    logging.getLogger(NAME).info("skipped, because the schedule has a newer tick")
