"""Runs the steps and waits of an async task, whose branches may run in parallel.

A plain workflow does one thing at a time, so it can leave its function at the first wait that is
not over. An async workflow may be in several steps and waits at once. This package decides which
of them continues next, and when the whole job leaves. Its modules share these terms:

run
    One execution of the task's function, from its first line. After a wait or a failure, the job
    starts a new run. The *root* is the asyncio task that awaits the function.
branch
    An asyncio task that belongs to a run: the root, and every task that a branch creates, for
    example with a TaskGroup. In this package, a variable named `task` is an asyncio task.
call
    A branch's call of a *step* (`astep`) or of a *wait* (`asleep`, `areceive`, `agather`). Its
    *key* is the name of its stored entry, such as "step pay" or "sleep review".
turn
    The permission for a call to continue. Until its turn, the call is *blocked*: its branch awaits
    a future. At its turn, a step runs or returns its stored result, and a wait is checked. A wait
    that is not over stays blocked.
replay
    The first part of a later run, in which the branches repeat the calls of earlier runs. Those
    calls get their turns in the order in which they first ended, so the branches take the same
    paths again.
suspension
    The end of a run in which no branch can continue. Every blocked call raises the exception
    Leaving, so that the branches *leave* the function. The job's message then waits in its queue.

For example, one branch runs the step "pay" while another calls `asleep` for a day. The sleep stays
blocked while the step runs. The step is stored and its branch ends, so no branch can continue, and
the job is suspended. A day later, the next run replays "pay" from its stored result and finds that
the sleep is over.

Read the modules in this order:

    loops.py            awaits the task's function, and creates a scheduler for each event loop
    scheduler.py        blocks and resumes calls, and decides when to suspend the job
    replay.py           decides which blocked call has the next turn
    branches.py         tracks the branches, and makes them leave
    guard.py            keeps the failure of one branch from cancelling the step of another
    introspection.py    reads the private state of asyncio

These modules import asyncio, which is slow to load, so a program that only enqueues never imports
them.
"""
