"""Variable: the name by which a pickle refers to a task, as it does to a function."""

import importlib
import sys
from collections.abc import Callable
from typing import Any, NamedTuple


class Variable(NamedTuple):
    """A variable of a module. Its `name` has dots if it is the attribute of a class."""

    module: str
    name: str

    def import_task(self) -> Any:
        """Import the module, and return the task in this variable. Raises AttributeError."""
        task = _look_up(importlib.import_module(self.module), self.name)
        if task is None:
            raise AttributeError(
                f"this process has no task {self.module}.{self.name}: define it "
                "at the top level of a file, not at a prompt or under "
                '`if __name__ == "__main__":`'
            )
        return task


def find_variable(
    is_task: Callable[[object], bool], function: object, declaring_module: str
) -> Variable | None:
    """Return a variable whose value satisfies `is_task`, or None.

    That is usually the name of the task's function. After `other = app.task(function)`, it is some
    variable of the module that has declared the task."""
    usual = Variable(getattr(function, "__module__", ""), getattr(function, "__qualname__", ""))
    if is_task(_look_up(sys.modules.get(usual.module), usual.name)):
        return usual
    for module in declaring_module, usual.module:
        variables = getattr(sys.modules.get(module), "__dict__", {})
        for name, value in list(variables.items()):
            if is_task(value):
                return Variable(module, name)
    return None


def _look_up(owner: object, dotted_name: str) -> Any:
    for attribute in dotted_name.split("."):
        owner = getattr(owner, attribute, None)
    return owner
