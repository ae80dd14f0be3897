"""Tells the user's own modules from libraries, and loads those that are only imported lazily."""

import functools
import importlib
import importlib.util
import os
import sys
from pathlib import Path

_INSTALLATION_FOLDER_NAMES = {"site-packages", "dist-packages"}
_STANDARD_LIBRARY = Path(os.__file__).parent
_RAFTNET_PACKAGE = Path(__file__).parents[1]


def is_user_code(path: str) -> bool:
    """Return whether the path is outside installed packages, the standard library and raftnet."""
    absolute = Path(path).absolute()
    if _INSTALLATION_FOLDER_NAMES.intersection(absolute.parts):
        return False
    if absolute.is_relative_to(_STANDARD_LIBRARY):
        return False
    return not absolute.is_relative_to(_RAFTNET_PACKAGE)


def load_lazy_modules(own_module: str) -> dict[str, Exception]:
    """Import the user's modules that the program has imported lazily, and those that they import.
    Returns the error of each import that fails, by its name.

    The top-level package of `own_module` counts as the user's, even if it is installed.
    """
    own_package = own_module.partition(".")[0]
    pending: set[str] = getattr(sys, "lazy_modules", set())  # new in Python 3.15
    tried: set[str] = set()
    errors: dict[str, Exception] = {}
    while names := pending - tried:
        tried |= names
        for name in sorted(names):
            package = name.partition(".")[0]
            is_inside_failed = any(name.startswith(f"{failed}.") for failed in errors)
            if is_inside_failed or not (package == own_package or _is_user_package(package)):
                continue
            try:
                _load(name)
            except Exception as error:  # noqa: BLE001  # the user's code may raise anything
                errors[name] = error
    return errors


def _load(name: str) -> None:
    """Load an item of `sys.lazy_modules`. For `from shop import mail`, that is "shop.mail", whether
    `mail` is a module or a variable."""
    parent, _, attribute = name.rpartition(".")
    if not parent or not hasattr(importlib.import_module(parent), attribute):
        importlib.import_module(name)


@functools.cache
def _is_user_package(name: str) -> bool:
    if name in sys.stdlib_module_names:
        return False
    try:
        spec = importlib.util.find_spec(name)
    except ValueError:  # it is loaded without a spec, as a script is
        return False
    if spec is None:
        return False
    if spec.has_location and spec.origin:
        return is_user_code(spec.origin)
    return any(is_user_code(folder) for folder in spec.submodule_search_locations or ())
