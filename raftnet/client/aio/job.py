"""AsyncJob: the asyncio client's handle on a job."""

from raftnet.client.aio.methods import awaited
from raftnet.client.blocking.job import Job
from raftnet.client.calls.jobs import JobBase
from raftnet.client.core.originals import originals_of

_Job = originals_of(Job)


class AsyncJob(JobBase):
    """A Job whose methods are awaited. Cancelling a wait does not affect the job."""

    state = awaited(_Job.state)
    result = awaited(_Job.result)
    outcome = awaited(_Job.outcome)
    progress = awaited(_Job.progress)
    send = awaited(_Job.send)
    cancel = awaited(_Job.cancel)
