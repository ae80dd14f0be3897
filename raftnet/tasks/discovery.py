"""Imports the modules that declare an app's tasks, for App.discover."""

import importlib
import os
import pkgutil
import sys
import traceback
from collections.abc import Sequence

from raftnet.workers.searchedfolders import report_search

# The search of a package skips the modules and subpackages with these names.
_SKIPPED_MODULES = ("__main__", "conftest", "migrations", "tests")
# The function of importlib that is on the stack during every import.
_IMPORT_FUNCTION = "_find_and_load"


def is_too_early() -> bool:
    """Return whether Django is still loading, or this thread is in the middle of an import.

    The modules with tasks import their app and each other, so importing them at such a time could
    fail with a circular import.
    """
    if _uses_django():
        from raftnet.tasks.integrations import projects

        if not projects.is_ready():
            return True
    stack = traceback.walk_stack(sys._getframe())
    return any(frame.f_code.co_name == _IMPORT_FUNCTION for frame, _ in stack)


def load(packages: Sequence[str]) -> None:
    """Import these packages with all their modules. Django is set up first, if the program uses it.

    Without packages, import the module `tasks` of each installed Django app. That raises
    LookupError if there is no Django project.
    """
    if _uses_django():
        from raftnet.tasks.integrations import projects

        projects.set_up()
        if not packages:
            for module_name in projects.task_modules():
                importlib.import_module(module_name)
    elif not packages:
        raise LookupError(
            "app.discover() finds no Django project: set DJANGO_SETTINGS_MODULE, or "
            'name a package, as in app.discover("shop.jobs")'
        )
    for package in packages:
        _import_recursively(package)


def _uses_django() -> bool:
    """Return whether the program has Django settings, without importing Django."""
    if os.getenv("DJANGO_SETTINGS_MODULE"):
        return True
    if "django.conf" not in sys.modules:
        return False
    return bool(sys.modules["django.conf"].settings.configured)


def _import_recursively(name: str) -> None:
    """Import a module. If the module is a package, also import the modules inside it."""
    module = importlib.import_module(name)
    folders = vars(module).get("__path__", ())
    for folder in folders:
        report_search(folder)
    for submodule in pkgutil.iter_modules(folders):
        if submodule.name not in _SKIPPED_MODULES:
            _import_recursively(f"{name}.{submodule.name}")
