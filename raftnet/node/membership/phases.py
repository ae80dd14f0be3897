"""The phases of a node on its way into a cluster, and the events that lead from one to another.

peers.md (Becoming a member) has the same table; a test compares the two. lifecycle.py has the work
of each phase.
"""

from enum import Enum


class Phase(Enum):
    """A node's phase. Except in EMPTY, FOUNDING and RUNNING, it is asking to join a cluster."""

    EMPTY = "the data directory has no history yet"
    FOUNDING = "is waiting for the other initial members"
    JOINING = "is asking to join as a new member"
    RETURNING = "is asking an initial member to let it rejoin: the cluster formed without it"
    LEFT = "has given up its own cluster, and is asking to join the cluster that connected to it"
    HEALING = "has set its damaged files aside, and is asking to rejoin"
    RUNNING = "belongs to a cluster"


class Event(Enum):
    """An event that changes a node's phase."""

    FOUND = "the node is started standalone or with --cluster"
    JOIN = "the node is started with --join, or is invited"
    HEAL = "the node is started, and its damaged files have been set aside"
    ALL_FOUNDERS_KNOWN = "every initial member has completed the handshake"
    FOUNDED_WITHOUT = "another initial member has formed a cluster without this node"
    CLUSTER_DROPPED = "that initial member no longer has a cluster"
    FOUNDER_EMPTIED = "an initial member lost its data before the cluster had formed"
    DIALLED_BY_OTHERS = "another cluster connects here, and the node's own cluster is unused"
    NO_MEMBER_HERE = "the other cluster has no member at this address"
    TAKEN_IN = "the entry that adds this node is committed"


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
