"""The asyncio client. It shares client/calls and client/core with the blocking client.

- client.py, queue.py: AsyncClient and AsyncQueue; methods.py adapts the blocking methods for them.
- consumer.py, locks.py, stream.py, watching.py: counterparts of the blocking modules.
- runner.py runs operations, and dequeuing.py dequeues; cancelled.py cleans up after cancelled
  calls.
- links.py: the client's link to each shard, and its background tasks.
- link.py: the shared connection to the leader; slots.py: the state of each call on it.
- connection.py: a connection to one node; loopowner.py: the loop and process that own a link.
- threads.py: the threads for the few blocking requests of async code.

A client belongs to one event loop and one process at a time. A waiting call has no timer, task
or connection of its own: one liveness check covers all of them.
"""
