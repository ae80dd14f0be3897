"""Keeps the module names of release 0.2.0 working, which had no folders in raftnet/tasks."""

import sys

# Today's names and those of 0.2.0, of the modules that integrations/ and django.py import.
_IMPORTED_LATE = {
    "delivery.deployment": "deployment",
    "running.builtin": "builtin",
    "running.definition": "run",
    "running.run": "run",
    "serialization.hints": "hints",
    "serialization.signatures": "signatures",
    "serialization.values": "values",
    "serialization.wrappers": "wrappers",
    "workflows.checkpoints": "checkpoints",
}
# The same for the modules of TaskError, ChildError and TimedOut.
_NAMED_IN_STORED_DATA = {
    "workflows.checkpoints": "checkpoints",
    "workflows.children": "children",
    "workflows.runstate": "progress",
}


def reuse_loaded_modules() -> None:
    """In a process that still runs 0.2.0, let today's names stand for the modules that it has
    already loaded. In any other process, do nothing.

    Such a process may import Django's integration after its checkout was upgraded. It must not get
    second copies of its modules, because it would not catch a second class Leaving, for example.
    Each folder calls this before its first module is imported."""
    for name, former_name in _IMPORTED_LATE.items():
        loaded = sys.modules.get(f"raftnet.tasks.{former_name}")
        if loaded is not None:
            sys.modules.setdefault(f"raftnet.tasks.{name}", loaded)


def add_former_names() -> None:
    """Make former names such as `raftnet.tasks.checkpoints` importable, because pickles and
    Django's records use them to name our exceptions."""
    for name, former_name in _NAMED_IN_STORED_DATA.items():
        sys.modules[f"raftnet.tasks.{former_name}"] = sys.modules[f"raftnet.tasks.{name}"]
