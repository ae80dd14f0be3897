"""The types of tasks. long_types.py checks this file, and nothing runs it. Each `type: ignore`
marks a mistake that must be reported."""

from decimal import Decimal
from typing import assert_type
from uuid import UUID, uuid4

from raftnet import App
from raftnet.tasks import (
    Call,
    JobError,
    TaskJob,
    agather,
    areceive,
    astep,
    current,
    gather,
    receive,
    step,
)

app = App("shop")


@app.task
def price(item: int, coupon: str = "") -> Decimal:
    return Decimal(item)


@app.task(retries=3, time_limit="1m", keep=0)
def count(names: list[str]) -> int:
    return len(names)


@app.task
async def fetch(url: str) -> bytes:
    return url.encode()


@app.task(queue="shop/mail")
async def mail(to: str) -> UUID:
    return uuid4()


def results() -> None:
    assert_type(price(1), Decimal)
    assert_type(price.enqueue(1, coupon="x"), TaskJob[Decimal])
    assert_type(count.enqueue([]).result(), int)
    assert_type(fetch.using(delay="1h", group=7).enqueue("url").result(5), bytes)
    assert_type(mail.job(17).result(), UUID)
    assert_type(mail.bind("ada"), Call[UUID])
    assert_type(app.enqueue([price.bind(1)])[0].result(), Decimal)
    assert_type(app.results([price.enqueue(1)]), list[Decimal])
    assert_type(app.results([price.enqueue(1)], 5, errors=True), list[Decimal | JobError])
    assert_type(gather("all", [price.bind(1)]), list[Decimal])
    assert_type(gather("all", [price.bind(1)], errors=True), list[Decimal | JobError])
    assert_type(step("id", uuid4), UUID)
    assert_type(receive("ids", list[UUID], timeout="1h"), list[UUID])
    assert_type(price.job(1).send("ids", []), bool)
    assert_type(current().attempt, int)
    app.enqueue([price.bind(1), mail.bind("ada")])
    with app.testing() as cluster:
        assert_type(cluster.now(), float)


async def awaited_results() -> None:
    assert_type(await fetch("url"), bytes)
    assert_type(await (await price.aenqueue(1)).aresult(), Decimal)
    assert_type(await (await mail.using(keep="1d").aenqueue("ada")).aresult(), UUID)
    assert_type(await agather("all", [fetch.bind("url")]), list[bytes])
    assert_type(await areceive("total", Decimal), Decimal)
    assert_type(await astep("page", fetch, "url"), bytes)


async def mistakes() -> None:
    price.enqueue("1")  # type: ignore[arg-type]
    price.enqueue(1, cupon="x")  # type: ignore[call-arg]
    count.enqueue()  # type: ignore[call-arg]
    await price.aenqueue("1")  # type: ignore[arg-type]
    await mail.aenqueue(7)  # type: ignore[arg-type]
    price.bind("1")  # type: ignore[arg-type]
    fetch.bind(b"url")  # type: ignore[arg-type]
    price.using(delay=5).enqueue("1")  # type: ignore[arg-type]
    mail.using(priority=1).enqueue(7)  # type: ignore[arg-type]
    price.using(dealy=5)  # type: ignore[call-arg]
    step("price", price, "1")  # type: ignore[arg-type]
    app.task(retry=3)  # type: ignore[call-overload]
    app.task(on_failure=len)  # type: ignore[arg-type]
    price.using(headers={"tenant": 7})  # type: ignore[dict-item]
    price.using(unique=[7])  # type: ignore[arg-type]
    App(headers={"tenant": "a"})  # type: ignore[arg-type]
    app.set_schedule("a", price, every=5)  # type: ignore[arg-type]
