"""A cluster of real Replicas out of one seed, on stand-ins for disk, network, time and chance.

- run it: cluster.py, node.py, and below them connections.py, network.py, disk.py, diskwork.py,
  pagefiles.py
- use it: client.py and caller.py; workers.py, jobworkers.py, messageworkers.py (with
  messagepicks.py) and watchers.py use all operations
- disturb it: faults.py, memberfaults.py, diskfaults.py, operators.py, calendars.py
- several of them as one store: sharded/
- heal it, and demand that it lives: settling.py
- judge it: invariants.py after each event, snapshotrules.py, pagerules.py, promises.py,
  histories.py; jobinvariants.py, messageinvariants.py and tickinvariants.py after each entry, with
  observations.py; workhistory.py compares every answer with the naive model in reference.py
"""
