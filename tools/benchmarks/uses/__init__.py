"""The loads of wide.py, which use raftnet through the interfaces that users call.

`catalog.py` names the loads. Each gets a Bench (`bench.py`), and times its rows with it. A load
runs in a process of its own (`probe.py`), with the library and the nodes of the measured checkout,
so it must work with the last release too. `pairs.py` lets two such processes take turns, and
`table.py` prints the result. `apps/` has the applications that the loads run.
"""
