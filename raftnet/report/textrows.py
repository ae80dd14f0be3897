"""Converts results to the text rows that `mqclient` prints and `raftnet web` returns.

A row is a name and a value. With `readable`, the rows are for people and have units. Without it,
they are for scripts. A queue's `settings` are a dict by setting number, and their rows are named
after the options of the command `configure`.
"""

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
    """Return rows for the counts and settings in a queue's description, `found`. If `readable`,
    they have units."""
    numbers = found._asdict()
    settings = numbers.pop("settings")
    numbers["configured"] = _yes_or_no(found.configured)
    if readable:
        numbers |= {key: readable_size(numbers[key]) for key in ("ready_bytes", "held_bytes")}
    counts = [(field.replace("_", "-"), str(value)) for field, value in numbers.items()]
    if readable:
        return [
            *counts,
            *_feature_rows(found, readable=True),
            *setting_rows(settings, name, readable=True),
        ]
    # Scripts do not get the settings of features that the queue does not use. The rows about
    # groups, subscribers and limits are optional too, and come last.
    return [
        *counts,
        *setting_rows(settings_for_scripts(settings), name),
        *_feature_rows(found, readable=False),
    ]


def _yes_or_no(value: int) -> str:
    if value:
        return "yes"
    return "no"


def _feature_rows(description: Description, readable: bool) -> list[Row]:
    """Return the rows about a queue's groups and subscribers, and about any limit that is holding
    back its ready messages.

    Scripts get the rows about groups and subscribers only if the queue has some. People always get
    them, with explanations."""
    rows: list[Row] = []
    if readable or description.groups:
        # `behind` counts the messages that wait for their turn in a group.
        rows += [("behind", str(description.behind)), ("groups", str(description.groups))]
    if readable or description.subscribers:
        rows.append(("subscribers", str(description.subscribers)))
    if description.bound:  # the kind of limit, which is shown as the name of its option
        rows.append(("bound", bound_option(description.bound)))
    if not readable:
        return rows

    explained: list[Row] = []
    for name, value in rows:
        if name in _MEANINGS and value != "0":
            value = f"{value!s} ({_MEANINGS[name]})"
        explained.append((name, value))
    return explained


def bound_option(bound: int) -> str:
    """Return the name of the `configure` option for a `Bound`, the kind of limit that is holding
    back a queue's ready messages."""
    if bound == Bound.LEASED_MAX:
        return "max-leased"
    return describe_number(Bound, bound)


def settings_for_scripts(settings: dict[int, int | bytes]) -> dict[int, int | bytes]:
    """Return the settings that scripts get. The settings for groups, limits and pausing are left
    out while they have their default values. Otherwise `grep leased` on the rows of any queue would
    also find max-leased."""
    # The settings for groups, limits and pausing have the numbers from GROUP_LIMIT upwards.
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
        option = _OPTIONS[setting - 1]  # settings are numbered from 1
        if isinstance(value, bytes):  # only DEAD_LETTER is bytes
            rows.append((option, value or _default_dead_letter_text(queue)))
        else:
            rows.append((option, _number_text(setting, option, value, readable)))
    return rows


def _default_dead_letter_text(queue: str) -> bytes:
    default = default_dead_letter(to_bytes(queue))
    if default:
        return default + b" (default)"
    return b"none"


def _number_text(setting: int, option: str, value: int, readable: bool) -> str:
    """Return the value of a numeric setting as its option of `configure` takes it."""
    if option in WORDS:  # the value is one of a few words, and is stored as a number
        return next(word for word, number in WORDS[option].items() if number == value)
    if setting in TIMES:
        if readable:
            return readable_duration(value)
        return seconds_text(value)
    if setting == Setting.RATE_PER_DAY:
        return readable_rate(value)
    if setting == Setting.PAUSED:
        return _yes_or_no(value)
    if readable and option == "max-bytes":
        return readable_size(value, exact=True)
    return str(value)
