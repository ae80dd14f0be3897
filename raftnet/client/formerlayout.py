"""Resolves the former names of the client's modules, which stored pickles contain."""

import importlib
import sys
from types import ModuleType

_PRESENT_NAMES = {
    "operations": "raftnet.client.values.messages",
    "receipts": "raftnet.client.values.receipts",
    "backup": "raftnet.client.admin.backup",
    "changes": "raftnet.client.admin.changes",
    "values.poolfigures": "raftnet.workers.activity.figures.poolfigures",  # App.workers()
}


def add_former_names() -> None:
    """Make former names such as `raftnet.client.operations` importable. This does not load the
    present modules, which a short command may not need."""
    for former, present in _PRESENT_NAMES.items():
        module = _forwarding_module(f"raftnet.client.{former}", present)
        sys.modules[module.__name__] = module


def _forwarding_module(name: str, target: str) -> ModuleType:
    module = ModuleType(name)
    vars(module)["__getattr__"] = lambda wanted: getattr(importlib.import_module(target), wanted)
    return module
