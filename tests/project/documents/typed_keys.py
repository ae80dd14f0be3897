"""Keys, watches and locks of both clients, with the types of their results. long_types.py checks
this file strictly, and nothing runs it. Each `type: ignore` marks a mistake that must be
reported."""

from typing import assert_type

from raftnet import AsyncClient, Client, KeyItem, KeyPage, ListedKey, WatchEvent


def is_listed(event: WatchEvent) -> bool:
    assert_type((event.name, event.version, event.index), tuple[bytes, int, int])
    assert_type((event.value, event.text, event.listed), tuple[bytes, str, bool])
    return event.type == "listed"  # type: ignore[comparison-overlap]


def blocking(client: Client) -> None:
    assert_type(client.kv_get("a"), KeyItem | None)
    assert_type(list(client.kv_list("a/")), list[ListedKey])
    assert_type(client.kv_page("a/"), KeyPage)
    assert_type({key: value for key, _, value in client.kv_list()}, dict[bytes, bytes])
    with client.watch(prefix="a/", current=True) as events:
        assert_type(events.take(1), WatchEvent | None)
        assert_type(events.index, int)
        for event in events:
            assert_type(event, WatchEvent)
    with client.lock("a") as lock, client.leadership("b") as leader:
        assert_type((lock.number, lock.held, leader.lost.is_set()), tuple[int, bool, bool])


async def with_asyncio(client: AsyncClient) -> None:
    assert_type(await client.kv_get("a"), KeyItem | None)
    assert_type([item async for item in client.kv_list("a/")], list[ListedKey])
    assert_type(await client.kv_page("a/"), KeyPage)
    async with client.watch(prefix="a/", current=True) as events:
        assert_type(await events.take(1), WatchEvent | None)
        assert_type(events.index, int)
        async for event in events:
            assert_type(event, WatchEvent)
    async with client.lock("a") as lock, client.leadership("b") as leader:
        assert_type((lock.number, lock.held, leader.lost.is_set()), tuple[int, bool, bool])
