"""A silent machine: a node that is frozen, or whose packets are dropped.

Each way into the cluster is tested, from old and new processes. Long tests:
`python3 -m unittest tests.cluster.silent.long_table` and `.ci/measure faults`.
"""
