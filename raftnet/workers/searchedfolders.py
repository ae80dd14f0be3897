"""Tells --reload in which folders an app looks for modules, so that it notices new ones."""

from collections.abc import Callable

# Each listener is called with the folder's path. reloading.py adds one in a worker process.
listeners: list[Callable[[str], None]] = []


def report_search(folder: str) -> None:
    """Report a folder. Call this before listing the folder, so that no new file is missed."""
    for listener in listeners:
        listener(folder)
