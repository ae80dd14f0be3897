"""A program that contends for one lock: `contender.py ROOT KIND SERVERS KEY OPTIONS`.

It imports raftnet from the folder ROOT, so it also runs with a release. KIND is "blocking" or
"asyncio". OPTIONS are those of `lock`, as JSON. It reads the steps "acquire", "work" and "release"
from stdin, and prints one line for each. SIGINT interrupts a blocking `acquire`, and cancels an
asynchronous one. The client stays open until stdin ends, so a waiter that gives up must leave the
line by itself.
"""

import asyncio
import functools
import json
import signal
import sys
import time


def say(*words):
    print(time.monotonic(), *words, flush=True)


def report(lock, is_acquired):
    if is_acquired:
        say("acquired", lock.number)
    else:
        say("timed out")


def record_of(lock, key):
    """Return the arguments of a transaction that enqueues the fencing number under the lock."""
    return [{"enqueue": f"{key}/turns", "messages": [str(lock.number)]}], [lock.condition]


def report_held(lock):
    """Print a time at which the lock was certainly held, if it still is."""
    now = time.monotonic()
    if lock.held:
        say("held", lock.number, now)
    else:
        say("not held")


def steps():
    while line := sys.stdin.readline():
        yield from line.split()


def run_blocking(library, servers, key, options):
    with library.Client(servers, timeout_s=3600) as client:
        lock = client.lock(key, **options)
        for step in steps():
            try:
                if step == "acquire":
                    report(lock, lock.acquire())
                elif step == "work":
                    client.execute(*record_of(lock, key))
                    report_held(lock)
                else:
                    lock.release()
                    say("released")
            except KeyboardInterrupt:
                say("interrupted")
            except library.RaftnetError as error:
                say(f"{type(error).__name__}: {error}")


async def run_asyncio(library, servers, key, options):
    loop = asyncio.get_running_loop()
    next_step = functools.partial(next, steps(), None)
    async with library.AsyncClient(servers, timeout_s=3600) as client:
        lock = client.lock(key, **options)
        while step := await asyncio.to_thread(next_step):
            try:
                if step == "acquire":
                    acquiring = asyncio.create_task(lock.acquire())
                    loop.add_signal_handler(signal.SIGINT, acquiring.cancel)
                    report(lock, await acquiring)
                elif step == "work":
                    await client.execute(*record_of(lock, key))
                    report_held(lock)
                else:
                    await lock.release()
                    say("released")
            except asyncio.CancelledError:
                say("interrupted")
            except library.RaftnetError as error:
                say(f"{type(error).__name__}: {error}")


def main(root, kind, servers, key, options):
    sys.path[0] = root
    import raftnet.client

    arguments = raftnet.client, servers, key, json.loads(options)
    if kind == "asyncio":
        asyncio.run(run_asyncio(*arguments))
    else:
        run_blocking(*arguments)


if __name__ == "__main__":
    main(*sys.argv[1:])
