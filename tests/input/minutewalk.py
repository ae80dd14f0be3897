"""A second calculation of ticks, which shares no code with the product: it reads the clock of a
zone once a minute, as cron does. Each rule is written twice, as text and as a Python condition."""

import unittest
import zoneinfo
from datetime import UTC, datetime, timedelta

from raftnet.input.ticktimes import next_tick
from raftnet.input.timetable import parse_rule

ZONES = ("Europe/Berlin", "America/Santiago", "Australia/Lord_Howe")
MINUTE = timedelta(minutes=1)
MON, FRI, SAT, SUN = 0, 4, 5, 6
RULES = {
    "* * * * *": lambda t: True,
    "*/15 * * * *": lambda t: t.minute % 15 == 0,
    "0 * * * *": lambda t: t.minute == 0,
    "45 */2 * * *": lambda t: t.minute == 45 and t.hour % 2 == 0,
    "10,40 * * * sun": lambda t: t.minute in (10, 40) and t.weekday() == SUN,
    "50 */23 * * 6": lambda t: t.minute == 50 and t.hour in (0, 23) and t.weekday() == SAT,
    "0 0 * * *": lambda t: (t.hour, t.minute) == (0, 0),
    "30 2 * * *": lambda t: (t.hour, t.minute) == (2, 30),
    "0 2 * * 7": lambda t: (t.hour, t.minute) == (2, 0) and t.weekday() == SUN,
    "0 3 * * *": lambda t: (t.hour, t.minute) == (3, 0),
    "45 1 * * *": lambda t: (t.hour, t.minute) == (1, 45),
    "59 23 * * fri-sun": lambda t: (t.hour, t.minute) == (23, 59) and t.weekday() >= FRI,
    "15 0,2 * * 0": lambda t: t.minute == 15 and t.hour in (0, 2) and t.weekday() == SUN,
    "* 0-3,23 * * *": lambda t: t.hour <= 3 or t.hour == 23,
    "5-55/10 0-23 * * *": lambda t: t.minute % 10 == 5,
    "0 9-17/4 * * MON-FRI": lambda t: t.minute == 0 and t.hour in (9, 13, 17) and t.weekday() < SAT,
    "20 2 13,31 * mon": lambda t: (
        (t.hour, t.minute) == (2, 20) and (t.day in (13, 31) or t.weekday() == MON)
    ),
    "10 0 */2 * sun": lambda t: (t.hour, t.minute) == (0, 10) and t.day % 2 and t.weekday() == SUN,
    "20/20 2 1-7 apr,oct *": lambda t: (
        t.minute in (20, 40) and t.hour == 2 and t.day <= 7 and t.month in (4, 10)
    ),
    "0 0 29 2 *": lambda t: (t.month, t.day, t.hour, t.minute) == (2, 29, 0, 0),
}


def _has_zones():
    try:
        return all(map(zoneinfo.ZoneInfo, ZONES))
    except zoneinfo.ZoneInfoNotFoundError:
        return False


needs_zones = unittest.skipUnless(_has_zones(), "this machine has no zone data: install tzdata")


def unix(text):
    """Return the Unix time of a UTC time such as "2027-03-28 01:00"."""
    return int(datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp())


def walk(zone, start_s, end_s):
    """Return each rule's ticks, as (Unix time, offset), between two times that are left out."""
    ticks = {rule: [] for rule in RULES}
    checks = [(ticks[rule], matches, rule.split()[1][0] == "*") for rule, matches in RULES.items()]
    latest = datetime.fromtimestamp(start_s, zone).replace(tzinfo=None)
    for now_s in range(start_s + 60, end_s, 60):
        now = datetime.fromtimestamp(now_s, zone)
        tick, shown = (now_s, now.utcoffset().total_seconds()), [now.replace(tzinfo=None)]
        new = []  # the minutes that the clock has reached or passed for the first time
        while latest < shown[0]:
            latest += MINUTE
            new.append(latest)
        for found, matches, real_time in checks:
            if any(map(matches, shown if real_time else new)):
                found.append(tick)
    return ticks


def calculated(rule, zone, start_s, end_s):
    """Return the product's ticks between two times, each calculated from the one before."""
    ticks, tick = [], next_tick(parse_rule(rule), zone, start_s)
    while tick.unix_s < end_s:
        ticks.append(tick)
        tick = next_tick(parse_rule(rule), zone, tick.unix_s, tick.unix_s + tick.offset_s)
    return ticks
