"""Queue settings by name. The names are the options of `mqclient configure`, with _ for -.

Rules: a name that was once accepted keeps its meaning (`_OLD_NAMES`). Times are seconds. Both times
and sizes may also be given as text, such as "5m" or "64M". A rate is per second, or text such as
"100/m".
"""

from typing import TYPE_CHECKING, Any

from raftnet.client.values.checks import U64_MAX, milliseconds, queue_name
from raftnet.errors import MalformedError
from raftnet.input.jsonquoting import shown_json
from raftnet.input.quantities import read_size
from raftnet.input.quoting import shown
from raftnet.input.rates import DAY_S, read_rate
from raftnet.wire.queuecommands import Expired, Overflow, Setting
from raftnet.wire.queueresults import Description

NAMES = {
    "dead_letter": Setting.DEAD_LETTER,
    "delivery_limit": Setting.DELIVERY_LIMIT,
    "ttl": Setting.TTL_MS,
    "max_messages": Setting.MESSAGES_MAX,
    "max_bytes": Setting.BYTES_MAX,
    "overflow": Setting.OVERFLOW,
    "dedup_window": Setting.DEDUP_WINDOW_MS,
    "backoff": Setting.BACKOFF_MS,
    "backoff_max": Setting.BACKOFF_MAX_MS,
    "expired": Setting.EXPIRED,
    "group_limit": Setting.GROUP_LIMIT,
    "max_leased": Setting.LEASED_MAX,
    "rate": Setting.RATE_PER_DAY,
    "paused": Setting.PAUSED,
}
# Settings whose values are words.
WORDS = {
    "overflow": {"refuse": int(Overflow.REFUSE), "dead-letter": int(Overflow.DEAD_LETTER)},
    "expired": {"dead-letter": int(Expired.DEAD_LETTER), "drop": int(Expired.DROP)},
}
TIMES = (Setting.TTL_MS, Setting.DEDUP_WINDOW_MS, Setting.BACKOFF_MS, Setting.BACKOFF_MAX_MS)
_FLAGS: dict[int | str, int] = {True: 1, False: 0, "yes": 1, "no": 0}
_MILLISECOND_FIELDS = [setting.name.lower() for setting in TIMES]
_OLD_NAMES = {
    "ttl_s": "ttl",
    "messages_max": "max_messages",
    "bytes_max": "max_bytes",
    "dedup_window_s": "dedup_window",
    "backoff_s": "backoff",
    "backoff_max_s": "backoff_max",
}


class Settings(dict):
    """A queue's settings. Its keys are the numbers of Setting, with times in milliseconds and the
    rate per day. A name that `configure` takes may be looked up too, and returns the value as
    `configure` takes it: times in seconds, the rate per second, words as text."""

    def __missing__(self, name: Any) -> Any:
        known = _OLD_NAMES.get(name, name)
        if known not in NAMES:
            raise KeyError(name)
        value = self[NAMES[known]]
        if isinstance(value, bytes):
            return value.decode("utf-8", "surrogateescape")
        if known in WORDS:
            return next(word for word, number in WORDS[known].items() if number == value)
        if known == "rate":
            return value / DAY_S
        if known == "paused":
            return bool(value)
        return value / 1000 if NAMES[known] in TIMES else value

    def __contains__(self, key: Any) -> bool:
        return super().__contains__(NAMES.get(_OLD_NAMES.get(key, key), key))

    def get(self, key: Any, default: Any = None) -> Any:
        """Return the setting of that name or number, or the default."""
        return self[key] if key in self else default  # noqa: SIM401

    def by_name(self) -> dict[str, Any]:
        """Return all settings as arguments for `configure`."""
        return {name: self[name] for name in NAMES if name in self}


if TYPE_CHECKING:

    class NamedDescription(Description):
        """The Description that a client returns, whose settings can be read by name."""

        settings: Settings
else:
    NamedDescription = Description


def setting_value(name: str, value: Any) -> tuple[int, int | bytes]:
    """Return (setting, value) as sent on the wire. Raises MalformedError."""
    known = _OLD_NAMES.get(name, name)
    if known not in NAMES:
        raise MalformedError(f"unknown setting {shown(name)}; the settings are {', '.join(NAMES)}")
    setting = NAMES[known]
    if setting == Setting.DEAD_LETTER:
        return setting, b"" if value in (None, "", b"") else queue_name(value, name)
    if setting in TIMES:
        return setting, milliseconds(value, name)
    if setting == Setting.RATE_PER_DAY:
        return setting, read_rate(value)
    if setting == Setting.PAUSED:
        if not isinstance(value, int | str) or value not in _FLAGS:
            raise MalformedError(f"{name} must be true or false, not {shown(value)}")
        return setting, _FLAGS[value]
    if isinstance(value, str):
        value = _read(known, value)
    if known in WORDS and value not in WORDS[known].values():
        raise MalformedError(
            f"{name} must be {' or '.join(map(repr, WORDS[known]))}, not {shown(value)}"
        )
    if not isinstance(value, int) or isinstance(value, bool) or not 0 <= value <= U64_MAX:
        raise MalformedError(f"{name} must be a non-negative integer, not {shown(value)}")
    return setting, int(value)


def _read(name: str, text: str) -> int | str:
    """Return the number that a text stands for, or else the text itself."""
    if name in WORDS:
        return WORDS[name].get(text.replace("_", "-"), text)
    try:
        return read_size(text) if name == "max_bytes" else text
    except MalformedError as error:
        raise MalformedError(f"{name}: {error}") from error


def normalized(document: dict[str, Any]) -> dict[str, Any]:
    """Return the settings of a JSON document as arguments for `configure`. A document may also use
    - for _, and the field names of a description, such as `ttl_ms`. Raises MalformedError."""
    found: dict[str, Any] = {}
    for given, value in document.items():
        name = str(given).replace("-", "_")
        if name in _MILLISECOND_FIELDS:
            if type(value) not in (int, float) or not 0 <= value <= U64_MAX:
                raise MalformedError(
                    f"{given} must be a number of milliseconds, not {shown(value)}"
                    f"; {given[:-3]} also accepts a time with a unit, such as "
                    '"5m"'
                )
            name, value = name.removesuffix("_ms"), value / 1000
        elif name == "rate_per_day":
            if type(value) is not int:
                raise MalformedError(
                    f"{given} must be a whole number, not {shown(value)}; rate "
                    'also accepts a text such as "100/m"'
                )
            name, value = "rate", f"{value}/d"
        elif name == "leased_max":
            name = "max_leased"
        if name in found:
            raise MalformedError(f"{shown_json(name)} is given twice, under two of its names")
        found[name] = "" if value is None and name == "dead_letter" else value
    return found


def setting_values(settings: dict[str, Any]) -> dict[int, int | bytes]:
    """Convert all settings with `setting_value`. Raises MalformedError."""
    values = dict(setting_value(name, value) for name, value in settings.items())
    if not values:
        raise MalformedError(
            f"configure requires at least one of these settings: {', '.join(NAMES)}"
        )
    if len(values) < len(settings):
        raise MalformedError(
            "a setting was passed twice, under both its old and its new name: "
            f"{', '.join(settings)}"
        )
    return values
