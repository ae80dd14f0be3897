"""The app whose jobs are in flight in stored-b5e1337-calls.zip. It stands for a user's program, so
it must keep working unchanged. Each effect leaves a note in the queue calls/notes."""

from dataclasses import dataclass
from decimal import Decimal

from raftnet.tasks import App, receive, sleep, step

app = App("calls", on_commit=True)
NOTES = "calls/notes"
CHAPTER_LENGTH = 400_000  # three chapters do not fit into one key


@dataclass
class Payment:
    amount: Decimal


def note(text: str) -> None:
    app.client.queue(NOTES).enqueue(text)


def write_chapter(letter: str) -> str:
    note(f"write {letter}")
    return letter * CHAPTER_LENGTH


@app.task(keep="300d")
def square(number: int) -> int:
    return number * number


@app.task(keep="300d")
def mail(name: str) -> str:
    note(f"mail {name}")
    return name


@app.task(keep="300d")
def book() -> list[int]:
    text = "".join(step(letter, write_chapter, letter) for letter in "abc")
    sleep("review", "2d")
    return [text.count(letter) for letter in "abc"]


@app.task(keep="300d")
def order(name: str) -> Decimal:
    step("bill", note, f"bill {name}")
    deposit = receive("deposit", Payment)
    rest = receive("rest", Payment)
    return deposit.amount + rest.amount
