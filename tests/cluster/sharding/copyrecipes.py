"""The ways to keep a copy of the keys with a prefix, as a user would write them.

A recipe is an asynchronous generator that fills the dict `copy`. It yields once when it has listed
the keys and opened its watch, and then after each event. It calls `store.disturb` wherever another
program could change keys.
"""

import contextlib
import http.client
import json
import subprocess
import time

from tests.support import launch
from tests.support.stores import WAIT_S

_DISTURB_EVERY = 900  # keys of a listing, so at least once for each page
_POLL_S = 0.005
_RESTARTS = 3


def _apply(copy, kind, name, value):
    if kind == "gone":
        copy.clear()
    elif kind == "put":
        copy[name] = value
    elif kind != "synced":
        copy.pop(name, None)


def _apply_event(copy, event):
    assert event is not None, "the watch has missed the last change"
    _apply(copy, event.type, event.name, event.value)


def _apply_json(copy, text):
    event = json.loads(text)
    _apply(copy, event["type"], event.get("key", "").encode(), event.get("value", "").encode())


def _add_listed(store, prefix, copy, key, value):
    copy[key] = value
    if len(copy) % _DISTURB_EVERY == 1:
        store.disturb(prefix)


def _is_synced_after(store, prefix, copy, event):
    """Apply an event of a watch's first listing, and return whether it was the last."""
    _apply_event(copy, event)
    if event.listed and len(copy) % _DISTURB_EVERY == 1:
        store.disturb(prefix)
    if event.type == "synced":
        assert len(copy) > len(store.keys[prefix]) - 100, "synced came before the listing's end"
    return event.type == "synced"


# --- the blocking client


async def current_keys(store, prefix, copy):
    with store.client.watch(prefix=prefix, current=True) as events:
        while not _is_synced_after(store, prefix, copy, events.take(WAIT_S)):
            pass
        while True:
            yield
            _apply_event(copy, events.take(WAIT_S))


def _list(store, prefix, copy):
    for key, _, value in store.client.kv_list(prefix):
        _add_listed(store, prefix, copy, key, value)
    store.disturb(prefix)


async def watch_then_list(store, prefix, copy):
    with store.client.watch(prefix=prefix) as events:
        _list(store, prefix, copy)
        while True:
            yield
            _apply_event(copy, events.take(WAIT_S))


async def list_then_watch(store, prefix, copy):
    _list(store, prefix, copy)
    with store.client.watch(prefix=prefix, from_index=store.client.read_index) as events:
        while True:
            yield
            _apply_event(copy, events.take(WAIT_S))


async def page_then_poll(store, prefix, copy):
    has_more, after = True, b""
    while has_more:
        has_more, items = store.client.kv_page(prefix, after)
        for after, _, value in items:
            _add_listed(store, prefix, copy, after, value)
    with store.client.watch(prefix=prefix, from_index=store.client.read_index) as events:
        while True:
            yield
            while (event := events.take(0)) is None:
                time.sleep(_POLL_S)  # noqa: ASYNC251  # the program's main loop
            _apply_event(copy, event)


async def list_all_shards_then_watch_with_restarts(store, prefix, copy):
    for key, _, value in store.client.kv_list():
        if key.startswith(prefix):
            _add_listed(store, prefix, copy, key, value)
    index = store.client.read_index
    yield
    for count in [*(store.chance.randrange(1, 500) for _ in range(_RESTARTS)), 2**63]:
        with store.client.watch(prefix=prefix, from_index=index) as events:
            for _ in range(count):
                _apply_event(copy, events.take(WAIT_S))
                index = events.index
                yield


# --- the asyncio client


async def async_current_keys(store, prefix, copy):
    async with store.async_client.watch(prefix=prefix, current=True) as events:
        while not _is_synced_after(store, prefix, copy, await events.take(WAIT_S)):
            pass
        while True:
            yield
            _apply_event(copy, await events.take(WAIT_S))


