"""Converts results to the text rows that `mqclient` prints and `raftnet web` returns."""

from raftnet.client.values.checks import to_bytes
from raftnet.client.values.settings import NAMES, TIMES, WORDS
from raftnet.client.values.units import seconds_text
from raftnet.report.jsonforms import default_dead_letter
from raftnet.wire.queuecommands import SETTING_DEFAULTS, Setting
from raftnet.wire.queueresults import Bound, Description
from raftnet.wire.text.describevalues import (
    describe_number,
    readable_duration,
    readable_rate,
    readable_size,
)

Row = tuple[str, str | bytes]
_OPTIONS = [name.replace("_", "-") for name in NAMES]  # ordered by setting number, from 1
_MEANINGS = {
    "behind": "waiting for their turn in a group",
    "subscribers": "messages enqueued here go to these queues",
    "bound": "this limit holds back ready messages now",
}


def description_rows(name: str, found: Description, readable: bool = False) -> list[Row]:
    """Return rows for a queue's counts and settings; if `readable`, with units."""
    numbers = found._asdict()
    settings = numbers.pop("settings")
    numbers["configured"] = "yes" if found.configured else "no"
    if readable:
        numbers |= {key: readable_size(numbers[key]) for key in ("ready_bytes", "held_bytes")}
    counts = [(name.replace("_", "-"), str(value)) for name, value in numbers.items()]
    if readable:
        return [*counts, *_added_rows(found, True), *setting_rows(settings, name, True)]
    return [
        *counts,
        *setting_rows(settings_for_scripts(settings), name),
        *_added_rows(found, False),
    ]


def _added_rows(found: Description, readable: bool) -> list[Row]:
    """Return the rows about groups, subscribers and limits. Scripts get only the rows in use."""
    rows: list[Row] = []
    if readable or found.groups:
        rows += [("behind", str(found.behind)), ("groups", str(found.groups))]
    if readable or found.subscribers:
        rows.append(("subscribers", str(found.subscribers)))
    if found.bound:
        rows.append(("bound", bound_option(found.bound)))
    return [
        (
            name,
            f"{value!s} ({_MEANINGS[name]})"
            if readable and name in _MEANINGS and value != "0"
            else value,
        )
        for name, value in rows
    ]


def bound_option(bound: int) -> str:
    """Return the option of `configure` that sets the limit which holds messages back."""
    return "max-leased" if bound == Bound.LEASED_MAX else describe_number(Bound, bound)


def settings_for_scripts(settings: dict[int, int | bytes]) -> dict[int, int | bytes]:
    """Drop the settings of groups and limits that have their defaults. Otherwise a script that
    runs `grep leased` on the rows of any queue would also find max-leased."""
    return {
        setting: value
        for setting, value in settings.items()
        if setting < Setting.GROUP_LIMIT or value != SETTING_DEFAULTS[setting]
    }


def setting_rows(settings: dict[int, int | bytes], queue: str, readable: bool = False) -> list[Row]:
    """Return the settings in the form of the options of `configure`.

    Times are in seconds and sizes in bytes, unless `readable` adds units.
    """
    rows: list[Row] = []
    for setting, value in sorted(settings.items()):
        option = _OPTIONS[setting - 1]
        if isinstance(value, bytes):  # only DEAD_LETTER is bytes
            default = default_dead_letter(to_bytes(queue))
            rows.append((option, value or (default + b" (default)" if default else b"none")))
        elif option in WORDS:
            rows.append(
                (option, next(word for word, number in WORDS[option].items() if number == value))
            )
        elif setting in TIMES:
            rows.append((option, readable_duration(value) if readable else seconds_text(value)))
        elif setting == Setting.RATE_PER_DAY:
            rows.append((option, readable_rate(value)))
        elif setting == Setting.PAUSED:
            rows.append((option, "yes" if value else "no"))
        elif readable and option == "max-bytes":
            rows.append((option, readable_size(value, exact=True)))
        else:
            rows.append((option, str(value)))
    return rows
