"""Tables and lists in Markdown."""

import textwrap
from collections.abc import Iterable, Sequence

_COLUMNS = 125


def table(headers: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table."""
    rule = "|---" * len(headers) + "|\n"
    return _row(headers) + rule + "".join(map(_row, rows))


def _row(cells: Sequence[str]) -> str:
    return f"| {' | '.join(cells)} |\n"


def item(code: str, description: str) -> str:
    """Return a list item that has the code in its first line, and the description below it."""
    wrapped = textwrap.fill(
        description,
        _COLUMNS,
        initial_indent="  ",
        subsequent_indent="  ",
        break_long_words=False,
        break_on_hyphens=False,
    )
    return f"- `{code}`<br>\n{wrapped}\n"
