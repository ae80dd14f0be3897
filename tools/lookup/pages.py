"""Replaces the generated parts of the reference, and leaves the text around them as it is."""

import re
from collections.abc import Callable
from pathlib import Path

from raftnet.manual import page_path
from tools.lookup import limits, metrics, options, python, reservedkeys, routes

PAGES: dict[str, Callable[[str, str], str]] = {
    "reference/limits.md": limits.part,
    "reference/metrics.md": metrics.part,
    "reference/options.md": options.part,
    "reference/python.md": python.part,
    "reference/reserved-keys.md": reservedkeys.part,
    "reference/routes.md": routes.part,
}
_PART = re.compile(
    r"(?P<start><!-- tools/reference\.py: (?P<name>.+?) -->\n)(?P<text>.*?)(?P<end><!-- end -->\n)",
    re.DOTALL,
)


def path_of(page: str) -> Path:
    """Return the file of one of PAGES."""
    return Path(page_path(page))


def current_text(page: str, text: str) -> str:
    """Return the page's text, with each generated part as the source code has it now."""

    def regenerated(found: re.Match[str]) -> str:
        part = PAGES[page](found["name"], found["text"])
        return f"{found['start']}\n{part}\n{found['end']}"

    return _PART.sub(regenerated, text)
