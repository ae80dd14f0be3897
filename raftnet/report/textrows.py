"""Converts results to the text rows that `mqclient` prints and `raftnet web` returns."""

from raftnet.client.values.checks import to_bytes
from raftnet.client.values.settings import NAMES, TIMES, WORDS
from raftnet.client.values.units import seconds_text
from raftnet.report.jsonforms import default_dead_letter
from raftnet.wire.describevalues import readable_duration, readable_size
from raftnet.wire.queueresults import Description

Row = tuple[str, str | bytes]
_OPTIONS = [name.replace("_", "-") for name in NAMES]       # ordered by setting number, from 1


def description_rows(name: str, found: Description, readable: bool = False) -> list[Row]:
    """Return rows for a queue's counts and settings; if `readable`, with units."""
    numbers = found._asdict()
    settings = numbers.pop("settings")
    numbers["configured"] = "yes" if found.configured else "no"
    if readable:
        numbers |= {key: readable_size(numbers[key]) for key in ("ready_bytes", "held_bytes")}
    return [*((name.replace("_", "-"), str(value)) for name, value in numbers.items()),
            *setting_rows(settings, name, readable)]


def setting_rows(settings: dict[int, int | bytes], queue: str,
                 readable: bool = False) -> list[Row]:
    """Return the settings in the form of the options of `configure`.

    Times are in seconds and sizes in bytes, unless `readable` adds units.
    """
    rows: list[Row] = []
    for setting, value in sorted(settings.items()):
        option = _OPTIONS[setting - 1]
        if isinstance(value, bytes):        # only DEAD_LETTER is bytes
            default = default_dead_letter(to_bytes(queue))
            rows.append((option, value or (default + b" (default)" if default else b"none")))
        elif option in WORDS:
            rows.append((option, next(word for word, number in WORDS[option].items()
                                      if number == value)))
        elif setting in TIMES:
            rows.append((option, readable_duration(value) if readable else seconds_text(value)))
        elif readable and option == "max-bytes":
            rows.append((option, readable_size(value, exact=True)))
        else:
            rows.append((option, str(value)))
    return rows
