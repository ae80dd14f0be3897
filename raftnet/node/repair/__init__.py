"""The repair of damaged pages and files (files.md, Damaged pages; Rewriting damaged files).

A *page* is a block on disk that holds the bodies of queued messages.

repair.py       the steps of a running node's repair of its pages
fetcher.py      asks the other members for bodies or a snapshot
donor.py        answers those requests, also on a node that is damaged itself
alone.py        the start of a damaged node that is the only member
files.py        the repair of a running node's damaged log or snapshot
"""
