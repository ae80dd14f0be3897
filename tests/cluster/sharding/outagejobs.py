"""The jobs of long_isolation.py and test_pools.py.

Those of the long test print a line when they start. They use `message.client` only for the shards
that the file in HEALTHY_VARIABLE lists, because a call to a shard that is away blocks the worker.
"""

import asyncio
import json
import os
import time
from pathlib import Path

HEALTHY_VARIABLE = "RAFTNET_TESTS_HEALTHY"
EXIT = "exit"  # the beginning of a message that ends its worker
JOB_S = 2.0
LEASE_S = 6.0


def _begin(message):
    print(json.dumps([message.queue, message.text, os.getpid(), time.monotonic()]))
    for shard in Path(os.environ[HEALTHY_VARIABLE]).read_text("ascii").split():
        message.client.kv_put(f"app{shard}/newest-job", message.text)


def plain(message):
    _begin(message)
    if message.text.startswith(EXIT):
        message.ack()
        os._exit(0)
    time.sleep(JOB_S)


async def short(message):
    await asyncio.to_thread(_begin, message)
    await asyncio.sleep(JOB_S)


async def long(message):
    """Outlast the lease."""
    await asyncio.to_thread(_begin, message)
    await asyncio.sleep(LEASE_S + JOB_S)


def put_key(message):
    message.client.kv_put(message.text, str(os.getpid()))


async def gated(message):
    """Wait until the file exists that the message names, if any."""
    if message.text:
        Path(f"{message.text}.started.{message.id}").touch()
        while not await asyncio.to_thread(os.path.exists, message.text):
            await asyncio.sleep(0.01)
