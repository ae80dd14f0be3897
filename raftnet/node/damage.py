"""Damage: what a node knows about its damaged pages and files. repair/ keeps it up to date.

A *page* is a block on disk that holds message bodies. A repair copies the bodies of damaged pages
from other members, and is *stuck* if none of them has a good copy.
"""

from dataclasses import dataclass, field

from raftnet.storage.pagetable import Place
from raftnet.storage.snapshot import SnapshotFile


@dataclass(slots=True)
class Damage:
    """The part of the NodeState that describes damage."""

    pages: dict[Place, str] = field(default_factory=dict)  # the error of each unrepaired page
    found: int = 0  # damaged pages since the process started
    files_found: int = 0  # other damaged files since the process started
    is_suspected: bool = False  # a child process has failed to read a page
    is_stuck: bool = False  # no member has supplied some of the bodies
    snapshot: SnapshotFile | None = None  # the current snapshot, if it refers to `pages`
    wants_snapshot: bool = False  # that snapshot can be replaced now

    @property
    def note(self) -> str:
        """A line for the node's status during a repair."""
        if self.is_stuck:
            return (
                "no reachable member has a good copy of some damaged messages: start all "
                "members, and run `raftnet why`"
            )
        return f"repairing {len(self.pages)} damaged page(s)"
