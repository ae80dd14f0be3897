"""The *ticks* of a schedule: the times at which its rule (timetable.py) is due.

A rule is an interval in seconds, or a Cron. A *local time* is what a clock in the schedule's zone
shows: a naive datetime, or in seconds a Unix time plus the zone's UTC offset.

When the clocks change, some local times do not exist (a *gap*) or occur twice. A cron rule whose
hour field starts with * follows *real time*: it is due whenever the clock shows a matching time.
Any other rule is due once at the end of a gap, and only the first time in a repeated hour.

A repeated hour has two *passes*. As in `datetime`, `fold` is 0 for the first and 1 for the second.
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from datetime import date, datetime, timedelta, tzinfo
from typing import NamedTuple

from raftnet.input.timetable import Cron

# The start of the year 9900. The rarest rule is due every 40 years, and datetime ends with 9999.
_END_S = 250_246_627_200
_EPOCH = datetime.fromisoformat("1970-01-01")
_SECOND = timedelta(seconds=1)
_COUNTED_S = 1_461 * 86_400  # four years; the ticks of a longer period are extrapolated from these

RuleAndZone = tuple[int | Cron, tzinfo]


class TickTime(NamedTuple):
    """A Unix time, and the zone's UTC offset at that time."""

    unix_s: int
    offset_s: int


def next_tick(
    rule: int | Cron, zone: tzinfo, after_s: int, after_local_s: int = 0
) -> TickTime | None:
    """Return the rule's first tick after the Unix time `after_s`, or None from the year 9900 on.

    `after_local_s` is the local time of the previous tick, in seconds. If the zone data has changed
    since then, that local time could come again, and the schedule would run twice for it. So a rule
    that does not follow real time is due only at a later local time.
    """
    after_s = max(after_s, 0)
    if max(after_s, after_local_s) >= _END_S:
        return None
    if isinstance(rule, int):  # an interval: its ticks are its multiples since 1970, in any zone
        previous_multiple_s = after_s - after_s % rule
        return TickTime(previous_multiple_s + rule, offset_s=0)
    if rule.real_time:
        unix_s = min(_next_match_s(rule, zone, after_s, fold) for fold in (0, 1))
    else:
        start_local_s = max(after_s + _offset_s(zone, after_s), after_local_s)
        local_times = _local_times(rule, after=_EPOCH + _SECOND * start_local_s)
        due_times = (_first_unix_s_at(local, zone) for local in local_times)
        # In the second pass of a repeated hour, a later local time may have been reached already.
        unix_s = next(due_s for due_s in due_times if due_s > after_s)
    return TickTime(unix_s, _offset_s(zone, unix_s))


def count_ticks(rule: int | Cron, zone: tzinfo, after_s: int, until_s: int) -> tuple[int, bool]:
    """Count the ticks after the Unix time `after_s`, up to and including `until_s`.

    Return the count, and whether it is only an estimate. To bound the work, the count for a period
    of more than four years (_COUNTED_S) is extrapolated. Only one clock change is considered,
    because a change to summer time and the change back cancel out.
    """
    if isinstance(rule, int):
        return until_s // rule - after_s // rule, False
    if until_s - after_s > _COUNTED_S:
        count, _ = count_ticks(rule, zone, after_s, after_s + _COUNTED_S)
        return count * (until_s - after_s) // _COUNTED_S, True
    old_offset_s = _offset_s(zone, after_s)
    new_offset_s = _offset_s(zone, until_s)
    if old_offset_s == new_offset_s:
        return _count_local(rule, after_s + old_offset_s, until_s + old_offset_s), False

    # Find the last second before the clock change, and count both sides of it separately.
    seconds_to_change = bisect_left(
        range(after_s, until_s), True, key=lambda unix_s: _offset_s(zone, unix_s) != old_offset_s
    )
    last_old_s = after_s + seconds_to_change - 1
    count = _count_local(rule, after_s + old_offset_s, last_old_s + old_offset_s)
    if rule.real_time:
        count += _count_local(rule, last_old_s + new_offset_s, until_s + new_offset_s)
        return count, False
    last_old_local_s = last_old_s + old_offset_s
    if new_offset_s > old_offset_s:
        # The clock jumps forward. All matches in the gap, and in the first second after it, make a
        # single tick. Ordinary counting resumes after that second.
        resumed_local_s = last_old_s + 1 + new_offset_s
        if _count_local(rule, last_old_local_s, resumed_local_s):
            count += 1
    else:
        # The clock jumps back. The second pass has no ticks, so counting resumes after its end.
        resumed_local_s = last_old_local_s
    count += _count_local(rule, resumed_local_s, until_s + new_offset_s)
    return count, False


