"""The record of a job that workers could not start, in the key `QUEUE/unstarted/ID`."""

import json
import time
from typing import NamedTuple

from raftnet.client.values.messages import KeyItem


class Unstarted(NamedTuple):
    """How often it was given back, why, and until which Unix time."""

    deliveries: int = 0
    reason: str = ""
    until: float = 0.0

    @classmethod
    def of(cls, item: KeyItem | None) -> "Unstarted":
        """Decode the key. A missing or foreign value is an empty record."""
        if item is None:
            return cls()
        try:
            fields = json.loads(item.value)
            return cls(int(fields["deliveries"]), str(fields["reason"]), float(fields["until"]))
        except (ValueError, TypeError, LookupError, OverflowError, RecursionError):
            return cls()

    @property
    def is_current(self) -> bool:
        """The key stays for a while after the job has started, and may wait for other reasons."""
        return time.time() < self.until

    @property
    def text(self) -> str:
        return f"waits for a worker that can start it; the last one failed with {self.reason!r}"
