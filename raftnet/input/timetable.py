"""The rules and time zones of schedules: checking them for a client, parsing them for the leader.

A rule is stored as text: "every 60s", or the five fields of crontab(5). ticktimes.py calculates
when a rule is due. All errors are a MalformedError of one line.
"""

import functools
import re
from typing import TYPE_CHECKING, NamedTuple

from raftnet.errors import MalformedError
from raftnet.input.quoting import shown

if TYPE_CHECKING:
    from datetime import tzinfo

    Zone = str | tzinfo

UTC = "UTC"
EVERY_S_MAX = 1_000_000_000
_RULE_CHARACTERS_MAX = 255
_SHORTHANDS = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@midnight": "0 0 * * *",
    "@annually": "0 0 1 1 *",
}
_MONTHS = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
_WEEKDAYS = ("sun", "mon", "tue", "wed", "thu", "fri", "sat")
_MONTH_DAYS = (31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31)
# The capital letter excludes files that are not zones or differ between machines ("localtime").
_ZONE_NAME = r"(?a)[A-Z][\w+-]{0,31}(/[\w+-]{1,32}){0,2}"


class _Field(NamedTuple):
    """One field of a cron rule, with the range of its values."""

    title: str
    low: int
    high: int
    names: tuple[str, ...] = ()  # the names of the values, starting with that of `low`


_FIELDS = (
    _Field("minute", 0, 59),
    _Field("hour", 0, 23),
    _Field("day of the month", 1, 31),
    _Field("month", 1, 12, _MONTHS),
    _Field("day of the week", 0, 7, _WEEKDAYS),
)


class Cron(NamedTuple):
    """A parsed cron rule, with the values of each field in ascending order."""

    minutes: list[int]
    hours: list[int]
    days: list[int]
    months: list[int]
    weekdays: list[int]  # Sunday is 0 or 7
    either_day: bool  # neither day field starts with *, so a day has to match only one
    real_time: bool  # the hour field starts with *, so clock changes get no special care


def checked_rule(every_s: float | None, cron: str | None, zone: Zone | None) -> tuple[str, str]:
    """Validate a user's interval or cron rule and time zone. Return the rule and zone to store."""
    if (every_s is None) == (cron is None):
        raise MalformedError(
            "a schedule needs either an interval (every) or a cron rule: specify "
            "exactly one of them"
        )
    if every_s is not None:
        if zone is not None:
            raise MalformedError(
                f"the time zone {shown(zone)} has no effect on an interval "
                "(every): omit the zone, or use a cron rule"
            )
        return f"every {_whole_seconds(every_s)}s", UTC
    if not isinstance(cron, str) or len(cron) > _RULE_CHARACTERS_MAX:
        raise MalformedError(
            f"{shown(cron)} is not a cron rule: use a text of at most "
            f"{_RULE_CHARACTERS_MAX} characters, such as '30 2 * * mon-fri'"
        )
    rule = " ".join(cron.split())
    rule = _SHORTHANDS.get(rule.lower(), rule)
    _parse_cron(rule)  # only to validate it
    return rule, _checked_zone(zone)


@functools.lru_cache(maxsize=256)
def parse_rule(rule: str) -> int | Cron:
    """Parse a stored rule. An interval is returned as its number of seconds."""
    interval = re.fullmatch(r"every ([0-9]{1,10})s", rule)
    if interval:
        return _whole_seconds(int(interval[1]))
    return _parse_cron(rule)


def load_zone(name: str) -> tzinfo | None:
    """Return the time zone from this machine's files, or None. UTC needs no file."""
    if name == UTC:
        import datetime

        return datetime.UTC
    if not re.fullmatch(_ZONE_NAME, name):
        return None
    try:
        import zoneinfo  # slow to import, and most programs never need it

        return zoneinfo.ZoneInfo(name)
    except Exception:  # noqa: BLE001 - the type differs for a missing file, a folder or damage
        return None


