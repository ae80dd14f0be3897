"""Queue settings by name. The names are the options of `mqclient configure`, with _ for -.

Rules: a name that was once accepted keeps its meaning (`_OLD_NAMES`). Times are seconds. Both times
and sizes may also be given as text, such as "5m" or "64M". A rate is per second, or text such as
"100/m".
"""

from typing import TYPE_CHECKING, Any

from raftnet.client.values.checks import U64_MAX, milliseconds, queue_name
from raftnet.errors import MalformedError
from raftnet.input.quantities import read_size
from raftnet.input.quoting import shown, shown_json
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
    "expired": {
        "auto": int(Expired.AUTO),
        "dead-letter": int(Expired.DEAD_LETTER),
        "drop": int(Expired.DROP),
    },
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
    """A queue's settings: a dict that can be read by name, as in `settings["ttl"]`.

    The names are those that Queue.configure takes, and a name returns its value as `configure`
    takes it: times in seconds, the rate per second, words as text. An unknown name raises KeyError.
    `by_name()` returns all of them.

    The dict's real keys, which iteration shows, are the numbers of Setting. Their values have times
    in milliseconds, and the rate per day.
    """

    def __missing__(self, name: Any) -> Any:
        """Return the setting with this name, converted to the units of `configure`."""
        current_name = _OLD_NAMES.get(name, name)
        if current_name not in NAMES:
            raise KeyError(name)
        value = self[NAMES[current_name]]  # NAMES has the setting's number, the real key
        if isinstance(value, bytes):
            return value.decode("utf-8", "surrogateescape")
        if current_name in WORDS:  # stored as a number, but shown as a word such as "drop"
            return next(word for word, number in WORDS[current_name].items() if number == value)
        if current_name == "rate":
            return value / DAY_S  # from per day to per second
        if current_name == "paused":
            return bool(value)
        if NAMES[current_name] in TIMES:
            return value / 1000
        return value

    def __contains__(self, key: Any) -> bool:
        """Return whether there is a setting with this name or number."""
        current_name = _OLD_NAMES.get(key, key)
        number = NAMES.get(current_name, key)
        return super().__contains__(number)

    def get(self, key: Any, default: Any = None) -> Any:
        """Return the setting with this name or number, or `default` (None) if there is none."""
        if key in self:
            return self[key]
        return default

    def by_name(self) -> dict[str, Any]:
        """Return a plain dict of all settings by name, which can be passed to
        `configure(**...)`."""
        return {name: self[name] for name in NAMES if name in self}


if TYPE_CHECKING:

    class NamedDescription(Description):
        """The Description that a client returns, whose settings can be read by name."""

        settings: Settings
else:
    NamedDescription = Description


def setting_value(name: str, value: Any) -> tuple[int, int | bytes]:
    """Convert one argument of `configure` to the setting's number and its value on the wire. Raises
    MalformedError for an unknown name or an invalid value."""
    current_name = _OLD_NAMES.get(name, name)
    if current_name not in NAMES:
        raise MalformedError(f"unknown setting {shown(name)}; the settings are {', '.join(NAMES)}")
    setting = NAMES[current_name]
    if setting == Setting.DEAD_LETTER:
        if value in (None, "", b""):  # no dead-letter queue
            return setting, b""
        return setting, queue_name(value, name)
    if setting in TIMES:
        return setting, milliseconds(value, name)
    if setting == Setting.RATE_PER_DAY:
        return setting, read_rate(value)
    if setting == Setting.PAUSED:
        if not isinstance(value, int | str) or value not in _FLAGS:
            raise MalformedError(f"{name} must be true or false, not {shown(value)}")
        return setting, _FLAGS[value]
    if isinstance(value, str):
        value = _parse_text(current_name, value)  # turns a valid word or size into its number
    # WORDS has {word: number} for each setting whose values are words, such as "overflow".
    if current_name in WORDS and value not in WORDS[current_name].values():
        choices = " or ".join(map(repr, WORDS[current_name]))
        raise MalformedError(f"{name} must be {choices}, not {shown(value)}")
    if not isinstance(value, int) or isinstance(value, bool) or not 0 <= value <= U64_MAX:
        raise MalformedError(f"{name} must be a non-negative integer, not {shown(value)}")
    return setting, int(value)


def _parse_text(name: str, text: str) -> int | str:
    """Return the number for a word such as "drop", or for a size such as "64M". Any other text is
    returned unchanged, for the caller to refuse."""
    if name in WORDS:
        return WORDS[name].get(text.replace("_", "-"), text)
    if name != "max_bytes":
        return text
    try:
        return read_size(text)
    except MalformedError as error:
        raise MalformedError(f"{name}: {error}") from error


def normalized(document: dict[str, Any]) -> dict[str, Any]:
    """Return the settings of a JSON document as arguments for `configure`.

    A document may also use - for _, and the field names of a queue's description, such as `ttl_ms`.
    Raises MalformedError if such a field has an invalid value, or a setting is given twice.
    """
    arguments: dict[str, Any] = {}
    for field, value in document.items():
        name = str(field).replace("-", "_")
        if name in _MILLISECOND_FIELDS:
            if type(value) not in (int, float) or not 0 <= value <= U64_MAX:
                raise MalformedError(
                    f"{field} must be a number of milliseconds, not {shown(value)}"
                    f"; {field[:-3]} also accepts a time with a unit, such as "
                    '"5m"'
                )
            name = name.removesuffix("_ms")
            value = value / 1000
        elif name == "rate_per_day":
            if type(value) is not int:
                raise MalformedError(
                    f"{field} must be a whole number, not {shown(value)}; rate "
                    'also accepts a text such as "100/m"'
                )
            name = "rate"
            value = f"{value}/d"
        elif name == "leased_max":
            name = "max_leased"
        if name in arguments:
            raise MalformedError(f"{shown_json(name)} is given twice, under two of its names")
        if name == "dead_letter" and value is None:
            value = ""
        arguments[name] = value
    return arguments


def setting_values(settings: dict[str, Any]) -> dict[int, int | bytes]:
    """Convert all arguments of `configure` with `setting_value`, and return the values by setting.
    Raises MalformedError, also if there are none or one is given twice."""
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
