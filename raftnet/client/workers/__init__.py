"""A worker pool: processes that call a function for each message of some queues.

    core/       the pool's decisions, without I/O
    pool/       the pool's own process, which runs none of the user's code
    worker/     a worker process

Both processes use the files at this level, except child.py and asyncjobs.py. Those are only for
running pools of earlier releases. docs/internals/design.md (Worker pools) has the design.
"""
