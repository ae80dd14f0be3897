"""The times at which a schedule's rule (timetable.py) is due.

A local time is a naive datetime. When the clocks change, some local times do not exist (a gap) or
occur twice. A cron rule whose hour field starts with * follows real time: it is due whenever the
clock shows a matching time. Any other rule is due once at the end of a gap, and only the first
time in a repeated hour.
"""

from bisect import bisect_left
from collections.abc import Iterator
from datetime import date, datetime, timedelta, tzinfo
from itertools import takewhile
from typing import NamedTuple

from raftnet.input.timetable import Cron

# The start of the year 9900. The rarest rule is due every 40 years, and datetime ends with 9999.
_END_S = 250_246_627_200
_EPOCH = datetime.fromisoformat("1970-01-01")
_SECOND = timedelta(seconds=1)
_COUNTED_S = 1_461 * 86_400  # four years; the ticks of a longer time are estimated from these

RuleAndZone = tuple[int | Cron, tzinfo]


class TickTime(NamedTuple):
    """A Unix time, and the zone's UTC offset at that time."""

    unix_s: int
    offset_s: int


def next_tick(
    rule: int | Cron, zone: tzinfo, after_s: int, after_local_s: int = 0
) -> TickTime | None:
    """Return the rule's first tick after a Unix time, or None if that time is absurdly late.

    `after_local_s` is the previous tick plus its offset. A rule that does not follow real time is
    due only at a later local time, so it does not run twice if the zone data has changed.
    """
    after_s = max(after_s, 0)
    if max(after_s, after_local_s) >= _END_S:
        return None
    if isinstance(rule, int):
        return TickTime(after_s - after_s % rule + rule, 0)
    if rule.real_time:
        unix_s = min(_first_showing(rule, zone, after_s, fold) for fold in (0, 1))
    else:
        after = _EPOCH + _SECOND * max(after_s + _offset_s(zone, after_s), after_local_s)
        reached = (_reached_s(local, zone) for local in _local_times(rule, after))
        unix_s = next(each for each in reached if each > after_s)
    return TickTime(unix_s, _offset_s(zone, unix_s))


def count_ticks(rule: int | Cron, zone: tzinfo, after_s: int, until_s: int) -> tuple[int, bool]:
    """Return the number of ticks after one Unix time and up to another, and whether it is only an
    estimate. The work is bounded. Only one clock change is considered, as pairs cancel out."""
    if isinstance(rule, int):
        return until_s // rule - after_s // rule, False
    if until_s - after_s > _COUNTED_S:
        count, _ = count_ticks(rule, zone, after_s, after_s + _COUNTED_S)
        return count * (until_s - after_s) // _COUNTED_S, True
    old_s, new_s = _offset_s(zone, after_s), _offset_s(zone, until_s)
    if old_s == new_s:
        return _count_local(rule, after_s + old_s, until_s + old_s), False
    last_old_s = (
        after_s
        - 1
        + bisect_left(
            range(after_s, until_s), True, key=lambda unix_s: _offset_s(zone, unix_s) != old_s
        )
    )
    count = _count_local(rule, after_s + old_s, last_old_s + old_s)
    if rule.real_time:
        return count + _count_local(rule, last_old_s + new_s, until_s + new_s), False
    # The times in a gap, and the first one after it, are a single tick.
    resumed_s = last_old_s + max(old_s, new_s + 1)
    return (
        count
        + bool(_count_local(rule, last_old_s + old_s, resumed_s))
        + _count_local(rule, resumed_s, until_s + new_s)
    ), False


def _count_local(rule: Cron, after_s: int, until_s: int) -> int:
    """Return the number of matching local times after one, and up to another."""
    after, until = _EPOCH + _SECOND * after_s, _EPOCH + _SECOND * until_s

    def passed(day: date, moment: datetime) -> int:
        if day != moment.date():
            return len(rule.hours) * len(rule.minutes) * (day < moment.date())
        return bisect_left(rule.hours, moment.hour) * len(rule.minutes) + (
            moment.hour in rule.hours
        ) * bisect_left(rule.minutes, moment.minute + 1)

    days = takewhile(lambda day: day <= until.date(), _days(rule, after.date()))
    return max(0, sum(passed(day, until) - passed(day, after) for day in days))


def _first_showing(rule: Cron, zone: tzinfo, after_s: int, fold: int) -> int:
    """Return when the clock next shows a matching time. Of a repeated hour, only the first pass
    counts with `fold` 0, and only the second with 1."""
    now = datetime.fromtimestamp(after_s, zone).replace(tzinfo=None)
    after = now - _SECOND * max(_unix_s(now, zone, fold) - after_s, 0)
    for local in _local_times(rule, after):
        passes = _unix_s(local, zone, 0), _unix_s(local, zone, 1)
        if passes[0] <= passes[1] and passes[fold] > after_s:  # reversed in a gap
            return passes[fold]
    return _END_S  # every matching time is in a gap


def _reached_s(local: datetime, zone: tzinfo) -> int:
    """Return when the clock first shows that local time, or jumps over it."""
    first_s, second_s = _unix_s(local, zone, 0), _unix_s(local, zone, 1)
    if first_s <= second_s:
        return first_s
    # In a gap, the two readings lie on either side of the clock change.
    return second_s + bisect_left(
        range(second_s, first_s),
        _offset_s(zone, first_s),
        key=lambda unix_s: _offset_s(zone, unix_s),
    )


def _local_times(rule: Cron, after: datetime) -> Iterator[datetime]:
    """Yield the matching local times after the given one, in order."""
    start = after.replace(second=0) + timedelta(minutes=1)
    for day in _days(rule, start.date()):
        earliest = (start.hour, start.minute) if day == start.date() else (0, 0)
        for hour in rule.hours[bisect_left(rule.hours, earliest[0]) :]:
            skipped = bisect_left(rule.minutes, earliest[1]) if hour == earliest[0] else 0
            for minute in rule.minutes[skipped:]:
                yield _EPOCH.replace(day.year, day.month, day.day, hour, minute)


def _days(rule: Cron, start: date) -> Iterator[date]:
    """Yield the matching days from `start` on, for as long as the rarest rule needs."""
    weekdays = {weekday or 7 for weekday in rule.weekdays}
    for year in range(start.year, start.year + 42):
        for month in rule.months:
            if (year, month) < (start.year, start.month):
                continue
            first = date(year, month, 1)
            for number in range(1, 32) if rule.either_day else rule.days:
                day = date.fromordinal(first.toordinal() + number - 1)
                if (
                    day >= start
                    and day.month == month
                    and (day.isoweekday() in weekdays or rule.either_day and number in rule.days)
                ):
                    yield day


def _unix_s(local: datetime, zone: tzinfo, fold: int) -> int:
    return int(local.replace(tzinfo=zone, fold=fold).timestamp())


def _offset_s(zone: tzinfo, unix_s: int) -> int:
    return (datetime.fromtimestamp(unix_s, zone).utcoffset() or timedelta()) // _SECOND