async def _async_list(store, prefix, copy):
    async for key, _, value in store.async_client.kv_list(prefix):
        _add_listed(store, prefix, copy, key, value)
    store.disturb(prefix)


async def async_watch_then_list(store, prefix, copy):
    async with store.async_client.watch(prefix=prefix) as events:
        await _async_list(store, prefix, copy)
        while True:
            yield
            _apply_event(copy, await events.take(WAIT_S))


async def async_list_then_poll(store, prefix, copy):
    client = store.async_client
    await _async_list(store, prefix, copy)
    async with client.watch(prefix=prefix, from_index=client.read_index) as events:
        while True:
            yield
            while (event := await events.take(0)) is None:
                time.sleep(_POLL_S)  # noqa: ASYNC251  # only `take` lets the event loop run
            _apply_event(copy, event)


# --- the command line


@contextlib.contextmanager
def _output_of(store, *words):
    command = launch.command(store.addresses, "--json", "--timeout", WAIT_S, *words)
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
        try:
            yield process.stdout
        finally:
            process.kill()


async def command_line(store, prefix, copy):
    with _output_of(store, "kv", "list", prefix, "--verbose") as output:
        text = output.read(1000)  # the full pipe holds the command back
        store.disturb(prefix)
        listing = json.loads(text + output.read())
    copy.update((item["key"].encode(), item["value"].encode()) for item in listing["keys"])
    store.disturb(prefix)
    with _output_of(store, "watch", "prefix", prefix, "--from", listing["index"]) as output:
        while True:
            yield
            _apply_json(copy, output.readline())


# --- HTTP


@contextlib.contextmanager
def _get(store, path, headers=()):
    connection = http.client.HTTPConnection(store.web.address, timeout=WAIT_S)
    with contextlib.closing(connection):
        connection.request("GET", path, headers={"Accept": "application/json", **dict(headers)})
        with connection.getresponse() as response:
            assert response.status == 200, response.read()
            yield response


def _http_list(store, prefix, copy):
    """Return the index of the listing."""
    with _get(store, f"/kv/?prefix={prefix.decode()}") as response:
        store.disturb(prefix)
        copy.update((item["key"].encode(), item["value"].encode()) for item in json.load(response))
    store.disturb(prefix)
    return response.headers["Applied-Index"]


def _event_source(store, path):
    """Yield None once the stream is open, and then each event's data. Reconnect as browsers do."""
    headers = {}
    while True:
        with _get(store, path, headers) as response:
            if not headers:
                yield None
            for line in response:
                field, _, text = line.decode().rstrip("\n").partition(": ")
                if field == "id":
                    headers["Last-Event-ID"] = text
                elif field == "data":
                    yield text


async def http_list_then_watch(store, prefix, copy):
    index = _http_list(store, prefix, copy)
    path = f"/watch?prefix={prefix.decode()}&after={index}"
    with contextlib.closing(_event_source(store, path)) as events:
        next(events)
        while True:
            yield
            _apply_json(copy, next(events))


async def http_watch_then_list(store, prefix, copy):
    with contextlib.closing(_event_source(store, f"/watch?prefix={prefix.decode()}")) as events:
        next(events)
        _http_list(store, prefix, copy)
        while True:
            yield
            _apply_json(copy, next(events))


async def http_current_keys(store, prefix, copy):
    path = f"/watch?prefix={prefix.decode()}&current=true"
    with contextlib.closing(_event_source(store, path)) as events:
        next(events)
        store.disturb(prefix)
        _apply_json(copy, next(events))
        store.disturb(prefix)
        while True:
            yield
            _apply_json(copy, next(events))


RECIPES = (
    current_keys,
    async_current_keys,
    http_current_keys,
    watch_then_list,
    list_then_watch,
    page_then_poll,
    list_all_shards_then_watch_with_restarts,
    async_watch_then_list,
    async_list_then_poll,
    command_line,
    http_list_then_watch,
    http_watch_then_list,
)
