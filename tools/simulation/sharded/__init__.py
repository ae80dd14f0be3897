"""A simulated store of several shards, on one scheduler and network (simulate.py --shards).

- store.py: the shards, the two phases of a run, and the invariants of the map
- process.py: runs the client library's own routing and move steps on the simulated network
- users.py: clients that compare each reply with one store that knows no shards
- moving.py: operators and movers, which are killed and stalled at random
- losing.py: shards that are lost for good, and the commands that give them up
"""
