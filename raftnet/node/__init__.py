"""One node without I/O: server/ and the simulator drive the same class.

Replica (replica.py) calls the parts of a node in turn. They share a NodeState (state.py).

- serving/: requests, reads, watches, surveys, and notes about queues.
- membership/: founding and joining a cluster.
- snapshots/: taking snapshots in a fork, and installing them.
- repair/: the repair of damaged pages and other files.
- auth/: the rights of tokens.
- capacity/: admitting writes by the memory and disk space that are left, and the throttle.
- schedules/: the leader's ticks.
- logs/: the log for people.
"""
