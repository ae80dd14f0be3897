"""The asyncio face of the client library: AsyncClient (client.py) and AsyncQueue (queue.py).

What the calls ask and give is defined in client/calls, and where the leader is looked for in
client/core/leadersearch.py, for both faces. Here is how it travels:

- line.py: the connection that all calls of a client share, and what one call has of it, a CallSlot;
- wire.py: a connection to one node; pulse.py: whether that lives;
- once.py: a command that several processes may send, and that happens once;
- spares.py: dequeues and leases whose callers were cancelled, and commands of the library's own;
- consumer.py, locks.py, stream.py, watching.py: as the files of those names of the blocking face.

Rules: a client belongs to one event loop and one process at a time. Waiting costs no timer, no task
and no connection of its own: one sign of life is for all that wait.
"""
