"""Imports the modules that declare an app's tasks."""

import importlib
import os
import pkgutil
import sys
import traceback
from collections.abc import Sequence

from raftnet.client.workers.searchedfolders import report_search

_LEFT_OUT = ("__main__", "conftest", "migrations", "tests")


def is_too_early() -> bool:
    """Return whether a module or Django is still loading. Tasks' modules import their app and each
    other, so importing them now could fail with a circular import."""
    if _uses_django():
        from raftnet.tasks.integrations import projects
        if not projects.is_ready():
            return True
    return any(frame.f_code.co_name == "_find_and_load"
               for frame, _ in traceback.walk_stack(sys._getframe()))


def _uses_django() -> bool:
    return bool(os.getenv("DJANGO_SETTINGS_MODULE") or "django.conf" in sys.modules
                and sys.modules["django.conf"].settings.configured)


def load(packages: Sequence[str]) -> None:
    """Import these packages with their modules, or else the tasks of Django's installed apps."""
    if _uses_django():
        from raftnet.tasks.integrations import projects
        projects.set_up()
        for name in () if packages else projects.task_modules():
            importlib.import_module(name)
    elif not packages:
        raise LookupError("app.discover() finds no Django project: set DJANGO_SETTINGS_MODULE, or "
                          'name a package, as in app.discover("shop.jobs")')
    for name in packages:
        _import_all(name)


def _import_all(name: str) -> None:
    folders = vars(importlib.import_module(name)).get("__path__", ())
    for folder in folders:
        report_search(folder)
    for found in pkgutil.iter_modules(folders):
        if found.name not in _LEFT_OUT:
            _import_all(f"{name}.{found.name}")
