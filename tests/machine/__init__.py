"""The replicated state: queues, sessions, waits, atomic lists. The same bytes give the same state
under any hash seed.
"""
