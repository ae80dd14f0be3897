"""AsyncJob: the asyncio client's handle on a job."""

from raftnet.client.aio.methods import awaited
from raftnet.client.blocking.job import Job
from raftnet.client.calls.jobs import JobBase


class AsyncJob(JobBase):
    """A Job whose methods are awaited. Cancelling a wait does not affect the job."""

    state = awaited(Job.state)
    result = awaited(Job.result)
    outcome = awaited(Job.outcome)
    progress = awaited(Job.progress)
    send = awaited(Job.send)
    cancel = awaited(Job.cancel)
