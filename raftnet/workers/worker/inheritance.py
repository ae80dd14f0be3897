"""The state that forked workers inherit from their template (template.py).

The workers should share the template's memory, but not its connections, buffers or random state.
Python's `random` and raftnet's clients already renew themselves after a fork.
"""

import atexit
import contextlib
import gc
import importlib
import io
import os
import sys
import threading
import weakref
from collections.abc import Iterable
from typing import Any

from raftnet.client.core.logs import warn
from raftnet.errors import MalformedError
from raftnet.workers.application import Servable
from raftnet.workers.functions import Function
from raftnet.workers.worker import descriptors, multiprocess

_BUFFERED_FILES = (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom)
_NAMED_MAX = 10  # of the connections and files in an error

_template_files = weakref.WeakSet[Any]()
_template_finalizers: list[Any] = []
_template_executors = weakref.WeakSet[Any]()
_read_only_files: dict[int, os.stat_result] = {}


# --- in the template


def prepare(function: Function, concurrency: int, inherited: dict[int, os.stat_result]) -> None:
    """Make this process fit to be forked, after the user's code is loaded. Raises MalformedError if
    forking is unsafe. `inherited` has the descriptors that were open before that code."""
    gc.collect()
    _refuse_event_loops()
    _import_for_jobs(function, concurrency)
    _close_django_connections()
    _renew_sentry_transport()
    _warn_of_threads()

    _template_finalizers.extend(weakref.finalize._registry)  # type: ignore[attr-defined]
    _template_files.update(_unfrozen_objects(*_BUFFERED_FILES))
    _flush(_template_files)  # otherwise each worker would write the buffered data
    _refuse_shared_descriptors(inherited)
    _read_only_files.update(descriptors.read_only_files(inherited))
    if executors := sys.modules.get("concurrent.futures.process"):
        _template_executors.update(_unfrozen_objects(executors.ProcessPoolExecutor))
    multiprocess.keep_tracker_in_forks(True)  # it knows the shared memory of the imports
    gc.freeze()  # otherwise a worker's garbage collection would copy all objects


def _import_for_jobs(function: Function, concurrency: int) -> None:
    """Import the modules that each worker would otherwise load for its first job."""
    if isinstance(function, Servable):
        function._as_application().preload()
    if concurrency > 1 or "asyncio" in sys.modules:
        importlib.import_module("raftnet.workers.worker.asyncjobs")
    if "django.db.models" in sys.modules:
        importlib.import_module("django.db.models.sql.compiler")


def _refuse_event_loops() -> None:
    """The workers would share a loop's selector, and take each other's events."""
    gevent = sys.modules.get("gevent.monkey")
    eventlet = sys.modules.get("eventlet.patcher")
    if (gevent and gevent.saved) or (eventlet and eventlet.already_patched):
        raise MalformedError(
            "with --preload, the workers cannot share the event loop of gevent or "
            "eventlet, whose patches the imports have applied: omit --preload"
        )
    if "asyncio" not in sys.modules:
        return
    for loop in _unfrozen_objects(sys.modules["asyncio"].AbstractEventLoop):
        if not loop.is_closed() and not loop.is_running():  # a running loop has its own thread
            raise MalformedError(
                "with --preload, the workers cannot share the asyncio event loop "
                "that the imports have left open: close it, create it in the "
                "first job, or omit --preload"
            )


def _close_django_connections() -> None:
    """Close Django's connections to databases and caches, so that each worker opens its own."""
    if "django.conf" not in sys.modules or not sys.modules["django.conf"].settings.configured:
        return
    if "django.core.cache" in sys.modules:
        sys.modules["django.core.cache"].close_caches()
    if "django.db" not in sys.modules:
        return
    connections = sys.modules["django.db"].connections
    connections.close_all()
    if sys.modules["django"].VERSION >= (5, 1):  # the first version with pools of connections
        for connection in connections.all(initialized_only=True):
            if hasattr(connection, "close_pool"):
                connection.close_pool()


def _renew_sentry_transport() -> None:
    """Send the events of the imports, and give Sentry an unused transport. With a used one, the
    workers would share its connection, and leave their events to a thread that they lack."""
    sentry = sys.modules.get("sentry_sdk")
    if sentry is None:
        return
    client = sentry.get_client()
    if client.transport is not None:
        client.flush()
        _close_sentry_connections(client.transport)
        client.transport = sentry.transport.make_transport(client.options)


def _close_sentry_connections(transport: Any) -> None:
    """Sentry's threads keep the old transport alive, so its connections would be refused."""
    pool: Any = getattr(transport, "_pool", None)
    if hasattr(pool, "clear"):  # of urllib3
        pool.clear()
    elif hasattr(pool, "close"):  # of httpcore, for HTTP/2
        pool.close()


def _warn_of_threads() -> None:
    names = [
        repr(thread.name)
        for thread in threading.enumerate()
        if thread is not threading.current_thread() and not _belongs_to_sentry(thread)
    ]
    if names:
        warn(
            "with --preload, the workers lack the threads that the imports have started "
            f"({', '.join(names)}): start them in each worker, with "
            "os.register_at_fork(after_in_child=FUNCTION), or omit --preload"
        )


def _refuse_shared_descriptors(inherited: dict[int, os.stat_result]) -> None:
    names = descriptors.describe_shared(inherited)
    if not names:
        return
    listed = ", ".join(names[:_NAMED_MAX])
    if len(names) > _NAMED_MAX:
        listed += f" and {len(names) - _NAMED_MAX} more"
    raise MalformedError(
        f"with --preload, the workers would share {listed}, which the imports have left open, so "
        "jobs could get each other's data: close each before the imports end, replace it in each "
        "worker with os.register_at_fork(after_in_child=FUNCTION), or omit --preload"
    )


def _belongs_to_sentry(thread: threading.Thread) -> bool:
    """Return whether this is one of the threads that Sentry starts again after a fork."""
    target = getattr(thread, "_target", None)
    return str(getattr(target, "__module__", "")).startswith("sentry_sdk.")


# --- in a worker


def renew() -> None:
    """Give a new worker its own random state, file positions and process pools, and leave the
    template's cleanup to the template."""
    descriptors.reopen(_read_only_files)
    if "numpy.random" in sys.modules:
        sys.modules["numpy.random"].seed()
    # Otherwise the first worker that exits would, for example, delete a TemporaryDirectory.
    for finalizer in _template_finalizers:
        finalizer.atexit = False
    multiprocess.leave_template()
    for executor in _template_executors:
        multiprocess.renew_executor(executor)


def finish_worker() -> None:
    """Do what Python does at its exit, except for destroying the modules.

    That would take longer than many jobs, and would close what the other workers still use."""
    threading._shutdown()  # type: ignore[attr-defined]  # waits for the other threads
    atexit._run_exitfuncs()
    _flush([*_template_files, *_unfrozen_objects(*_BUFFERED_FILES)])


# --- in both


def _unfrozen_objects(*classes: type) -> list[Any]:
    """Return all instances of these classes, except those that existed at `gc.freeze`."""
    # Unlike isinstance, this evaluates no lazy object.
    return [value for value in gc.get_objects() if issubclass(type(value), classes)]


def _flush(files: Iterable[Any]) -> None:
    for file in files:
        with contextlib.suppress(OSError, ValueError):  # the disk is full, or it is closed
            file.flush()
