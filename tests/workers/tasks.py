"""What the workers of test_pool.py do: the first word of a message says it."""

import asyncio
import ctypes
import os
import signal
import sys
import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

    from raftnet import LeasedMessage


def work(message: LeasedMessage) -> None:
    """Each word once, or to the end."""
    word, _, more = message.text.partition(" ")
    if word == "fail":
        raise ValueError(more)
    if word == "exit":
        sys.exit(more)
    if word == "die":
        os.kill(os.getpid(), signal.SIGKILL)
    if word == "hold":  # the interpreter's lock, until somebody opens that pipe
        ctypes.PyDLL(None).open(more.encode(), os.O_RDONLY)
    if word == "move":
        message.client.execute([{"ack": message}, {"enqueue": "moved", "messages": [more]}])
    if word == "halves":
        print("first half, ", end="")
    if word in ("wait", "halves", "sleep"):
        message.client.kv[word] = "begun"
    if word in ("wait", "halves"):
        os.close(os.open(more, os.O_RDONLY))
    if word == "sleep":
        time.sleep(float(more))
    print(word, more)


async def later(message: LeasedMessage) -> None:
    """As asyncio has it."""
    await asyncio.sleep(0)
    work(message)


def lazy(message: LeasedMessage) -> Iterator[None]:
    """Nothing of it runs when it is called."""
    yield work(message)
