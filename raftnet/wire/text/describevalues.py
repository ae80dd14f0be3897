"""The one-line text form of messages, names, lists and settings. Rules: as in describe.py."""

import json
from collections.abc import Iterable
from itertools import islice

from raftnet.wire.auth import Role
from raftnet.wire.queuecommands import Expired, Overflow, Setting
from raftnet.wire.shards import slots_in

MESSAGE_BYTES_SHOWN = 200
MESSAGES_SHOWN = 100
_TIME_UNITS = (("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1))


def readable_duration(ms: int) -> str:
    """Return a duration exactly, as options accept it: 250ms, 5m, 1h30m, 2d, 0s."""
    text = ""
    for unit, unit_ms in _TIME_UNITS:
        count, ms = divmod(ms, unit_ms)
        text += f"{count}{unit}" if count else ""
    return text or "0s"


def readable_size(size: int, exact: bool = False) -> str:
    """Return a size as options accept it, to one decimal: 512, 64M, 1.5G.

    With `exact`, a size that would have to be rounded is returned as a number of bytes.
    """
    for power, unit in enumerate("KMGT", 1):
        number = round(size / 1024**power, 1)
        if size >= 1024 and (number < 1024 or unit == "T"):
            text = f"{number:.1f}".removesuffix(".0") + unit
            return str(size) if exact and number * 1024**power != size else text
    return str(size)


def readable_rate(per_day: int) -> str:
    """Return a rate exactly, as options accept it: 10/s, 100/m, 5/h, 2/d, or 0 for none."""
    for unit, per_unit in (("s", 86_400), ("m", 1_440), ("h", 24)):
        if per_day % per_unit == 0:
            return f"{per_day // per_unit}/{unit}" if per_day else "0"
    return f"{per_day}/d"


def describe_option(name: str, value: bytes | int) -> str:
    """Return " NAME VALUE", or "" if the value is empty or 0."""
    if not value:
        return ""
    return f" {name} {describe_name(value) if isinstance(value, bytes) else value}"


def describe_tags(group: bytes, keep_ms: int, readable: bool = False) -> str:
    """Return a message's group and keep time, each after a space, if it has them."""
    return describe_option("group", group) + (
        f" keep {describe_time(keep_ms, readable)}" if keep_ms else "")


def describe_time(ms: int, readable: bool) -> str:
    """Return a duration, for people or in milliseconds."""
    return readable_duration(ms) if readable else f"{ms} ms"


def describe_bytes(data: bytes) -> str:
    """A message or a name in double quotes; bytes that are no UTF-8 become \\xNN."""
    text = json.dumps(data[:MESSAGE_BYTES_SHOWN].decode("utf-8", "backslashreplace"),
                      ensure_ascii=False)
    # json leaves some characters that would break a line or turn it around on a terminal
    text = "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in text)
    if len(data) > MESSAGE_BYTES_SHOWN:
        text += f"... ({len(data)} bytes)"
    return text


def describe_name(name: bytes) -> str:
    """The name of a queue or a key: bare where that is clear, else in quotes."""
    text = name.decode("utf-8", "backslashreplace")
    if text and text.isprintable() and not any(c in ' "\\' for c in text):
        return text
    return describe_bytes(name)


def describe_number(kinds: type, number: int) -> str:
    """The name of a member of an enum in lower case, also where it is newer than this program."""
    try:
        return kinds(number).name.lower()
    except ValueError:
        return str(number)


def describe_list(texts: Iterable[str], count: int) -> str:
    """The first of `count` texts, and how many were left out."""
    shown = list(islice(texts, MESSAGES_SHOWN))
    left_out = count - len(shown)
    return " ".join(shown) + (f" ... ({left_out} more)" if left_out else "")


def describe_settings(settings: dict[int, int | bytes], readable: bool = False) -> str:
    """`name value` of each; if `readable`, as the options of `configure` have them."""
    texts = []
    for setting, value in settings.items():
        name = describe_number(Setting, setting)
        if setting == Setting.DEAD_LETTER:
            value = describe_name(value) if value else "default"
        elif setting == Setting.OVERFLOW:
            value = describe_number(Overflow, value)
        elif setting == Setting.EXPIRED:
            value = describe_number(Expired, value)
        texts.append(_readable_setting(name, value) if readable else f"{name} {value}")
    return " ".join(texts)


def _readable_setting(name: str, value: int | str) -> str:
    if name.endswith("_ms"):
        value = readable_duration(value)
    elif name == "bytes_max":
        value = readable_size(value, exact=True)
    elif name == "rate_per_day":
        value = readable_rate(value)
    elif name == "paused":
        value = "yes" if value else "no"
    elif name in ("overflow", "expired"):
        value = value.replace("_", "-")
    name = {"messages_max": "max_messages", "bytes_max": "max_bytes", "leased_max": "max_leased",
            "rate_per_day": "rate"}.get(name, name)
    return f"{name.removesuffix('_ms').replace('_', '-')} {value}"


def describe_rights(role: int, prefix: bytes, expires_ms: int, readable: bool = False) -> str:
    """Return the role of a token, with its prefix and expiry if it has them."""
    expiry = f"at Unix time {expires_ms // 1_000}" if readable else f"{expires_ms} ms"
    return (f"role {describe_number(Role, role)}"
            + (f" prefix {describe_name(prefix)}" if prefix else "")
            + (f" expires {expiry}" if expires_ms else ""))


def describe_slots(slots: int) -> str:
    """Describe a set of slots as ranges, such as `3 7-9`."""
    runs: list[list[int]] = []  # each run has consecutive slots
    for slot in slots_in(slots):
        if runs and runs[-1][-1] == slot - 1:
            runs[-1].append(slot)
        else:
            runs.append([slot])
    return describe_list(map(_describe_run, runs), len(runs))


def _describe_run(consecutive_slots: list[int]) -> str:
    if len(consecutive_slots) == 1:
        return str(consecutive_slots[0])
    return f"{consecutive_slots[0]}-{consecutive_slots[-1]}"
