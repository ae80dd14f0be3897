"""A worker pool: processes that call a function for each message of some queues.

A *job* is the call of that function for one message.

    core/       the pool's decisions, without I/O
    pool/       the pool's own process, which runs none of the user's code
    worker/     a worker process, which runs the jobs
    job/        stopping one running job, and its requests during an outage
    activity/   what workers record about jobs, and how it is read

The files at this level are shared by the pool, its workers and raftnet.tasks.
docs/internals/worker-pools.md (Worker pools) has the design.

- application.py: what a worker needs of an App.
- attempts.py: decides whether a job is retried.
- failures.py: settles a failed job whose task has `on_failure`.
- channel.py, forwarding.py: the messages between the pool and its workers, and their log records.
- functions.py: passes the pool's function to the workers.
- reloading.py, searchedfolders.py: `work --reload`.
- usercode.py: recognizes the user's own modules, and loads the lazily imported ones.
- sessions.py, signals.py: the processes that a worker has started; the signals of a shutdown.
"""
