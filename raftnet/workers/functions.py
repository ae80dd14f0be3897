"""Passes the function of a worker pool to the worker processes.

The pool *packs* the function, and each worker *unpacks* it. A packed function is either the text
`module:function` or a pickle. Neither contains the function's code, so that must be in a module
that the workers can import. The *main program* is the module `__main__` of the pool's process.

Every error is a MalformedError that says what to do. The parameter `advice` is a text that is
appended to the error if an import of the user's code raises an exception.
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

from raftnet.annotations import signature_of
from raftnet.client.values.endings import reason_of
from raftnet.errors import MalformedError, RaftnetError
from raftnet.workers.application import Application, Servable
from raftnet.workers.channel import Program

Function = Callable[..., Any]

SETUP_ADVICE = (
    "; if a framework must be initialized before this import, pass its setup function, "
    'as in --setup django:setup or setup="django:setup"'
)
_GUARD_ADVICE = (
    "worker processes import the main program, so its startup code must be under "
    '`if __name__ == "__main__":`'
)
_FORM_ADVICE = "expected module:function, such as tasks:send_mail"
_PICKLED_MAIN = pickle.SHORT_BINUNICODE + b"\x08__main__"  # that string inside a pickle
_LISTED_NAMES_MAX = 20  # of the functions, and of the apps, that an error suggests

_is_importing_main = False  # true while a worker imports the main program


class _UnguardedError(RaftnetError):
    """The main program has started a pool while a worker process was importing it."""


# --- in the pool


def describe_program() -> Program:
    """Return what a worker process needs to import the main program, as multiprocessing does.

    Raises _UnguardedError in a worker process whose import of the main program starts a pool.
    """
    if _is_importing_main:
        raise _UnguardedError(f"a worker process called work() itself: {_GUARD_ADVICE}")
    main_module = sys.modules["__main__"]
    preparation: dict[str, Any] = {"name": "raftnet worker"}

    spec = getattr(main_module, "__spec__", None)
    module_name = getattr(spec, "name", None)
    if module_name:  # started as `python -m NAME`
        preparation["init_main_from_name"] = module_name
    else:  # a script, or a program without a file, such as the Python prompt
        path = getattr(main_module, "__file__", None)
        if path and os.path.isfile(path):
            preparation["init_main_from_path"] = os.path.abspath(path)

    # The key lets a job connect to a multiprocessing.Manager of the program.
    preparation["authkey"] = bytes(multiprocessing.current_process().authkey)
    start_method = multiprocessing.get_start_method(allow_none=True)
    if start_method:
        preparation["start_method"] = start_method
    return Program(sys.argv, preparation)


def pack(function: Function | str) -> str | bytes:
    """Check the function, and return its pickle. A `module:function` text is returned as it is."""
    if isinstance(function, str):
        _check_function_name(function)
        return function
    _check_can_be_served(function)
    try:
        return pickle.dumps(function)
    except Exception as error:  # an object's own pickling code may raise anything
        raise MalformedError(
            f"{name_of(function)} cannot be sent to worker processes: define it "
            f"with def at the top level of a module ({error})"
        ) from error


def _check_function_name(text: str) -> None:
    """Refuse a text that does not have the form `module:function`."""
    module_name, _, function_path = text.partition(":")
    if module_name.endswith(".py"):
        raise MalformedError(f"{text!r}: {_FORM_ADVICE}, without .py")
    parts = module_name.split(".") + function_path.split(".")
    if not all(part.isidentifier() for part in parts):
        raise MalformedError(f"{text!r}: {_FORM_ADVICE}")


# --- in a worker process


def is_in_main(packed: str | bytes) -> bool:
    """Return whether the function is defined in the main program.

    For a pickle this is a guess: any mention of `__main__` counts.
    """
    if isinstance(packed, str):
        return packed.startswith("__main__:")
    return b"__main__" in packed


def import_main(program: Program, advice: str, needed: list[str | bytes | None]) -> None:
    """Import the main program as `__mp_main__`, so that its guarded startup code does not run.

    A file __main__.py often lacks the guard `if __name__ == "__main__":`, so such a file is
    imported only if it defines one of the packed functions in `needed`.
    """
    global _is_importing_main
    _is_importing_main = True
    try:
        spawn.prepare(program.preparation)
        module_name = program.preparation.get("init_main_from_name", "")
        is_package_main = module_name.rpartition(".")[2] == "__main__"
        if is_package_main and any(_names_main_module(packed) for packed in needed if packed):
            _import_package_main(module_name)
    except _UnguardedError as error:
        raise MalformedError(str(error)) from error
    except BaseException as error:
        raise MalformedError(
            f"a worker process cannot import the main program: {_describe_error(error)}{advice}"
        ) from error
    finally:
        _is_importing_main = False


def _names_main_module(packed: str | bytes) -> bool:
    """Return whether a packed function names the module `__main__`.

    Unlike in `is_in_main`, a pickle's mention of `package.__main__` does not count.
    """
    if isinstance(packed, str):
        return is_in_main(packed)
    return _PICKLED_MAIN in packed


def _import_package_main(name: str) -> None:
    """Import the __main__.py of a package, folder or zip file, which `spawn.prepare` skips."""
    spec: Any
    if "." in name:  # "package.__main__"; for a folder or zip file, it is only "__main__"
        spec = importlib.util.find_spec(name)
    else:
        spec = importlib.machinery.PathFinder.find_spec(name)
    module = importlib.util.module_from_spec(spec)
    sys.modules["__main__"] = module
    sys.modules["__mp_main__"] = module
    module.__name__ = "__mp_main__"
    exec(spec.loader.get_code(name), vars(module))  # noqa: S102  # as an import does


def check_signature(function: Function) -> None:
    """Refuse a function that cannot be called with a message.

    A decorator may supply arguments, so only the signature of the outermost wrapper counts. Nothing
    is checked if that signature may be a copy of the wrapped function's.
    """
    if hasattr(function, "__signature__"):  # a decorator may have copied it
        return
    if hasattr(function, "__wrapped__") and type(function) is not FunctionType:
        return  # a wrapper object, which may report the wrapped function's signature
    try:
        signature = signature_of(function, follow_wrapped=False)
    except TypeError, ValueError:  # a built-in function has no signature
        return
    try:
        signature.bind(None)
    except TypeError as error:
        raise MalformedError(
            f"{name_of(function)} is called with one argument, the message, but "
            f"its parameters do not fit ({error}): give it one required "
            "parameter, and read further values from message.json()"
        ) from None


def call_setup(packed: str | bytes) -> None:
    """Load the setup function and call it."""
    setup = unpack(packed)
    if inspect.iscoroutinefunction(setup):
        raise MalformedError(
            f"the setup function {name_of(setup)} must not be async: open async "
            "connections in the first job, and keep them in its module"
        )
    try:
        setup()
    except BaseException as error:
        raise MalformedError(
            f"the setup function {name_of(setup)} failed: {_describe_error(error)}"
        ) from error


def prepare(app: Application) -> None:
    """Let an app import its tasks, and turn any exception into a MalformedError."""
    try:
        app.prepare()
    except BaseException as error:
        raise MalformedError(
            f"the app's tasks cannot be loaded: {_describe_error(error)}"
        ) from error


def unpack(packed: str | bytes, advice: str = "") -> Function:
    """Import the module of a packed function, and return the function."""
    if isinstance(packed, str):
        return _find_by_name(packed, advice)

    class Unpickler(pickle.Unpickler):
        def find_class(self, module: str, name: str) -> Any:
            _import_module(module, advice)  # for a better error than pickle's
            return super().find_class(module, name)

    try:
        return Unpickler(io.BytesIO(packed)).load()  # trusted: it comes from the pool
    except MalformedError:
        raise
    except Exception as error:
        raise MalformedError(
            "a worker process cannot load the function; define it at the top "
            "level of a file, not at the Python prompt or under `if __name__ == "
            f'"__main__":`: {reason_of(error)}'
        ) from error


def _find_by_name(text: str, advice: str) -> Function:
    """Import and return the function that a text like `tasks:send` or `shop:Mailer.send` names."""
    module_name, _, function_path = text.partition(":")
    current_folder = os.getcwd()
    if current_folder not in sys.path:
        sys.path.insert(0, current_folder)
    module = _import_module(module_name, advice)

    function: Any = module
    for attribute in function_path.split("."):
        function = getattr(function, attribute, None)
    if function is None:
        raise MalformedError(
            f"the module {module_name} has no function {function_path}; "
            f"{_list_alternatives(module, module_name)}"
        )
    _check_can_be_served(function, text)
    return function


def _list_alternatives(module: ModuleType, module_name: str) -> str:
    """Return a text that lists the module's own functions, and its apps."""
    function_names = [
        name
        for name, value in vars(module).items()
        if inspect.isfunction(value) and value.__module__ == module_name
    ]
    app_names = [name for name, value in vars(module).items() if _is_app(value)]
    listed_functions = ", ".join(function_names[:_LISTED_NAMES_MAX]) or "none"
    text = f"available functions: {listed_functions}"
    if app_names:
        text += "; available apps: " + ", ".join(app_names[:_LISTED_NAMES_MAX])
    return text


