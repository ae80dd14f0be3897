"""Results as rows of text: those that `mqclient` prints, and that `raftnet web` answers."""

from raftnet.client.values.checks import to_bytes
from raftnet.client.values.settings import NAMES, TIMES, WORDS
from raftnet.client.values.units import seconds_text
from raftnet.report.jsonforms import default_dead_letter
from raftnet.wire.queueresults import Description

Row = tuple[str, str | bytes]
_OPTIONS = [name.replace("_", "-") for name in NAMES]       # in the order of their numbers, from 1


def description_rows(name: str, found: Description) -> list[Row]:
    """What a queue holds, and its settings."""
    numbers = found._asdict()
    settings = numbers.pop("settings")
    numbers["configured"] = "yes" if found.configured else "no"
    return [*((name.replace("_", "-"), str(value)) for name, value in numbers.items()),
            *setting_rows(settings, name)]


def setting_rows(settings: dict[int, int | bytes], queue: str) -> list[Row]:
    """As the options of `configure` have them: times in seconds."""
    rows: list[Row] = []
    for setting, value in sorted(settings.items()):
        option = _OPTIONS[setting - 1]
        if isinstance(value, bytes):        # of DEAD_LETTER
            default = default_dead_letter(to_bytes(queue))
            rows.append((option, value or (default + b" (default)" if default else b"none")))
        elif option in WORDS:
            rows.append((option, next(word for word, number in WORDS[option].items()
                                      if number == value)))
        else:
            rows.append((option, seconds_text(value) if setting in TIMES else str(value)))
    return rows
