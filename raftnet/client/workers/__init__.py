"""A worker pool: processes that call a function for each message of some queues.

The pool's own process runs none of the user's code, so that code cannot delay lease extensions:

    pool.py         WorkerPool: checks the arguments, and runs the supervisor in a thread
    supervisor.py   starts and replaces processes, hands out jobs, and shuts down in order
    intake.py       leases messages from the queues in turn
    settling.py     acknowledges, retries or rejects the messages of finished jobs
    tracebacks.py   stores one traceback for each place where jobs fail
    stalls.py       lends the room of queues whose shard does not answer to the others
    gathering.py    lets workers with very short jobs share the request that settles them
    pacing.py       does that in a prefetching pool, whose workers continue meanwhile
    cluster.py      sends requests in the background, and retries them
    combined.py     sends an acknowledgement and the leases that follow it in one request
    process.py      the handle on one worker process; enforces the time limit
    spawning.py     starts that process, and kills its process group
    log.py          the log, with one line per job
    orphans.py      reaps orphans, if the program is process 1 of a container

A worker process, and what both sides use:

    worker.py       its main function: loads the user's function and calls it
    asyncjobs.py    runs async functions on one event loop, and cancels them
    isolation.py    its signals, its output, and its end when the pool dies
    forwarding.py   sends its log records and warnings to the pool
    channel.py      the reports that it sends to the pool
    functions.py    passing a function to it
    application.py  the interface of an app of raftnet.tasks, which can replace that function
    deploying.py    applies the app's settings and schedules
    reloading.py    finds the source files that --reload watches
    signals.py      Ctrl-C and SIGTERM
    child.py        the worker process of a pool that is still running an earlier release
"""
