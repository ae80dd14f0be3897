"""Passes the function of a worker pool to the worker processes.

The function is sent by name, as `module:function` or pickled, so it must be in a module that these
processes can import. Every error is a MalformedError that says what to do.
"""

import contextlib
import importlib.machinery
import importlib.util
import inspect
import io
import multiprocessing
import os
import pickle
import sys
import traceback
from collections.abc import Callable
from multiprocessing import spawn
from types import FunctionType, ModuleType
from typing import Any

from raftnet.client.values.endings import reason_of
from raftnet.client.workers.application import Application
from raftnet.client.workers.channel import Program
from raftnet.errors import MalformedError, RaftnetError

Function = Callable[..., Any]
GUARD = ("worker processes import the main program, so its startup code must be under "
         '`if __name__ == "__main__":`')
SETUP_ADVICE = ("; if a framework must be initialized before this import, pass its setup function, "
                'as in --setup django:setup or setup="django:setup"')
_FORM = "expected module:function, such as tasks:send_mail"
_PICKLED_MAIN = pickle.SHORT_BINUNICODE + b"\x08__main__"
_SHOWN_MAX = 20             # function names listed in an error
_importing_main = False


class _UnguardedError(RaftnetError):
    """The main program has started a pool while a worker process was importing it."""


# --- in the pool


def describe_program() -> Program:
    """Return what a worker process needs to import the main program, as multiprocessing does."""
    if _importing_main:
        raise _UnguardedError(f"a worker process called work() itself: {GUARD}")
    module = sys.modules["__main__"]
    preparation: dict[str, Any] = {"name": "raftnet worker"}
    if name := getattr(getattr(module, "__spec__", None), "name", None):
        preparation["init_main_from_name"] = name
    elif os.path.isfile(path := getattr(module, "__file__", None) or ""):
        preparation["init_main_from_path"] = os.path.abspath(path)
    # The key lets a job connect to a multiprocessing.Manager of the program.
    preparation["authkey"] = bytes(multiprocessing.current_process().authkey)
    if method := multiprocessing.get_start_method(allow_none=True):
        preparation["start_method"] = method
    return Program(sys.argv, preparation)


def pack(function: Function | str) -> str | bytes:
    """Check the function and return the form in which it is sent."""
    if isinstance(function, str):
        module, _, name = function.partition(":")
        if module.endswith(".py"):
            raise MalformedError(f"{function!r}: {_FORM}, without .py")
        if not all(part.isidentifier() for part in (*module.split("."), *name.split("."))):
            raise MalformedError(f"{function!r}: {_FORM}")
        return function
    _check(function)
    try:
        return pickle.dumps(function)
    except Exception as error:  # an object's own pickling code may raise anything
        raise MalformedError(f"{name_of(function)} cannot be sent to worker processes: define it "
                             f"with def at the top level of a module ({error})") from error


# --- in a worker process


def is_in_main(packed: str | bytes) -> bool:
    """Return whether the function is defined in the main program."""
    return packed.startswith("__main__:") if isinstance(packed, str) else b"__main__" in packed


def import_main(program: Program, advice: str, needed: list[str | bytes | None]) -> None:
    """Import the pool's main program under another name than __main__. A __main__.py often has no
    guard, so it is imported only if it defines one of the `needed` functions."""
    global _importing_main
    _importing_main = True
    try:
        spawn.prepare(program.preparation)
        name = program.preparation.get("init_main_from_name", "")
        if name.rpartition(".")[2] == "__main__" and any(
                is_in_main(each) if isinstance(each, str) else _PICKLED_MAIN in each
                for each in needed if each):
            _import_package_main(name)
    except _UnguardedError as error:
        raise MalformedError(str(error)) from error
    except BaseException as error:
        raise MalformedError("a worker process cannot import the main program: "
                             f"{_describe(error)}{advice}") from error
    finally:
        _importing_main = False


def _import_package_main(name: str) -> None:
    """Import the __main__.py of a package, folder or zip file, which multiprocessing leaves out."""
    finder: Any = importlib.util if "." in name else importlib.machinery.PathFinder
    spec = finder.find_spec(name)
    module = sys.modules["__main__"] = sys.modules["__mp_main__"] = importlib.util.module_from_spec(
        spec)
    module.__name__ = "__mp_main__"
    exec(spec.loader.get_code(name), vars(module))     # noqa: S102  # as an import does


