"""`raftnet export` and `raftnet import`. docs/reference/export-format.md describes their files.

records.py      the records of a file, and how they are written as lines
parsing.py      the lines of a file, read back as checked records
exporting.py    reads keys, settings, subscriptions and schedules from a cluster
backlog.py      lists the messages of one queue, in the order in which they are imported
jobstate.py     the keys and messages that depend on message ids, which an import changes
keyitems.py     reads many keys with their expiry, and splits them into batches
importing.py    writes records to a cluster
positions.py    imports each message once, however often the import is repeated
"""
