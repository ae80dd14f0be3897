"""The jobs of long_speed.py. Each prints the time at which it started."""

import asyncio
import time

WAIT_S = 0.1


def note(_):
    """Do nothing else."""
    print(time.time())


async def wait(message):
    """Wait as for a reply from a server."""
    note(message)
    await asyncio.sleep(WAIT_S)
