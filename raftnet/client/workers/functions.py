"""Passes the function of a worker pool to the worker processes.

The function is sent by name, as `module:function` or pickled, so it must be in a module that these
processes can import. Every error is a MalformedError that says what to do.
"""

import importlib
import inspect
import os
import pickle
import sys
import traceback
from collections.abc import Callable
from types import ModuleType
from typing import Any

from raftnet.client.values.receipts import reason_of
from raftnet.errors import MalformedError

Function = Callable[[Any], Any]
_FORM = "expected module:function, such as tasks:send_mail"
_SHOWN_MAX = 20             # function names listed in an error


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
        raise MalformedError(f"{_name(function)} cannot be sent to worker processes: define it "
                             f"with def at the top level of a module ({error})") from error


def unpack(packed: str | bytes) -> Function:
    """Return the function, in a worker process."""
    if isinstance(packed, str):
        return _find(packed)
    try:
        return pickle.loads(packed)     # trusted: it comes from the pool
    except Exception as error:
        raise MalformedError("a worker process cannot load the function; define it in a file, not "
                             f"at the Python prompt: {reason_of(error)}"
                             ) from error


def _find(text: str) -> Function:
    module_name, _, path = text.partition(":")
    folder = os.getcwd()
    if folder not in sys.path:
        sys.path.insert(0, folder)
    module = _import(module_name, folder)
    found: Any = module
    for part in path.split("."):
        found = getattr(found, part, None)
    if found is None:
        known = [name for name, value in vars(module).items()
                 if inspect.isfunction(value) and value.__module__ == module_name]
        raise MalformedError(f"the module {module_name} has no function {path}; available "
                             "functions: " + (", ".join(known[:_SHOWN_MAX]) or "none"))
    _check(found)
    return found


def _import(name: str, folder: str) -> ModuleType:
    try:
        return importlib.import_module(name)
    except BaseException as error:
        missing = error.name if isinstance(error, ModuleNotFoundError) else None
        if missing is not None and f"{name}.".startswith(f"{missing}."):
            raise MalformedError(f"cannot find the module {missing} in {folder} or on Python's "
                                 "module search path") from error
        place = traceback.extract_tb(error.__traceback__)[-1]
        where = f" ({place.filename}, line {place.lineno})"
        if isinstance(error, SyntaxError):
            where = ""                      # its text already has the location
        raise MalformedError(f"the module {name} cannot be imported: {reason_of(error)}{where}"
                             ) from error


def _check(function: object) -> None:
    if not callable(function):
        raise MalformedError(f"{function!r} is not a function")
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise MalformedError(f"{_name(function)} is a generator (it contains yield), so calling it "
                             "would not run its body")


def _name(function: object) -> str:
    return getattr(function, "__qualname__", None) or repr(function)
