"""The app whose history and jobs are in stored-9d3394ca-version6.zip. It stands for a user's
program, so it must keep working unchanged."""

from raftnet.tasks import App, Reject, step

app = App("shipping", typed=False)


@app.task(keep=0)
def ship(order):
    step("charge", str, order)
    step("pack", str, order)


@app.task(keep=0)
def refuse(order):
    raise Reject("no such address")


@app.task(keep="300d")
def add_up(prices):
    return {"total": sum(prices.values())}
