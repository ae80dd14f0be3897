"""The app whose jobs are in flight in stored-05513d5-version5.zip. It stands for a user's program,
so it must keep working unchanged. Each effect leaves a note in the queue orders/notes."""

import asyncio
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from uuid import UUID

from raftnet.tasks import App, Reject, asleep, astep, gather, sleep, step, then

app = App("orders")
NOTES, REPAIRED = "orders/notes", "orders/repaired"
NEVER = datetime(2999, 1, 1, tzinfo=UTC)


@dataclass
class Payment:
    order: UUID
    amount: Decimal
    due: datetime
    proof: bytes


PAYMENT = Payment(UUID(int=17), Decimal("1.10"), NEVER, b"\0\xff")


def note(text: str) -> None:
    app.client.queue(NOTES).enqueue(text)


def charge(name: str, payment: Payment) -> Payment:
    note(f"charge {name}")
    return payment


def fail_until_repaired(error: type[Exception]) -> None:
    if app.client.kv_get(REPAIRED) is None:
        raise error("the supplier is down")


@app.task(keep=0)
def mail(name: str) -> None:
    note(f"mail {name}")


@app.task
def price(item: int) -> Decimal:
    if item == 3:
        fail_until_repaired(OSError)
    note(f"price {item}")
    return Decimal(item) / 10


@app.task(keep="300d")
def order(name: str, payment: Payment) -> Payment:
    """The name says where the release leaves the job."""
    paid = step("charge", charge, name, payment)
    assert step("id", lambda: payment.order) == paid.order  # a result without an annotation
    match name:
        case "after a step":
            fail_until_repaired(OSError)
        case "dead":
            fail_until_repaired(Reject)
        case "asleep":
            sleep("review", "2d")
        case "asleep for long":
            sleep("review", NEVER)
        case "in a gather":
            prices = gather("prices", [price.bind(item) for item in (1, 3, 2)])
            assert prices == [Decimal("0.1"), Decimal("0.3"), Decimal("0.2")]
        case "after a gather":
            assert gather("prices", [price.bind(4)]) == [Decimal("0.4")]
            sleep("review", "2d")
    then(mail.bind(name))
    return paid


@app.task(keep="300d")
async def async_order(name: str, payment: Payment) -> Payment:
    async def pay(part: str) -> Payment:
        return charge(f"{name} {part}", payment)

    paid, _ = await asyncio.gather(*(astep(part, pay, part) for part in "ab"))
    await asyncio.gather(asleep("review", "2d"), asleep("delivery", "3d"))
    then(mail.bind(name))
    return paid
