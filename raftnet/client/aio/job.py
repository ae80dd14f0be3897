"""AsyncJob: the asyncio client's handle on a job."""

from raftnet.client.aio.methods import awaited
from raftnet.client.blocking.job import Job
from raftnet.client.calls.jobs import JobBase
from raftnet.client.core.originals import originals_of

_Job = originals_of(Job)


class AsyncJob(JobBase):
    """A handle on a job: a message whose result the cluster stores. AsyncQueue.submit and
    AsyncQueue.job return one. `id` is the id of the job's message.

    A wait continues through failovers and outages. Cancelling a wait does not affect the job.
    """

    state = awaited(_Job.state)
    result = awaited(_Job.result)
    outcome = awaited(_Job.outcome)
    progress = awaited(_Job.progress)
    send = awaited(_Job.send)
    cancel = awaited(_Job.cancel)
