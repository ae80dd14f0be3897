"""Keeps the blocking classes' methods as they were defined, for the asyncio client to copy.

The asyncio client is loaded on first use. By then, a test or a tracing library may have patched a
method.
"""

from types import SimpleNamespace
from typing import cast

_methods: dict[type, SimpleNamespace] = {}


def keep_originals[Class: type](kind: Class) -> Class:
    """Record the public attributes of the decorated class."""
    _methods[kind] = SimpleNamespace(
        **{name: getattr(kind, name) for name in dir(kind) if not name.startswith("_")}
    )
    return kind


def originals_of[Class: type](kind: Class) -> Class:
    """Return the recorded attributes. Type checkers see the class itself."""
    return cast(Class, _methods[kind])
