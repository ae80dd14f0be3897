"""The Calendar port of a node (node/ports.py), on this machine's clock and zone files."""

import time
from datetime import tzinfo

from raftnet.input.timetable import load_zone

_MISSING_S = 5.0  # how long a zone counts as missing before its file is looked for again


class SystemCalendar:
    """The wall clock, and a cache of zones, because their files are read on the node's loop."""

    def __init__(self) -> None:
        self._zones: dict[str, tzinfo] = {}
        self._missing: set[str] = set()
        self._missing_until = 0.0

    def now_s(self) -> float:
        return time.time()

    def zone(self, name: str) -> tzinfo | None:
        """Return the time zone with this name, or None if this machine lacks it.

        A missing zone is cached for only a few seconds, because its file may be installed later.
        """
        if time.monotonic() >= self._missing_until:
            self._missing.clear()
            self._missing_until = time.monotonic() + _MISSING_S
        if name not in self._zones and name not in self._missing:
            zone = load_zone(name)
            if zone is None:
                self._missing.add(name)
            else:
                self._zones[name] = zone
        return self._zones.get(name)
