"""The record of a job that workers could not start, in the key `QUEUE/unstarted/ID`."""

import time
from typing import NamedTuple

from raftnet.client.values.messages import KeyItem
from raftnet.input.jsonbounds import parse_json


class Unstarted(NamedTuple):
    """The record of a job that workers gave back because they could not start it.

    `deliveries` counts how often that happened, and `reason` is the last worker's error. `until` is
    the Unix time until which the job was delayed.
    """

    deliveries: int = 0
    reason: str = ""
    until: float = 0.0

    @classmethod
    def of(cls, item: KeyItem | None) -> Unstarted:
        """Decode the record in a key. A missing key or an invalid value gives an empty record."""
        if item is None:
            return cls()
        try:
            fields = parse_json(item.value)
            return cls(int(fields["deliveries"]), str(fields["reason"]), float(fields["until"]))
        except ValueError, TypeError, LookupError, OverflowError:
            return cls()

    @property
    def is_current(self) -> bool:
        """Whether the job is still delayed for this reason. The key alone does not show that: it
        stays for a while after the job has started, and the job may then wait for other reasons."""
        return time.time() < self.until

    @property
    def text(self) -> str:
        """The job's situation, as a phrase for people."""
        return f"waits for a worker that can start it; the last one failed with {self.reason!r}"
