"""A worker pool: processes that call a function for each message of a queue.

    pool.py         the pool: stops in order, replaces processes that die
    minder.py       a thread of the pool for each process: leases for it, and settles what it did
    process.py      one process, as the pool has it
    child.py        what runs in it
    functions.py    how a function gets there
    signals.py      Ctrl-C and SIGTERM
    orphans.py      children of children, where the program is process 1 of a container

The pool's own process calls none of the user's code, so nothing there keeps leases from being
extended.
"""
