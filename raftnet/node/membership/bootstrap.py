"""Bootstrap: what founders know of each other, until a cluster comes to be out of them.

Founders learn each other's node ids from the greetings. Whoever knows all of them writes the
identical entry 1 by itself. The cluster id is a hash of all node ids, so equal founders give equal
bytes. A lone founder is a list of one. What a node does with this is in lifecycle.py; the rules
are in peers.md, Bootstrap.
"""

from zlib import crc32

from raftnet.raft.clusterid import cluster_id_of
from raftnet.raft.entry import Entry, EntryKind, encode_entry
from raftnet.raft.membership import Member, Membership, encode_membership

FOUNDING_TERM = 1       # entry 1 has it; the first election is for term 2


def founders_checksum(addresses: list[str], quorum_rule: int) -> int:
    """A CRC-32 by which founders notice that their lists differ; never 0, which means none."""
    return crc32(f"{quorum_rule}|{','.join(sorted(addresses))}".encode()) or 1


class Founders:
    """What one founder knows of all of them."""

    def __init__(self, node_id: int, address: str, addresses: list[str], quorum_rule: int):
        assert address in addresses
        self.address = address
        self.addresses = sorted(addresses)
        self.quorum_rule = quorum_rule
        self.checksum = founders_checksum(addresses, quorum_rule)
        self.node_ids = {address: node_id}      # by address, those known so far
        self._cluster_ids: dict[str, bytes] = {}    # of those that have founded already
        self.conflict_ms: int | None = None     # since when one of them founded without this node

    def learn(self, address: str, node_id: int, cluster_id: bytes) -> bool:
        """A founder's greeting, with the cluster that it has founded (zeros: none yet); whether it
        told anything new."""
        if address not in self.addresses or address == self.address:
            return False
        known = self.node_ids.get(address) == node_id
        self.node_ids[address] = node_id
        self._cluster_ids[address] = cluster_id
        return not known

    def conflicting(self) -> list[str]:
        """Founders that hold another cluster than the node ids make: of an earlier directory here
        or elsewhere. They drop it, unless an election was held in it."""
        cluster_id = cluster_id_of(list(self.node_ids.values()))
        return [address for address, founded in self._cluster_ids.items()
                if any(founded) and founded != cluster_id]

    @property
    def missing(self) -> list[str]:
        """The founders not heard from yet."""
        return [address for address in self.addresses if address not in self.node_ids]

    @property
    def is_alone(self) -> bool:
        """Whether this node is the only one."""
        return len(self.addresses) == 1

    def one_node_twice(self) -> list[str]:
        """Addresses of the list at which one and the same node answers; empty: there are none."""
        ids = list(self.node_ids.values())
        return [a for a in self.addresses if ids.count(self.node_ids.get(a)) > 1]

    def entry_1(self) -> tuple[bytes, Entry]:
        """(cluster id, entry 1): the same bytes on every founder, once all are known."""
        assert not self.missing and not self.one_node_twice()
        cluster_id = cluster_id_of(list(self.node_ids.values()))
        members = tuple(sorted((Member(node_id, address, True)
                                for address, node_id in self.node_ids.items()),
                               key=lambda member: member.node_id))
        membership = Membership(cluster_id, members, self.quorum_rule, False)
        entry = encode_entry(1, FOUNDING_TERM, EntryKind.MEMBERSHIP, encode_membership(membership))
        return cluster_id, entry
