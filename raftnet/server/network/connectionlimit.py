"""The limit on a node's connections, and who gets a connection when it is reached.

Clients have a fixed number of slots. Two more groups of slots are reserved:

- for members. Otherwise idle clients could lock out a returning node, and the cluster might lose
  its quorum.
- for guests. If all client slots are taken, every new connection is a guest until it identifies
  itself. A member stops being a guest with its greeting. An operator may ask for the status and
  change the members. A client is told why it must wait, and gets the next free slot.

If the guest slots are full too, the guest that has been silent longest is closed to make room.
"""

from raftnet.config import NetConfig
from raftnet.server.network.connection import Connection
from raftnet.server.system.descriptors import allow_descriptors

_OWN_DESCRIPTORS = 64  # for files, the listener, and connections to peers
_RESERVED_DIVISOR = 4  # with few slots, members and guests each get a quarter


class ConnectionLimit:
    """Divides the file descriptors into slots, and keeps track of the guests.

    The Listener opens and closes the connections. Up to `strangers_max` descriptors are set aside
    for connections that are not authenticated yet.
    """

    def __init__(self, config: NetConfig, strangers_max: int = 0):
        self._config = config
        wanted = config.connections_max + config.member_connections + config.guests_max
        # The system may allow fewer descriptors. Each reserved group then gets at most a quarter.
        allowed = allow_descriptors(wanted + strangers_max + _OWN_DESCRIPTORS) - _OWN_DESCRIPTORS
        self.strangers_max = min(strangers_max, max(1, allowed // _RESERVED_DIVISOR))
        self.total = min(wanted, allowed - self.strangers_max)
        self.guests_max = min(config.guests_max, self.total // _RESERVED_DIVISOR)
        members_max = min(config.member_connections, self.total // _RESERVED_DIVISOR)
        self.clients_max = self.total - self.guests_max - members_max
        # When each guest was last heard, the longest silent first.
        self._guests: dict[Connection, int] = {}

    def has_place(self, others: int) -> bool:
        """Return whether a client slot is free for a connection.

        `others` is the number of other open connections, not counting those of members.
        """
        used_slots = self.taken(others)  # `others` minus the guests, which have slots of their own
        return used_slots < self.clients_max

    def taken(self, others: int) -> int:
        """Return how many client slots `others` open connections occupy. Guests occupy none."""
        return others - len(self._guests)

    # --- guests

    def heard(self, connection: Connection, now_ms: int) -> None:
        """Record that a guest has connected or sent something."""
        self._guests.pop(connection, None)
        self._guests[connection] = now_ms

    def leave(self, connection: Connection) -> None:
        """Forget a guest that has disconnected or has got another slot."""
        self._guests.pop(connection, None)

    def next_guest_ms(self, open_count: int) -> int:
        """Return when another guest can be admitted; 0 means now.

        If there is no room, the guest that has been silent longest must make way. But it first gets
        `guest_ms` to identify itself. `open_count` is the number of all open connections.
        """
        open_max = self.total
        if len(self._guests) < self.guests_max and open_count < open_max:
            return 0
        if not self._guests:  # no guest can make way, so there is no time to wait for
            return 0
        # `_guests` maps each guest to the time when it was last heard, the oldest first.
        oldest_heard_ms = next(iter(self._guests.values()))
        return oldest_heard_ms + self._config.guest_ms

    def longest_silent(self) -> Connection | None:
        """Return the guest that is closed next."""
        return next(iter(self._guests), None)
