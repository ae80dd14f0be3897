"""The stored data: queues with their messages, leases, waiters and settings, and the keys.

These are data structures. The commands that change them are in operations/.
"""
