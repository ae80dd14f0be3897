"""Resolves the module names of release 0.2.0 in stored pickles and in Django's records."""

import importlib
import sys

# Today's names and the former ones, of the modules of TaskError, ChildError and TimedOut.
_NAMED_IN_STORED_DATA = {
    "workflows.checkpoints": "checkpoints",
    "workflows.children": "children",
    "workflows.runstate": "progress",
}


def add_former_names() -> None:
    """Make former names such as `raftnet.tasks.checkpoints` importable, because pickles and
    Django's records use them to name our exceptions."""
    for name, former_name in _NAMED_IN_STORED_DATA.items():
        module = importlib.import_module(f"raftnet.tasks.{name}")
        sys.modules[f"raftnet.tasks.{former_name}"] = module