def _count_local(rule: Cron, after_s: int, until_s: int) -> int:
    """Count the matching local times after `after_s`, up to and including `until_s`.

    Both bounds are local times in seconds.
    """
    after = _EPOCH + _SECOND * after_s
    until = _EPOCH + _SECOND * until_s

    def ticks_up_to(day: date, moment: datetime) -> int:
        """Return how many ticks of a matching day are at or before `moment`."""
        if day > moment.date():
            return 0
        if day < moment.date():
            return len(rule.hours) * len(rule.minutes)
        earlier_hours = bisect_left(rule.hours, moment.hour)
        ticks = earlier_hours * len(rule.minutes)
        if moment.hour in rule.hours:
            ticks += bisect_left(rule.minutes, moment.minute + 1)
        return ticks

    count = 0
    for day in _days(rule, after.date()):
        if day > until.date():
            break
        count += ticks_up_to(day, until) - ticks_up_to(day, after)
    return max(0, count)


def _next_match_s(rule: Cron, zone: tzinfo, after_s: int, fold: int) -> int:
    """Return the first Unix time after `after_s` at which the clock shows a matching time.

    In a repeated hour, only the first pass counts if `fold` is 0, and only the second if it is 1.
    """
    now = datetime.fromtimestamp(after_s, zone).replace(tzinfo=None)
    # Suppose that it is 2:30 in the first pass of a repeated hour. Then 2:10 of the second pass is
    # still to come. So a search in the second pass starts an hour earlier. In all other cases,
    # `rewind_s` is 0.
    rewind_s = max(_unix_s(now, zone, fold) - after_s, 0)
    for local in _local_times(rule, after=now - _SECOND * rewind_s):
        passes_s = (_unix_s(local, zone, fold=0), _unix_s(local, zone, fold=1))
        is_in_gap = passes_s[0] > passes_s[1]  # Python reverses the two for a time that is skipped
        if not is_in_gap and passes_s[fold] > after_s:
            return passes_s[fold]
    return _END_S  # every matching time is in a gap


def _first_unix_s_at(local: datetime, zone: tzinfo) -> int:
    """Return the Unix time at which the clock first shows that local time, or jumps over it."""
    first_s = _unix_s(local, zone, fold=0)
    second_s = _unix_s(local, zone, fold=1)
    if first_s <= second_s:  # the local time exists, once or twice
        return first_s
    # The local time is in a gap. Python then returns a time after the clock change for fold 0, and
    # one before it for fold 1. Search between them for the first second that has the new offset.
    new_offset_s = _offset_s(zone, first_s)
    seconds_to_change = bisect_left(
        range(second_s, first_s), new_offset_s, key=lambda unix_s: _offset_s(zone, unix_s)
    )
    return second_s + seconds_to_change


def _local_times(rule: Cron, after: datetime) -> Iterator[datetime]:
    """Yield the local times after `after` that match the rule, in order."""
    start = after.replace(second=0) + timedelta(minutes=1)
    for day in _days(rule, start.date()):
        first_hour = first_minute = 0
        if day == start.date():
            first_hour = start.hour
            first_minute = start.minute
        for hour in rule.hours[bisect_left(rule.hours, first_hour) :]:
            minutes = rule.minutes
            if hour == first_hour:
                minutes = minutes[bisect_left(minutes, first_minute) :]
            for minute in minutes:
                yield _EPOCH.replace(day.year, day.month, day.day, hour, minute)


def _days(rule: Cron, start: date) -> Iterator[date]:
    """Yield the days from `start` on that match the rule, in order.

    The rarest match is February 29 on a given weekday, which can take 40 years to recur. The search
    covers a little more than that.
    """
    iso_weekdays = {weekday or 7 for weekday in rule.weekdays}  # cron's Sunday may be 0
    day_numbers: Sequence[int] = rule.days
    # If a rule restricts both the day of the month and the weekday, a day has to match only one of
    # them (`either_day`). Then every day of the month is a candidate.
    if rule.either_day:
        day_numbers = range(1, 32)
    for year in range(start.year, start.year + 42):
        for month in rule.months:
            if (year, month) < (start.year, start.month):
                continue
            first_of_month = date(year, month, 1)
            for number in day_numbers:
                day = date.fromordinal(first_of_month.toordinal() + number - 1)
                if day < start or day.month != month:  # the month may have too few days
                    continue
                # If the rule's weekday is *, `iso_weekdays` has all seven days.
                if day.isoweekday() in iso_weekdays or (rule.either_day and number in rule.days):
                    yield day


def _unix_s(local: datetime, zone: tzinfo, fold: int) -> int:
    """Return the Unix time of a local time. `fold` 1 selects the second pass of a repeated hour."""
    return int(local.replace(tzinfo=zone, fold=fold).timestamp())


def _offset_s(zone: tzinfo, unix_s: int) -> int:
    """Return the zone's UTC offset at a Unix time, in seconds."""
    offset = datetime.fromtimestamp(unix_s, zone).utcoffset() or timedelta()
    return offset // _SECOND
