"""Loads of the key-value store: single keys, many keys, and watches."""

import asyncio
from itertools import batched, islice

from raftnet import AsyncClient
from tools.benchmarks.uses.bench import BODY, Bench, expect
from tools.benchmarks.uses.stopwatch import WAIT_S

_WATCHERS = 1000


def keys_and_watches(bench: Bench) -> None:
    """Time writes, listings and watches of keys."""
    client = bench.client
    bench.repeat("keys: one put at a time", 200, lambda: client.kv_put("shop/stock/1", BODY))
    _many_keys(bench)
    bench.repeat("watch: open, get one event and close", 50, lambda: _watch_one_put(bench))
    _stream_of_events(bench)
    asyncio.run(_many_watchers(bench))


def _many_keys(bench: Bench) -> None:
    client = bench.client
    client.kv.clear()
    count = bench.scaled(500)
    with bench.timed("keys: kv.update", count):
        client.kv.update({f"few/{number}": BODY.decode() for number in range(count)})
    with bench.timed("keys: kv.clear", count):
        client.kv.clear()
    count = bench.scaled(10_000)
    with bench.timed("keys: transactions of 1,000 puts", count):
        _put_all(bench, "many/", count)
    with bench.timed("keys: raftnet kv list", count):
        bench.cli("kv", "list", "many/")
    with bench.timed("keys: raftnet kv delete --prefix", count):
        bench.cli("kv", "delete", "--prefix", "many/", "--yes")
    expect(len(client.kv), 0)


def _put_all(bench: Bench, prefix: str, count: int) -> None:
    for batch in batched(range(count), 1000, strict=False):
        bench.client.execute([{"put": f"{prefix}{number}", "value": BODY} for number in batch])


def _current_index(bench: Bench) -> int:
    """Return an index from which a watch gets all later changes, even if it connects late."""
    bench.client.kv_get("watched")
    return bench.client.read_index or 0


def _watch_one_put(bench: Bench) -> None:
    client = bench.client
    with client.watch("watched", from_index=_current_index(bench)) as events:
        client.kv_put("watched", BODY)
        next(iter(events))


def _stream_of_events(bench: Bench) -> None:
    """Time transactions together with a watch that reads their events."""
    client = bench.client
    rounds = bench.scaled(5)
    with (
        client.watch(prefix="stream/", from_index=_current_index(bench)) as events,
        bench.timed("watch: a stream of events", rounds * 1000),
    ):
        for _ in range(rounds):
            _put_all(bench, "stream/", 1000)
            expect(len(list(islice(events, 1000))), 1000)


async def _many_watchers(bench: Bench) -> None:
    puts = bench.scaled(10)
    start = _current_index(bench)
    async with AsyncClient(timeout_s=WAIT_S) as client:

        async def watch() -> None:
            async with client.watch("watched", from_index=start) as events:
                for _ in range(puts):
                    await anext(events)

        with bench.timed("watch: events for 1,000 watchers", _WATCHERS * puts):
            async with asyncio.TaskGroup() as group:
                for _ in range(_WATCHERS):
                    group.create_task(watch())
                for _ in range(puts):
                    await client.kv_put("watched", BODY)
