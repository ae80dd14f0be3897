"""The parts of the client that only raftnet's own programs call. No public method uses them.

- running.py: runs an operation that has no public method.
- pacing.py: dequeues in pieces of the command line's choice.
- pooledwatch.py: a short watch on a pooled connection, for Celery's results.
- idempotent.py, storedreplies.py: HTTP requests with an Idempotency-Key, and their stored replies.
- receiving.py, shardmap.py: SQS's leases, and the map of shards, for the web process.
"""
