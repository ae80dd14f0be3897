"""Sets up a Django project, and finds the modules and variables that hold its tasks.

A message names its task by a path, such as `shop.tasks.mail`. A message must not be able to make a
worker import an arbitrary module. So a worker imports a task's module only if the path is listed,
which means that the path lies in an installed app, or in one of the backend's MODULES.
"""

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

from raftnet.workers.searchedfolders import report_search
from raftnet.workers.usercode import load_lazy_modules


def is_ready() -> bool:
    """Return whether Django has finished loading the installed apps."""
    return apps.ready


def set_up() -> None:
    """Set up Django, unless that has already begun."""
    if not apps.loading:
        django.setup()


def task_modules() -> list[str]:
    """Return the name of each installed app's module `tasks`."""
    for config in apps.get_app_configs():
        report_search(config.path)
    return [
        f"{config.name}.tasks"
        for config in apps.get_app_configs()
        if module_has_submodule(config.module, "tasks")
    ]


def check_module(path: str, modules: Sequence[str], alias: str) -> None:
    """Raise ImproperlyConfigured unless a task's path is listed, or its module is already loaded.

    Before refusing, this imports the project's views, which may load the module. A malformed path,
    or one in `__main__`, is always refused. `modules` is the option MODULES of the backend with
    this alias.
    """
    if not _is_allowed(path, modules):
        raise ImproperlyConfigured(
            f"the task {path!r:.200} is not in a module of an installed app: move it there, or add "
            f"its module to the option MODULES of TASKS[{alias!r}]"
        )


def _is_allowed(path: str, modules: Sequence[str]) -> bool:
    """Return whether the path is well-formed, and is listed or in a module that is loaded. This may
    import the project's ROOT_URLCONF."""
    module_name = path.rpartition(".")[0]
    for part in path.split("."):
        if not part.isidentifier() or part == "__main__":
            return False
    if module_name in sys.modules or _is_listed(path, modules):
        return True
    # The web process may have loaded the module through a view, so load the views here too.
    with contextlib.suppress(Exception):
        importlib.import_module(settings.ROOT_URLCONF)
        load_lazy_modules(settings.ROOT_URLCONF)
    return module_name in sys.modules


def find_task(path: str, modules: Sequence[str], task_class: Any) -> Any:
    """Return the task with this path, or None. The path must have passed `check_module`.

    A path names the task's function. The task is usually the variable with the same name, but after
    `mail_task = task(mail)` it is another variable of the module.
    """
    module_name, _, name = path.rpartition(".")
    module = importlib.import_module(module_name)
    variables = vars(module)

    # Unlike isinstance, a test of type() does not evaluate Django's lazy objects.
    variable = variables.get(name)
    if issubclass(type(variable), task_class):
        return variable

    # The module's __getattr__ may provide the task. Ask only a listed module, because any other
    # module's __getattr__ might import whatever a message names.
    if _is_listed(path, modules):
        attribute = getattr(module, name, None)
        if isinstance(attribute, task_class):
            return attribute

    for variable in list(variables.values()):  # the case of `mail_task = task(mail)`
        if issubclass(type(variable), task_class) and variable.module_path == path:
            return variable
    return None


def _is_listed(path: str, modules: Sequence[str]) -> bool:
    """Return whether the path lies in an installed app, or in one of these modules."""
    app_names = [config.name for config in apps.get_app_configs()]
    return any(path.startswith(f"{name}.") for name in (*app_names, *modules))
