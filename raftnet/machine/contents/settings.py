"""Settings: what a queue was told (CONFIGURE), and what holds for one that was told nothing.

Rules: never changed, CONFIGURE makes new ones. A queue whose name ends in `.dead`, or is too long
for one more ending, has no dead-letter queue and no delivery limit unless it is told.
"""

from functools import lru_cache
from typing import NamedTuple

from raftnet.wire.queuecommands import SETTING_DEFAULTS, Expired, Setting

DEAD_LETTER_ENDING = b".dead"
_NAME_BYTES_MAX = 255
_LIMIT = int(Setting.DELIVERY_LIMIT)
_AUTO, _DEAD_LETTER = int(Expired.AUTO), int(Expired.DEAD_LETTER)


class Settings(NamedTuple):
    """In the order of wire.queuecommands.Setting, which counts from 1."""

    dead_letter: bytes          # name of the queue; empty: the default
    delivery_limit: int         # 0: none
    ttl_ms: int                 # 0: none
    messages_max: int           # ready, delayed, leased; 0: no maximum
    bytes_max: int              # of these; 0: no maximum
    overflow: int               # wire.queuecommands.Overflow
    dedup_window_ms: int        # 0: ids are ignored
    backoff_ms: int
    backoff_max_ms: int
    expired: int                # wire.queuecommands.Expired
    group_limit: int = 1        # 0: none
    leased_max: int = 0         # 0: none
    rate_per_day: int = 0       # 0: none
    paused: int = 0             # 1: it delivers nothing

    @property
    def bind_enqueues(self) -> bool:
        """Whether they have a say in what becomes of a plain message that is enqueued."""
        return bool(self.ttl_ms or self.messages_max or self.bytes_max)

    @property
    def has_maximum(self) -> bool:
        """Whether the queue can be full."""
        return bool(self.messages_max or self.bytes_max)

    @property
    def has_limit(self) -> bool:
        """Whether the queue may have to hold ready messages back."""
        return bool(self.leased_max or self.rate_per_day or self.paused)

    @property
    def buries_expired(self) -> bool:
        """Whether a message becomes a dead letter when its time to live ends, even if no work on it
        has begun."""
        return self.expired == _DEAD_LETTER or self.expired == _AUTO and bool(self.dead_letter)

    @property
    def is_special(self) -> bool:
        """Whether a queue with these settings is not ordinary (queue.py)."""
        return bool(self.ttl_ms or self.messages_max or self.bytes_max or self.leased_max
                    or self.rate_per_day or self.paused)

    def changed(self, changes: dict[int, int | bytes]) -> "Settings":
        """With other values, by Setting."""
        values = list(self)
        for setting, value in changes.items():
            values[setting - 1] = value
        return Settings(*values)

    def by_number(self) -> dict[int, int | bytes]:
        """All values, by Setting."""
        return dict(enumerate(self, 1))


DEFAULTS = Settings(*[SETTING_DEFAULTS[int(setting)] for setting in Setting])
_DEFAULTS_OF_THE_DEAD = DEFAULTS.changed({_LIMIT: 0})


@lru_cache(maxsize=1_000)           # asked for every message that comes back
def default_dead_letter(name: bytes) -> bytes:
    """The dead-letter queue of one that was told of none; empty: there is none."""
    if name.endswith(DEAD_LETTER_ENDING) or len(name) + len(DEAD_LETTER_ENDING) > _NAME_BYTES_MAX:
        return b""
    return name + DEAD_LETTER_ENDING


def defaults_of(name: bytes) -> Settings:
    """What holds for a queue of that name that was told nothing."""
    return DEFAULTS if default_dead_letter(name) else _DEFAULTS_OF_THE_DEAD
