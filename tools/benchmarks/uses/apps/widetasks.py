"""The app of the load `tasks`."""

from raftnet import App
from raftnet.tasks import gather, step

app = App("wide")


@app.task
def add(x: int, y: int) -> int:
    """Do almost nothing."""
    return x + y


@app.task
def count(rows: list[dict]) -> int:
    """Take a large argument."""
    return len(rows)


@app.task
def steps(length: int) -> int:
    """Store many steps."""
    return sum(step(f"step {number}", int, 1) for number in range(length))


@app.task
def children(length: int) -> int:
    """Wait for many children."""
    return sum(gather("all", [add.bind(0, 1) for _ in range(length)]))
