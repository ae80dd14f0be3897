"""Catches Leaving, the exception that unwinds a task's function before its end.

A wait that is not over raises Leaving inside the function, and so does a checkpoint (a write of the
job's steps) that has failed. After a wait, the run suspends the job. After a failed checkpoint, the
run fails with the checkpoint's error.
"""

import contextlib
from collections.abc import Iterator

from raftnet.tasks.workflows.checkpoints import Leaving
from raftnet.tasks.workflows.runstate import RunState


@contextlib.contextmanager
def catching(state: RunState) -> Iterator[None]:
    """Catch Leaving. If a failed checkpoint has caused it, raise that error instead."""
    try:
        yield
    except BaseException as error:  # noqa: BLE001  # raised again unless it is Leaving
        raise_unless_leaving(state, error)
    raise_checkpoint_failure(state)


def raise_unless_leaving(state: RunState, error: BaseException) -> None:
    """Raise a function's exception again, unless it is the Leaving of this run's wait or failed
    checkpoint. Two mistakes of the task are raised as a RuntimeError that explains them."""
    if isinstance(error, SystemExit) and state.needs_transaction:
        # After sys.exit(0), the pool would acknowledge the message, and the follow-ups and the
        # clean-up of the steps would be lost.
        raise RuntimeError(
            "a task with steps or follow-ups called sys.exit(): return instead"
        ) from error
    if state.waits or state.store.failure:
        if _comes_from_leaving(error):
            return
    elif isinstance(error, Leaving):
        raise RuntimeError(
            "the task has awaited a step or wait of a run that has ended: do "
            "not share their asyncio tasks between jobs"
        ) from error
    raise error


def raise_checkpoint_failure(state: RunState) -> None:
    """Raise the error of a failed checkpoint, even if the task or a hook has caught it."""
    if state.store.failure is not None:
        raise state.store.failure


def _comes_from_leaving(error: BaseException) -> bool:
    """Return whether the error is Leaving, or the CancelledError that it causes in a branch."""
    import asyncio  # slow to load, and producers import this module too
    from concurrent import futures

    if isinstance(error, Leaving | asyncio.CancelledError | futures.CancelledError):
        return True
    # A TaskGroup may raise Leaving together with a real failure. The task's handlers have not seen
    # that failure, so it is ignored here, and left to the next run.
    return isinstance(error, BaseExceptionGroup) and error.subgroup(Leaving) is not None
