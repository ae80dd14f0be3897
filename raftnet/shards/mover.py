"""The mover: the child process that delivers a shard's parcel (server/moverprocess.py).

A *parcel* holds the queues and keys that a shard is moving to another shard. The mover uses the
ordinary client, and retries until the parcel is gone or its node ends.
"""

import json
import os
import sys
import threading
import time

from raftnet.client.blocking.runner import Runner
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.nodes import Nodes
from raftnet.client.internal.running import perform, router_of
from raftnet.errors import RaftnetError
from raftnet.security.credentials import Credential
from raftnet.shards.moves import deliver

TIMEOUT_S = 8.0  # so that there is an error to show when `why` reports an old parcel
RETRY_S = 0.5


def main() -> None:
    """Deliver a node's parcel. The first line of stdin is JSON with the node's address and the
    credentials. Errors are printed for the node to read, and retried."""
    order = json.loads(sys.stdin.buffer.readline())
    threading.Thread(target=_end_with_parent, daemon=True).start()
    address = order["address"]
    credentials = tuple(Credential(*fields) for fields in order["credentials"])
    endpoint = Endpoint((address,), credentials=credentials)
    runner = Runner(Nodes(endpoint), TIMEOUT_S, resume=None)
    while True:
        try:
            # `deliver` sends the parcel to its target, and then deletes it at the source.
            had_parcel = perform(runner, lambda _: deliver(router_of(runner)))
            if not had_parcel:
                os._exit(0)
        except RaftnetError as error:
            print(error, flush=True)
            time.sleep(RETRY_S)


def _end_with_parent() -> None:
    """Exit when stdin is closed, which happens when the node ends."""
    sys.stdin.buffer.read()
    os._exit(1)


if __name__ == "__main__":
    main()
