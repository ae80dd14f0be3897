"""What each operation of the client library asks and gives, defined once and without I/O.

The methods of Client and Queue are thin: they make an operation and have it performed. AsyncClient
(client/aio) has the same methods, and performs the same operations in its own way.

To define one, write a function in the file of its subject. It checks and encodes its arguments and
gives one of these (steps.py):

- a Command: one request that may change something, sent under a session, exactly once;
- a Question: one that changes nothing; `read` makes that of a reading command;
- a generator for several requests. It yields them one after the other, is sent the result of each,
  or is thrown its error, and returns its own result. `yield from` includes another generator;
- a generator that also yields Items, where the user takes results as they come.

An operation that looks at what the client knows, or changes it, takes its CallerState (state.py).

To perform one: `_perform` of either client for a result, `_iterate` for Items. Both are a loop
around `_send` (a Command) and `_ask` (a Question), which are the only I/O. A new method whose body
is `return self._perform(...)` gets a line in client/aio: `name = awaited(Queue.name)`.

A leased message refers to the client that took it (`ClientState.client`), and calls its ack, nack
and extend. That of an AsyncClient is an AsyncLeasedMessage, whose methods are awaited.

Consumers and locks are made of operations, and of something beside them. Consuming (consuming.py)
is a loop over messages: whoever performs it extends its leases meanwhile, and gives back what is
left (heldleases.py). Hold (locks.py) is a right that its owner renews. Each face has a consumer.py
and a locks.py around them.

Four things are no operations of this kind, as they are more than requests and results:

- Streams (Queue.enqueue_stream) have many commands under way. ClientSession (session.py) packs and
  orders them without I/O, and `enqueues.stream_encoder` checks and encodes. Each face has its loop
  around that, in a stream.py.
- Watches: WatchExchange (watching.py) has no I/O. Each face has its turns around it, in a
  watching.py.
- Changes of members (changes.py) and snapshots and backups (backup.py) are rare, take long, and
  write files. AsyncClient runs them in a thread, with a blocking Client.
"""