def check_signature(function: Function) -> None:
    """Refuse a function that cannot be called with a message. A decorator may supply arguments, so
    only the outermost signature counts, and none that a wrapper has copied."""
    if hasattr(function, "__signature__") or (
            hasattr(function, "__wrapped__") and type(function) is not FunctionType):
        return
    try:
        signature = inspect.signature(function, follow_wrapped=False)
    except (TypeError, ValueError):     # a built-in function has none
        return
    try:
        signature.bind(None)
    except TypeError as error:
        raise MalformedError(f"{name_of(function)} is called with one argument, the message, but "
                             f"its parameters do not fit ({error}): give it one required "
                             "parameter, and read further values from message.json()") from None


def call_setup(packed: str | bytes) -> None:
    """Load the setup function and call it."""
    setup = unpack(packed)
    if inspect.iscoroutinefunction(setup):
        raise MalformedError(f"the setup function {name_of(setup)} must not be async: open async "
                             "connections in the first job, and keep them in its module")
    try:
        setup()
    except BaseException as error:
        raise MalformedError(f"the setup function {name_of(setup)} failed: {_describe(error)}"
                             ) from error


def prepare(app: Application) -> None:
    """Let an app import its tasks."""
    try:
        app.prepare()
    except BaseException as error:
        raise MalformedError(f"the app's tasks cannot be loaded: {_describe(error)}") from error


def unpack(packed: str | bytes, advice: str = "") -> Function:
    """Return the function. `advice` is added to the error if its module raises an exception."""
    if isinstance(packed, str):
        return _find(packed, advice)

    class Unpickler(pickle.Unpickler):
        def find_class(self, module: str, name: str) -> Any:
            _import(module, advice)
            return super().find_class(module, name)

    try:
        return Unpickler(io.BytesIO(packed)).load()     # trusted: it comes from the pool
    except MalformedError:
        raise
    except Exception as error:
        raise MalformedError("a worker process cannot load the function; define it at the top "
                             "level of a file, not at the Python prompt or under `if __name__ == "
                             f'"__main__":`: {reason_of(error)}') from error


def _find(text: str, advice: str) -> Function:
    module_name, _, path = text.partition(":")
    if (folder := os.getcwd()) not in sys.path:
        sys.path.insert(0, folder)
    module = _import(module_name, advice)
    found: Any = module
    for part in path.split("."):
        found = getattr(found, part, None)
    if found is None:
        known = [name for name, value in vars(module).items()
                 if inspect.isfunction(value) and value.__module__ == module_name]
        apps = [name for name, value in vars(module).items() if Application in type(value).__mro__]
        raise MalformedError(f"the module {module_name} has no function {path}; available "
                             "functions: " + (", ".join(known[:_SHOWN_MAX]) or "none")
                             + ("; available apps: " + ", ".join(apps[:_SHOWN_MAX])) * bool(apps))
    _check(found, text)
    return found


def _import(name: str, advice: str) -> ModuleType:
    try:
        return importlib.import_module(name)
    except BaseException as error:
        missing = error.name if isinstance(error, ModuleNotFoundError) else None
        if missing is not None and f"{name}.".startswith(f"{missing}."):
            raise MalformedError(f"cannot find the module {missing} in {os.getcwd()} or on "
                                 "Python's module search path") from error
        if isinstance(error, (SyntaxError, ImportError)):
            advice = ""
        raise MalformedError(f"the module {name} cannot be imported: {_describe(error)}{advice}"
                             ) from error


def _describe(error: BaseException) -> str:
    if isinstance(error, SyntaxError):          # its text already has the location
        return reason_of(error)
    place = traceback.extract_tb(error.__traceback__)[-1]
    return f"{reason_of(error)} ({place.filename}, line {place.lineno})"


# --- in both


def _check(function: object, name: str = "") -> None:
    app = None
    with contextlib.suppress(Exception):        # a proxy may raise anything
        app = getattr(function, "app", None)
    if Application in type(app).__mro__:
        raise MalformedError(f"{name or name_of(function)} is a single task, but a pool serves a "
                             "whole app: pass the task's app instead, as in shop:app")
    if not callable(function):
        raise MalformedError(f"{function!r} is not a function")
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise MalformedError(f"{name_of(function)} is a generator (it contains yield), so calling "
                             "it would not run its body")


def name_of(function: object) -> str:
    """Return a function's name for an error message."""
    return getattr(function, "__qualname__", None) or repr(function)
