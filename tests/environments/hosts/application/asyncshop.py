"""The application of shop.py for ASGI. It adds async actions, and runs the others in threads."""

import asyncio
import time

import shop

import raftnet

client = raftnet.AsyncClient()


async def send_by_async_client(mark):
    await client.queue("shop.client").enqueue(mark)


async def send_by_async_app(mark):
    await shop.app_task.aenqueue(mark)


async def send_by_async_django(mark):
    await shop.django_task.aenqueue(mark)


async def read_async(mark):
    await client.kv_put(f"shop.{mark}", mark)
    return (await client.kv_get(f"shop.{mark}")).text


async def lock_async(_mark):
    async with client.lock("shop.lock", ttl_s=shop.TTL_S) as held:
        start = time.monotonic()
        await asyncio.sleep(shop.HOLD_S)
        return {"start": start, "end": time.monotonic(), "number": held.number}


ACTIONS = {
    action.__name__: action
    for action in (
        send_by_async_client,
        send_by_async_app,
        send_by_async_django,
        read_async,
        lock_async,
    )
}


async def run(action, mark):
    if action in ACTIONS:
        return await ACTIONS[action](mark)
    return await asyncio.to_thread(shop.ACTIONS[action], mark)


async def asgi(scope, _receive, send):
    _, action, mark = scope["path"].split("/")
    try:
        body = shop.answer(result=await run(action, mark))
    except Exception as error:  # noqa: BLE001  # the test judges it
        body = shop.answer(error=repr(error))
    await send({"type": "http.response.start", "status": 200, "headers": []})
    await send({"type": "http.response.body", "body": body})
