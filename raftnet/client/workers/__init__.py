"""A worker pool: processes that call a function for each message of a queue.

    pool.py         WorkerPool: starts the workers, and shuts them down in order
    minder.py       the thread for each process: leases and settles messages, replaces the process
    process.py      the pool's handle on one process
    child.py        the code that runs in that process
    functions.py    passing the function to it
    signals.py      Ctrl-C and SIGTERM
    orphans.py      reaping orphans, if the program is process 1 of a container

The pool's own process runs none of the user's code, so that code cannot delay lease extensions.
"""
