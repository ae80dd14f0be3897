"""The id of a new cluster.

This is a separate module because `hashlib` costs a process 3 MiB, and the snapshot process, which
imports membership.py, does not need it.
"""

import hashlib


def cluster_id_of(node_ids: list[int]) -> bytes:
    """Return the 16-byte id of a cluster that is founded by the nodes with these ids."""
    ids = b"".join(node_id.to_bytes(8, "big") for node_id in sorted(node_ids))
    return hashlib.sha256(b"raftnet cluster" + ids).digest()[:16]