def _import_module(name: str, advice: str) -> ModuleType:
    """Import a module. The error says whether the module is missing, or has raised an exception."""
    try:
        return importlib.import_module(name)
    except BaseException as error:
        if isinstance(error, ModuleNotFoundError) and error.name is not None:
            # For "shop.tasks", this is true if "shop.tasks" or "shop" is missing. It is false if
            # the missing module is one that shop.tasks imports.
            is_module_or_its_package = f"{name}.".startswith(f"{error.name}.")
            if is_module_or_its_package:
                raise MalformedError(
                    f"cannot find the module {error.name} in {os.getcwd()} or on "
                    "Python's module search path"
                ) from error
        if isinstance(error, (SyntaxError, ImportError)):
            advice = ""  # the advice is to add a setup function, which is no fix for these
        raise MalformedError(
            f"the module {name} cannot be imported: {_describe_error(error)}{advice}"
        ) from error


def _describe_error(error: BaseException) -> str:
    """Describe an exception in one line, with the file and line that raised it."""
    if isinstance(error, SyntaxError):  # its text already has the location
        return reason_of(error)
    last_frame = traceback.extract_tb(error.__traceback__)[-1]
    return f"{reason_of(error)} ({last_frame.filename}, line {last_frame.lineno})"


# --- in both


def _check_can_be_served(function: object, name: str = "") -> None:
    """Refuse a single task, an object that is not callable, and a generator function.

    A task is recognised by its attribute `app`. `name` is the user's name for it, for the error.
    """
    app = None
    with contextlib.suppress(Exception):  # a proxy may raise anything
        app = getattr(function, "app", None)
    if _is_app(app):
        raise MalformedError(
            f"{name or name_of(function)} is a single task, but a pool serves a "
            "whole app: pass the task's app instead, as in shop:app"
        )
    if not callable(function):
        raise MalformedError(f"{function!r} is not a function")
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise MalformedError(
            f"{name_of(function)} is a generator (it contains yield), so calling "
            "it would not run its body"
        )


def _is_app(value: object) -> bool:
    # Unlike `isinstance`, this does not read `value.__class__`, which may run a proxy's code.
    return Servable in type(value).__mro__


def name_of(function: object) -> str:
    """Return a function's name for an error message."""
    return getattr(function, "__qualname__", None) or repr(function)
