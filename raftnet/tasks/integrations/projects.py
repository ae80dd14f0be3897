"""Django: starts a project, and finds the modules and variables that hold its tasks."""

import contextlib
import importlib
import sys
from collections.abc import Sequence
from typing import Any

import django
from django.apps import apps
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.utils.module_loading import module_has_submodule

from raftnet.client.workers.searchedfolders import report_search


def is_ready() -> bool:
    return apps.ready


def set_up() -> None:
    if not apps.loading:
        django.setup()


def task_modules() -> list[str]:
    """Return the name of each installed app's module `tasks`."""
    for config in apps.get_app_configs():
        report_search(config.path)
    return [f"{config.name}.tasks" for config in apps.get_app_configs()
            if module_has_submodule(config.module, "tasks")]


def _is_listed(path: str, modules: Sequence[str]) -> bool:
    return path.startswith(tuple(f"{name}." for name in (
        *(config.name for config in apps.get_app_configs()), *modules)))


def check_module(path: str, modules: Sequence[str], alias: str) -> None:
    """Raise ImproperlyConfigured unless a task's module is loaded, or a message may import it."""
    module = path.rpartition(".")[0]
    if all(part.isidentifier() and part != "__main__" for part in path.split(".")):
        if module in sys.modules or _is_listed(path, modules):
            return
        with contextlib.suppress(Exception):        # the web process may know it from a view
            importlib.import_module(settings.ROOT_URLCONF)
        if module in sys.modules:
            return
    raise ImproperlyConfigured(
        f"the task {path!r:.200} is not in a module of an installed app: move it there, or add "
        f"its module to the option MODULES of TASKS[{alias!r}]")


def find_task(path: str, modules: Sequence[str], kind: Any) -> Any:
    """Return the task of a checked path, also after `mail_task = task(mail)`, or else None."""
    module_name, _, name = path.rpartition(".")
    variables = vars(module := importlib.import_module(module_name))
    if issubclass(type(found := variables.get(name)), kind):
        return found
    # The __getattr__ of any other module might import what a message names.
    if _is_listed(path, modules) and isinstance(found := getattr(module, name, None), kind):
        return found
    return next((each for each in list(variables.values())
                 if issubclass(type(each), kind) and each.module_path == path), None)
