"""The history of finished jobs (`work --history`). pool/history.py collects its records.

- records.py: the stored format.
- batches.py: writes and reads batches of records.
- search.py: finds the records that match a query.
"""
