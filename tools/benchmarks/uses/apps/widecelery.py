"""The app of the load `celery`."""

from importlib import import_module

app = import_module("celery").Celery("wide", broker="raftnet://")
app.conf.broker_transport = "raftnet.celery:Transport"
app.conf.result_backend = "raftnet.celery:Backend"


@app.task(name="shop.resize")
def resize(picture: int, width: int) -> int:
    """Do almost nothing."""
    return picture + width
