"""Tasks: typed functions that run in worker pools, with durable steps. See docs/tasks.md.

    app = App("shop")

    @app.task(retries=5)
    def resize(path: str, width: int = 200) -> str: ...

    resize.enqueue("cat.png", width=80).result(timeout_s=10)

`raftnet work shop:app` runs the tasks, and `with app.testing() as cluster:` tests them without a
cluster. A task can call step, sleep, gather, then and current; an async task awaits astep, asleep
and agather. The modules of this package are internal, except `django`.
"""

from raftnet.client import JobError, Reject, Retry
from raftnet.tasks.app import App
from raftnet.tasks.calls import Call
from raftnet.tasks.checkpoints import TaskError
from raftnet.tasks.children import ChildError
from raftnet.tasks.run import RunningJob
from raftnet.tasks.steps import (
    agather,
    asleep,
    astep,
    current,
    gather,
    sleep,
    step,
    then,
)
from raftnet.tasks.task import AsyncTask, Task, TaskJob

__all__ = ["App", "AsyncTask", "Call", "ChildError", "JobError", "Reject", "Retry", "RunningJob",
           "Task", "TaskError", "TaskJob", "agather", "asleep", "astep", "current", "gather",
           "sleep", "step", "then"]
