"""The limit on a node's connections, and who gets one when it is reached.

There are so many places for clients, and some more that clients never get:

- for members, which must always find one: with idle clients in all places, a node that comes back
  would be locked out, and the cluster might lose its quorum;
- for guests. Where all places for clients are taken, whoever connects is one, as it has not said
  yet who it is. A member stops being a guest by its greeting. An operator may ask for the status,
  and change the members. A client is told why it must wait, and gets the next place that is free.

Where guests fill their places too, the one that was silent for longest leaves for the next.
"""

from raftnet.config import NetConfig
from raftnet.server.connection import Connection
from raftnet.server.descriptors import allow_descriptors

_OWN_DESCRIPTORS = 64           # files, listener, connections to peers
_PART_KEPT = 4                  # of few places, a fourth is kept for members, and one for guests


class ConnectionLimit:
    """Counts connections; the Listener opens and closes them."""

    def __init__(self, config: NetConfig):
        self._config = config
        wanted = config.connections_max + config.member_connections + config.guests_max
        self.total = min(wanted, allow_descriptors(wanted + _OWN_DESCRIPTORS) - _OWN_DESCRIPTORS)
        self.guests_max = min(config.guests_max, self.total // _PART_KEPT)
        self.clients_max = (self.total - self.guests_max
                            - min(config.member_connections, self.total // _PART_KEPT))
        # When each was heard last, the one that was silent for the longest time first.
        self._guests: dict[Connection, int] = {}

    def has_place(self, others: int) -> bool:
        """Whether there is one for a client. `others`: how many connections are open, members and
        the one that asks left out."""
        return self.taken(others) < self.clients_max

    def taken(self, others: int) -> int:
        """How many of these have a place for clients."""
        return others - len(self._guests)

    # --- guests

    def heard(self, connection: Connection, now_ms: int) -> None:
        """A guest has come, or has said something."""
        self._guests.pop(connection, None)
        self._guests[connection] = now_ms

    def leave(self, connection: Connection) -> None:
        """It has ended, or has another place now."""
        self._guests.pop(connection, None)

    def next_guest_ms(self, open_count: int) -> int:
        """When a place for one more guest can be had: 0, or where one must leave, after that one
        had a while to say who it is. `open_count`: of all connections."""
        if not self._guests or len(self._guests) < self.guests_max and open_count < self.total:
            return 0
        return next(iter(self._guests.values())) + self._config.guest_ms

    def longest_silent(self) -> Connection | None:
        """The guest that leaves next."""
        return next(iter(self._guests), None)
