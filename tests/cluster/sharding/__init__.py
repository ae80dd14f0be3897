"""A store of several real clusters: routing, moves, commands, outages and upgrades.

The tests also cover restored and lost shards. Long tests:
`python3 -m tests.cluster.sharding.NAME` for long_crash, long_copies and long_isolation.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
