"""CallbackRules: when a stop may interrupt the user's code that a database library calls.

A *callback* is such code: a manager's method, an overridden `save`, a signal handler or an event
listener. Its exception passes through every library call on the stack, so there are three rules:

1. Only the model layer of an ORM expects such an exception. A callback of a lower layer, such as an
   adapter, an execute wrapper or the callback of a commit, is never interrupted.
2. The exception waits until the callback calls the library again. So an enqueue that directly
   follows a write is not left out.
3. The exception waits for the end of a *fragile call*, which it would leave half done.

The last two rules wait for at most _PATIENCE_S. A stack is a list of frames, the innermost first.
"""

import inspect
import itertools
import sys
from time import monotonic
from types import FrameType

from raftnet.workers.job.databaselibraries import is_in_database_library

DJANGO_SIGNALS = "django.db.models.signals"
_PATIENCE_S = 1.0

# Each of these prefixes of module names ends with a dot.
_MODEL_LAYERS = (
    "django.db.models.",
    "sqlalchemy.orm.",
    "sqlalchemy.event.",
    "sqlalchemy.ext.",
    "sqlalchemy.util.",
    "sqlalchemy.engine.util.",
)
_DJANGO_QUERIES = "django.db.models.sql."
_SQLALCHEMY_SESSION = "sqlalchemy.orm.session."
# Like the standard library, these work both for the user's code and for a database library.
_UTILITIES = ("django.dispatch.", "django.utils.", "asgiref.")

_SAVE = "django.db.models.base.Model.save_base"
_SEND_ROBUST = "django.dispatch.dispatcher.Signal.send_robust"
_FLUSH = "sqlalchemy.orm.session.Session._flush"
_BEFORE_COMMIT = "sqlalchemy.orm.session.SessionTransaction._prepare_impl"


class CallbackRules:
    """Applies the rules to the jobs of the main thread."""

    def __init__(self) -> None:
        self.is_watching_saves = False
        # For the id of each frame of _SAVE: whether it began inside a transaction. This cannot be
        # found out later, because a handler may have opened a transaction of its own.
        self._is_in_transaction: dict[int, bool] = {}
        # When the wait for each fragile call ends. The key None is for the wait of rule 2.
        self._deadlines: dict[FrameType | None, float] = {}

    def watch_saves(self) -> None:
        """Note which of Django's saves are in a transaction. DJANGO_SIGNALS must be imported."""
        sys.modules[DJANGO_SIGNALS].pre_save.connect(self._note_save)
        self.is_watching_saves = True

    def close(self) -> None:
        """Stop watching Django's saves."""
        if self.is_watching_saves:
            sys.modules[DJANGO_SIGNALS].pre_save.disconnect(self._note_save)

    def end_waits(self) -> None:
        """Forget the waits of an exception that is no longer pending."""
        self._deadlines.clear()

    def may_raise(self, stack: list[FrameType], is_before_library_call: bool) -> bool:
        """Return whether the pending exception may now be raised in the first frame of `stack`."""
        library_calls = _library_calls(stack)
        if library_calls and library_calls[0][0] is stack[0]:  # the library itself is running
            return False
        if not all(map(_expects_exceptions, library_calls)):
            return False

        for callee, frame in itertools.pairwise(stack):
            if self._is_fragile(frame, callee):
                return self._has_waited_for(frame)
        if not library_calls or is_before_library_call:
            return True
        return self._has_waited_for(None)

    def _is_fragile(self, frame: FrameType, callee: FrameType) -> bool:
        """Return whether `frame`, which is calling `callee`, should be allowed to finish."""
        function = _function_of(frame)
        if function == _SAVE:
            # Its row may be committed, and a handler of post_save may have a job to enqueue.
            if callee.f_locals.get("self") is sys.modules[DJANGO_SIGNALS].pre_save:
                return False
            return not self._is_in_transaction.get(id(frame))
        # A failed flush blocks its session until a rollback. send_robust swallows SoftTimeLimit.
        return function in (_FLUSH, _SEND_ROBUST)

    def _has_waited_for(self, call: FrameType | None) -> bool:
        """Begin the wait unless it has begun, and return whether it is over."""
        now = monotonic()
        return now >= self._deadlines.setdefault(call, now + _PATIENCE_S)

    def _note_save(self, using: str | None = None, **_signal_arguments: object) -> None:
        """The receiver of Django's signal pre_save."""
        frame = inspect.currentframe()
        while frame is not None and _function_of(frame) != _SAVE:
            frame = frame.f_back
        if frame is not None and using is not None:  # a program may also send the signal itself
            connection = sys.modules["django.db"].connections[using]
            self._is_in_transaction[id(frame)] = connection.in_atomic_block


def _library_calls(stack: list[FrameType]) -> list[list[FrameType]]:
    """Split the stack at the user's frames, and return the parts that run a database library."""
    parts = [list(frames) for _, frames in itertools.groupby(stack, _is_users)]
    return [part for part in parts if any(map(is_in_database_library, part))]


def _expects_exceptions(library_call: list[FrameType]) -> bool:
    """Return whether the library stays in order if the callback of this call raises."""
    frames = [frame for frame in library_call if is_in_database_library(frame)]
    for module in map(_module_of, frames):
        if not module.startswith(_MODEL_LAYERS) or module.startswith(_DJANGO_QUERIES):
            return False
    # A session's other events, such as after_commit, run while it changes its state.
    for frame in frames:
        if _module_of(frame) == _SQLALCHEMY_SESSION:
            return _function_of(frame) in (_FLUSH, _BEFORE_COMMIT)
    return True


def _is_users(frame: FrameType) -> bool:
    module = _module_of(frame)
    package = module.partition(".")[0]
    is_utility = package in sys.stdlib_module_names or module.startswith(_UTILITIES)
    return not is_utility and not is_in_database_library(frame)


def _module_of(frame: FrameType) -> str:
    """Return the name of the frame's module, with a dot at the end."""
    return f"{frame.f_globals.get('__name__')}."


def _function_of(frame: FrameType) -> str:
    return _module_of(frame) + frame.f_code.co_qualname