def _checked_zone(zone: object) -> str:
    """Return the name of a time zone, given as a name or a ZoneInfo. None means UTC.

    Raise MalformedError if the zone is unknown.
    """
    zone = getattr(zone, "key", None) or zone  # the name of a ZoneInfo
    if zone in (None, UTC, "utc") or zone == load_zone(UTC):
        return UTC
    if isinstance(zone, str) and re.fullmatch(_ZONE_NAME, zone):
        if load_zone(zone) is not None:
            return zone
        # If even a well-known zone is missing, this machine has no time zone database.
        has_zone_data = load_zone("Europe/London") is not None
        if not has_zone_data:  # accept the name, and leave the check to the cluster's leader
            return zone
    raise MalformedError(
        f"unknown time zone {shown(zone)}: use a name from the IANA database, "
        "such as Europe/Berlin, America/New_York or UTC"
    )


def _whole_seconds(every_s: object) -> int:
    """Return an interval as an int. Raise MalformedError unless it is whole and within range."""
    # Rounding accepts a product such as 1.1 * 3600, which is not exact as a float.
    if (
        isinstance(every_s, int | float)
        and not isinstance(every_s, bool)
        and 1 <= every_s <= EVERY_S_MAX
        and round(every_s, 6) == round(every_s)
    ):
        return round(every_s)
    raise MalformedError(
        f"cannot schedule every {shown(every_s)} seconds: use a whole number of "
        f"seconds from 1 to {EVERY_S_MAX}"
    )


def _parse_cron(rule: str) -> Cron:
    """Parse the five fields of a cron rule, separated by single spaces, or raise MalformedError."""
    texts = rule.split(" ")
    try:
        if len(texts) != len(_FIELDS):
            raise MalformedError(
                "write five fields (minute, hour, day of the month, month, day of "
                "the week), such as '30 2 * * mon-fri'"
            )
        minutes, hours, days, months, weekdays = map(_field_values, texts, _FIELDS)
        _, hour_text, day_text, _, weekday_text = texts
        # As in crontab(5): if both day fields are restricted, a day has to match only one of them.
        either_day = not day_text.startswith("*") and not weekday_text.startswith("*")
        # Refuse a date such as February 30. `days` is sorted, so `days[0]` is the earliest.
        if not either_day and all(days[0] > _MONTH_DAYS[month - 1] for month in months):
            raise MalformedError(
                f"it is never due, because none of its months has {days[0]} "
                "days; change the day or the month"
            )
    except MalformedError as error:
        raise MalformedError(f"invalid cron rule {shown(rule)}: {error}") from None
    # When summer time ends, an hour repeats. A rule whose hour is * or */N follows real time, and
    # is due in that hour both times. A rule with fixed hours is due only the first time.
    follows_real_time = hour_text.startswith("*")
    return Cron(minutes, hours, days, months, weekdays, either_day, follows_real_time)


def _field_values(text: str, field: _Field) -> list[int]:
    """Return the sorted values of one field, whose items are separated by commas."""
    values: set[int] = set()
    for item in text.split(","):
        values.update(_item_values(item, field))
    return sorted(values)


def _item_values(item: str, field: _Field) -> range:
    """Return the values of one item of a field: `*`, `5` or `1-5`, each with an optional `/2`."""
    span, slash, step_text = item.partition("/")
    first, dash, last = span.partition("-")
    if span == "*":
        low = field.low
        high = field.high
    else:
        low = high = _value(first, field)
        if dash:
            high = _value(last, field)
        elif slash:  # 5/2 runs from 5 to the field's highest value
            high = field.high
    is_weekday = field is _FIELDS[-1]
    if is_weekday and high == 0 and low > 0:
        high = 7  # Sunday at the end of a range, as in fri-sun
    if low > high:
        raise MalformedError(
            f"the range {shown(span)} runs backwards; write it as two ranges, separated by a comma"
        )
    step = 1
    if slash:
        valid_steps = _Field(f"step for the {field.title}", low=1, high=field.high - field.low + 1)
        step = _value(step_text, valid_steps)
    return range(low, high + 1, step)


def _value(word: str, field: _Field) -> int:
    """Parse one value of a field, given as a number or a name, or raise MalformedError."""
    if word.isascii() and word.lower() in field.names:
        return field.low + field.names.index(word.lower())
    if word.isascii() and word.isdigit() and field.low <= int(word) <= field.high:
        return int(word)
    text = f"{shown(word)} is not a valid {field.title}; use {field.low} to {field.high}"
    if field.names:
        text += f", or {field.names[0]} to {field.names[-1]}"
    raise MalformedError(text)
