"""Tells --reload in which folders an app looks for modules, so that it notices new ones."""

from collections.abc import Callable

listeners: list[Callable[[str], None]] = []


def report_search(folder: str) -> None:
    """Call this before listing the folder, so that no new file is missed."""
    for listener in listeners:
        listener(folder)
