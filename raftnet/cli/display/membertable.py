"""The table of `members`: sorted by address, and narrowed to fit a terminal."""

import re
import textwrap

from raftnet.cli.terminal.text import columns, width

_ROUND_TRIP = "RTT"
_OPTIONAL = ("LAST SEEN", _ROUND_TRIP, "MATCH", "NODE")  # in the order in which they are dropped


def address_order(address: str) -> list[str | int]:
    """Return a sort key that compares numbers by value, so 10.0.0.9 comes before 10.0.0.10."""
    return [
        int(part) if place % 2 else part
        for place, part in enumerate(re.split(r"([0-9]+)", address))
    ]


def fit(table: list[str], notes: list[str], limit: int) -> list[str]:
    """Return the table and the notes below it within `limit` columns, as far as possible."""
    cells = {
        head: rest for head, *rest in zip(*(re.split(" {2,}", line) for line in table), strict=True)
    }
    cells[_ROUND_TRIP] = [cell.partition(" (")[0] for cell in cells[_ROUND_TRIP]]
    for dropped in ("", *_OPTIONAL):
        if max(map(width, table)) <= limit:
            break
        cells.pop(dropped, None)
        table = columns([tuple(cells), *zip(*cells.values(), strict=True)])
    return table + [
        line
        for note in notes
        for line in textwrap.wrap(
            note, limit, subsequent_indent="  ", break_long_words=False, break_on_hyphens=False
        )
    ]
