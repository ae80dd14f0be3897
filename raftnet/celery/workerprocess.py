"""Tells which part of a Celery worker, if any, is running this code.

A worker whose broker is `raftnet://` imports this package before it sends its first signal. With a
transport's path in the URL, or with another broker, the import can come later. So each of several
signals is enough.
"""

import sys
from typing import Any

from celery import current_app, signals

from raftnet.client.core.process import Process, this_process

DRIVER_TYPE = "raftnet"

_MINGLE_MODULE = "celery.worker.consumer.mingle"

_main_process: Process | None = None  # of the worker; the forks of its pool inherit this
_is_pool_process = False


def is_in_task() -> bool:
    """Return whether a worker is running a task in this thread."""
    return current_app.current_worker_task is not None


def is_main_process() -> bool:
    """Return whether this is a worker's main process, outside any task."""
    return _main_process == this_process() and not is_in_task()


def must_outlast_outages() -> bool:
    """Return whether a request must be repeated until the cluster answers.

    In a worker, an error would lose a result or the rest of a chain. The main process gives up when
    it is told to stop. Other programs, such as a web server, must not hang."""
    if is_main_process():
        from celery.worker import state  # producers do not need the worker's modules

        return state.should_stop is None and state.should_terminate is None
    return _main_process is not None or _is_pool_process or is_in_task()


def connect_signals() -> None:
    """Begin to follow the start of a worker."""
    for signal in (signals.worker_init, signals.celeryd_after_setup, signals.worker_ready):
        signal.connect(_on_main_process)
    signals.worker_process_init.connect(_on_pool_process)
    signals.worker_init.connect(_allow_mingle)
    if _MINGLE_MODULE in sys.modules:  # worker_init may have been sent
        _allow_mingle()


def _on_main_process(**_arguments: Any) -> None:
    global _main_process
    _main_process = this_process()


def _on_pool_process(**_arguments: Any) -> None:
    global _is_pool_process
    _is_pool_process = True


def _allow_mingle(**_arguments: Any) -> None:
    """Mingle is the step in which a new worker asks the others which tasks are revoked."""
    from celery.worker.consumer.mingle import Mingle

    Mingle.compatible_transports.add(DRIVER_TYPE)
