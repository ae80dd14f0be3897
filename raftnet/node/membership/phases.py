"""How far a node has come: one table of its states and of what leads from one to another.

peers.md (Becoming a member) has the same table; a test compares the two. What is done in each
state is in lifecycle.py.
"""

from enum import Enum


class Phase(Enum):
    """A node's state. In all but EMPTY, FOUNDING and RUNNING it asks to be taken into a cluster."""

    EMPTY = "the data directory has no history"
    FOUNDING = "waits for the other founders"
    JOINING = "asks to join as a new member"
    RETURNING = "asks a founder to be taken back: the others founded without it"
    LEFT = "left a cluster of its own, and asks the one that dialled it"
    HEALING = "its damaged files are set aside, and it asks to be taken back"
    RUNNING = "belongs to a cluster"


class Event(Enum):
    """What changes a node's state."""

    FOUND = "started alone, or with --cluster"
    JOIN = "started with --join, or invited"
    HEAL = "started, with files that are set aside"
    ALL_FOUNDERS_KNOWN = "every founder has greeted"
    FOUNDED_WITHOUT = "a founder has completed a cluster without this node"
    CLUSTER_DROPPED = "that founder has no cluster any more"
    FOUNDER_EMPTIED = "a founder was emptied before the founding was complete"
    DIALLED_BY_OTHERS = "a cluster dials this address, and nobody used the own one"
    NO_MEMBER_HERE = "that cluster has no member at this address"
    TAKEN_IN = "the entry that takes this node in is committed"


_ASKING = (Phase.JOINING, Phase.RETURNING, Phase.LEFT, Phase.HEALING)
TRANSITIONS: dict[tuple[Phase, Event], Phase] = {
    (Phase.EMPTY, Event.FOUND): Phase.FOUNDING,
    (Phase.EMPTY, Event.JOIN): Phase.JOINING,
    (Phase.EMPTY, Event.HEAL): Phase.HEALING,
    (Phase.FOUNDING, Event.ALL_FOUNDERS_KNOWN): Phase.RUNNING,
    (Phase.FOUNDING, Event.FOUNDED_WITHOUT): Phase.RETURNING,
    (Phase.FOUNDING, Event.JOIN): Phase.JOINING,
    (Phase.FOUNDING, Event.DIALLED_BY_OTHERS): Phase.LEFT,
    (Phase.JOINING, Event.JOIN): Phase.JOINING,
    (Phase.RETURNING, Event.JOIN): Phase.JOINING,
    (Phase.RETURNING, Event.CLUSTER_DROPPED): Phase.FOUNDING,
    (Phase.LEFT, Event.JOIN): Phase.JOINING,
    (Phase.LEFT, Event.NO_MEMBER_HERE): Phase.FOUNDING,
    (Phase.HEALING, Event.JOIN): Phase.HEALING,
    **{(phase, Event.TAKEN_IN): Phase.RUNNING for phase in _ASKING},
    (Phase.RUNNING, Event.FOUNDER_EMPTIED): Phase.FOUNDING,
    (Phase.RUNNING, Event.DIALLED_BY_OTHERS): Phase.LEFT,
    (Phase.RUNNING, Event.JOIN): Phase.JOINING,
}
